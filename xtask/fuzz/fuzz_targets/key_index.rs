//! Indexes a segment by key, and parses index files.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| alluvium_fuzz::keys::key_index(data));
