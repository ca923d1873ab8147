//! When a segment's last record was appended. The log file's modification time stores it.

use alluvium_record_format::Timestamp;

use crate::{Segment, SegmentError};

#[derive(Clone, Copy, Debug)]
pub(super) enum Arrival {
    /// The file's modification time, when it was first read.
    Stored(Timestamp),
    /// The time of an append by this process, or the replacement of a future modification time.
    Observed(Timestamp),
}

impl Segment {
    /// Records that a batch was appended at `time`.
    pub fn note_arrival(&self, time: Timestamp) {
        *self.arrival.lock() = Some(Arrival::Observed(time));
    }

    /// Returns the time of the last [`note_arrival`](Self::note_arrival).
    #[must_use]
    pub fn observed_arrival(&self) -> Option<Timestamp> {
        match *self.arrival.lock() {
            Some(Arrival::Observed(time)) => Some(time),
            _ => None,
        }
    }

    /// Returns the time of the last append: the observed one, or else the modification time.
    ///
    /// A modification time after `now` comes from a wrong clock. The first call then counts as an
    /// observed arrival, so that the caller stores it and no rewrite or restart renews it.
    ///
    /// # Errors
    ///
    /// Fails like [`modified`](Self::modified).
    pub fn arrival(&self, now: Timestamp) -> Result<Timestamp, SegmentError> {
        // Appends take the lock, so it is not held during the system call.
        let known = *self.arrival.lock();
        let of_file =
            |time| if time > now { Arrival::Observed(now) } else { Arrival::Stored(time) };
        let found = known.map_or_else(|| self.modified().map(of_file), Ok)?;
        let (Arrival::Stored(time) | Arrival::Observed(time)) =
            *self.arrival.lock().get_or_insert(found);
        Ok(time)
    }
}
