//! The work on a whole store: startup, shutdown, maintenance, backups and health.

pub(crate) mod backup;
pub(crate) mod compaction;
pub(crate) mod engine;
pub(crate) mod health;
pub(crate) mod idle;
pub(crate) mod indexing;
pub(crate) mod logs;
pub(crate) mod maintenance;
