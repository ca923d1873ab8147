//! The commit thread's queue, and the rounds of atomic writes.

pub(crate) mod output;
pub(crate) mod queue;
pub(crate) mod recovery;
pub(crate) mod rooms;
pub(crate) mod round;
pub(crate) mod write;
