//! Tests that need all of the core crates.

mod debug_output;
mod readme;
