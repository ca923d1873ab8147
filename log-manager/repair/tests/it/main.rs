//! Integration tests that need only this crate. The CLI's tests cover it through the commands.

mod old_formats;
mod verify_flips;
