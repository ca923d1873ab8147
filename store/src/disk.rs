//! The store's directory and bucket: the journal, the state log, the reserve and the idle list.

pub(crate) mod deletion_locks;
pub(crate) mod directory;
pub(crate) mod entries;
pub(crate) mod idle_list;
pub(crate) mod journal;
pub(crate) mod partition;
pub(crate) mod reserve;
pub(crate) mod source;
pub(crate) mod state_log;
pub(crate) mod tiering;

use std::sync::{Arc, OnceLock};

use alluvium_log_manager::{Clock, LogManager};

use self::deletion_locks::DeletionLocks;
use self::idle_list::IdleList;
use self::reserve::Reserve;
use self::state_log::StateLog;
use self::tiering::Tiering;
use crate::values::options::Durability;

/// The files and settings that all logs of a store share.
pub(crate) struct Disk {
    pub(crate) durability: Durability,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) manager: LogManager,
    pub(crate) deletions: DeletionLocks,
    pub(crate) reserve: Reserve,
    pub(crate) state: StateLog,
    pub(crate) idle_list: Arc<IdleList>,
    pub(crate) tiering: OnceLock<Arc<Tiering>>,
}

impl Disk {
    pub(crate) fn tiering(&self) -> Option<&Tiering> {
        self.tiering.get().map(Arc::as_ref)
    }
}
