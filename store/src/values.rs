//! Records, configs and errors. Nothing here takes a lock or touches a file.

pub(crate) mod config;
pub(crate) mod deadlines;
pub(crate) mod encode;
pub(crate) mod error;
pub(crate) mod limits;
pub(crate) mod merge;
pub(crate) mod options;
pub(crate) mod record;
pub(crate) mod stored_record;
pub(crate) mod units;
