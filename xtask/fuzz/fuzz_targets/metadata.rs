//! Parses `partition.metadata`, `meta.properties` and the clean-shutdown marker.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| alluvium_fuzz::files::metadata(data));
