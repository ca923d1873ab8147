//! Parses a leader epoch checkpoint file.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| alluvium_fuzz::files::epochs(data));
