//! Tells the lost records of an open log from its valid gaps.

pub(super) mod gap_state;
mod inventory;
mod missing;
mod unreachable;
