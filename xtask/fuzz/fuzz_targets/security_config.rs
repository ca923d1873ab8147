//! Parses JAAS configs, mapping rules, subjects, stores, ACL hosts and `${...}` references.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| alluvium_fuzz::security::config(data));
