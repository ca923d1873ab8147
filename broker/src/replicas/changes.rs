//! The set of a fetch session's partitions that changed since they were last read.

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Collects change notifications by slot number, so that a fetch never scans idle partitions.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    marked: Mutex<Marked>,
    notify: Notify,
}

#[derive(Debug, Default)]
struct Marked {
    slots: Vec<usize>,
    is_listed: Vec<bool>,
}

impl Changes {
    /// Marks a slot as changed and wakes the waiting fetch.
    pub(super) fn mark(&self, slot: usize) {
        let mut marked = self.marked.lock();
        if marked.is_listed.len() <= slot {
            marked.is_listed.resize(slot + 1, false);
        }
        if !std::mem::replace(&mut marked.is_listed[slot], true) {
            marked.slots.push(slot);
            drop(marked);
            self.notify.notify_one();
        }
    }

    /// Removes each marked slot and passes it to `each`.
    pub(crate) fn drain(&self, mut each: impl FnMut(usize)) {
        let Marked { slots, is_listed } = &mut *self.marked.lock();
        for slot in slots.drain(..) {
            is_listed[slot] = false;
            each(slot);
        }
    }

    /// Waits until a slot is marked.
    pub(crate) async fn any(&self) {
        while self.marked.lock().slots.is_empty() {
            self.notify.notified().await;
        }
    }
}
