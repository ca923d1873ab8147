//! Feeds messages to both sides of a SASL exchange.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| alluvium_fuzz::security::sasl(data));
