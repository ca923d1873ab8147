//! Lock-free accessors for a log's offsets and size.

use alluvium_record_format::{LeaderEpoch, Offset, Timestamp};
use alluvium_recovery::{EpochEntry, LoadReport};

use crate::hosting::Hosting;
use crate::log::{Log, LogError};

impl Log {
    /// Returns what recovery found and repaired when the log was opened.
    ///
    /// # Examples
    ///
    /// ```
    /// # use alluvium_log::Log;
    /// # use alluvium_node::LogConfig;
    /// # let disk = tempfile::tempdir()?;
    /// let log = Log::open(disk.path().join("orders-0"), LogConfig::default())?;
    /// for file in log.load_report().quarantined() {
    ///     eprintln!("recovery moved {} bytes to {}", file.bytes, file.name);
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn load_report(&self) -> &LoadReport {
        &self.shared.load_report
    }

    /// Returns the first offset that can be read from this disk.
    ///
    /// Exceeds the [log start offset](Self::log_start_offset) if older segments are in remote
    /// storage.
    #[must_use]
    pub fn local_log_start_offset(&self) -> Offset {
        self.shared.local_log_start()
    }

    /// Returns the log start offset: the first offset that has not been deleted.
    #[must_use]
    pub fn log_start_offset(&self) -> Offset {
        self.shared.log_start()
    }

    /// Returns the offset that the next appended record will get.
    #[must_use]
    pub fn log_end_offset(&self) -> Offset {
        self.shared.log_end()
    }

    /// Returns the offset below which records and indexes are durable.
    ///
    /// Recovery after an unclean shutdown starts here.
    #[must_use]
    pub fn recovery_point(&self) -> Offset {
        self.shared.flusher.recovery_point()
    }

    /// Returns the base offset and size in bytes of each segment, oldest first.
    #[must_use]
    pub fn segments(&self) -> Vec<(Offset, u32)> {
        let segments = self.shared.segments();
        segments.all().map(|segment| (segment.base_offset(), segment.size_bytes())).collect()
    }

    /// Returns the number of segments, including the active one.
    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.shared.segments().len()
    }

    /// Returns the total size of all segments, excluding indexes.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.shared.segments().size_bytes()
    }

    /// Returns the leader epoch history, oldest first.
    #[must_use]
    pub fn leader_epochs(&self) -> Vec<EpochEntry> {
        self.shared.epochs().entries().to_vec()
    }

    /// Returns the time on the log's clock.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.shared.clock.now()
    }

    /// Returns the latest leader epoch, if any.
    #[must_use]
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.shared.epochs().latest().map(|entry| entry.epoch)
    }
}

impl Hosting<'_> {
    /// Checks that the log is in service.
    ///
    /// # Errors
    ///
    /// Returns `Closed` or `Offline`.
    pub fn check_open(self) -> Result<(), LogError> {
        self.log.shared.check_open()
    }
}
