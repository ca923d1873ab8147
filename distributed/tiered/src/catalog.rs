//! The durable record of a partition's remote segments.

mod line;
mod local;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use alluvium_record_format::Uuid;

use crate::{RemoteSegment, Result, SegmentState};

pub use local::LocalCatalog;

/// Stores the state of one partition's remote segments. Only recorded segments are ever deleted.
#[doc(alias = "RemoteLogMetadataManager")]
pub trait Catalog: Debug + Send + Sync {
    /// Returns the current segments. Every remote fetch calls this, so it must be cheap.
    ///
    /// # Errors
    ///
    /// Returns `NotReady` until the catalog is completely loaded.
    fn segments(&self) -> Result<SegmentSet>;

    /// Records a new segment or a new state. On return, the change must be durable and visible in
    /// [`segments`](Self::segments).
    ///
    /// # Errors
    ///
    /// Returns an error if the change may not be durable.
    fn record(&self, segment: &RemoteSegment) -> Result<()>;
}

/// The segments whose deletion has not finished. Clones are cheap and copy on write.
#[derive(Clone, Debug, Default)]
pub struct SegmentSet(Arc<BTreeMap<Uuid, Arc<RemoteSegment>>>);

impl SegmentSet {
    /// Adds a segment, or advances the state of a known one. Returns whether the set changed.
    pub fn apply(&mut self, segment: RemoteSegment) -> bool {
        let id = segment.key.id;
        if self.0.contains_key(&id) || segment.state == SegmentState::DeleteFinished {
            return self.set_state(id, segment.state);
        }
        Arc::make_mut(&mut self.0).insert(id, Arc::new(segment));
        true
    }

    /// Advances a segment's state. Returns false if it is unknown or has already reached `state`.
    pub fn set_state(&mut self, id: Uuid, state: SegmentState) -> bool {
        if self.get(id).is_none_or(|segment| segment.state >= state) {
            return false;
        }
        let segments = Arc::make_mut(&mut self.0);
        if state == SegmentState::DeleteFinished {
            segments.remove(&id);
        } else if let Some(segment) = segments.get_mut(&id) {
            Arc::make_mut(segment).state = state;
        }
        true
    }

    /// Sets the [key prefix](crate::SegmentKey::prefix) of a segment, if it is known.
    pub fn set_prefix(&mut self, id: Uuid, prefix: &str) {
        if let Some(segment) = Arc::make_mut(&mut self.0).get_mut(&id) {
            Arc::make_mut(segment).key.prefix = Some(prefix.into());
        }
    }

    /// Returns the segment with an ID.
    #[must_use]
    pub fn get(&self, id: Uuid) -> Option<&Arc<RemoteSegment>> {
        self.0.get(&id)
    }

    /// Returns the segments in ID order.
    #[must_use]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<RemoteSegment>> {
        self.0.values()
    }

    /// Returns whether there are no segments.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn is_clone_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
