//! Explains why a replica starts later than its backup.

use std::collections::BTreeMap;

use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_log_manager::{LogConfig, Offset, Timestamp};

use super::{ArchivedLog, Extent, Result};

/// The keys that decide what retention deletes.
pub(super) const KEYS: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];

impl ArchivedLog {
    /// Returns the backup's cleanup policy and limits, unless the topic's config was unknown.
    pub(super) fn retention(&self) -> Option<LogConfig> {
        retention_config(&self.effective_config()?).ok()
    }

    /// Returns the offset below which the records have exceeded the `retention.ms` of `config`.
    pub(super) fn expired_below(&self, config: &LogConfig) -> Offset {
        let oldest = oldest_kept(config);
        let expired = self.extents.iter().take_while(|it| Some(it.segment.max_timestamp) < oldest);
        expired.map(|it| it.offsets.end).fold(self.offsets.start, Ord::max)
    }

    /// Returns whether `config` lets a replica of this size start at `start`.
    pub(super) fn may_start_at(&self, start: Offset, bytes: u64, config: &LogConfig) -> bool {
        let limit = config.retention_bytes().filter(|_| config.cleanup_policy().deletes());
        let (oldest, expired) = (oldest_kept(config), self.expired_below(config));
        // Replicas roll at different offsets, so the start can be inside an extent.
        let has_expired_until_start = |extent: &Extent| {
            let kept = self.find_batch(extent, |it| it.max_timestamp >= oldest);
            kept.is_ok_and(|it| it.is_some_and(|it| it.last_offset >= start))
        };
        let next = self.extents.iter().find(|it| it.offsets.end > expired);
        start <= expired
            || limit.is_some_and(|it| bytes >= it)
            || (oldest.is_some() && next.is_none_or(has_expired_until_start))
    }

    /// Returns whether the source stated its start. Kafka trims the leader epochs when it deletes.
    pub(super) fn states_start(&self) -> bool {
        let first = self.epochs.first().map(|it| it.start_offset);
        let stated = first.max(self.backup.as_ref().map(|it| it.checkpoint));
        self.offsets.is_empty() || stated >= Some(self.offsets.start)
    }
}

/// Returns a config that has only the [`KEYS`] among `values`, over Kafka's defaults.
pub(super) fn retention_config(values: &BTreeMap<String, String>) -> Result<LogConfig> {
    let stated = KEYS.into_iter().filter_map(|key| Some((key, values.get(key)?.as_str())));
    Ok(LogConfig::from_properties(stated)?.on_kafka_node(true))
}

fn oldest_kept(config: &LogConfig) -> Option<Timestamp> {
    let limit = config.retention_ms().filter(|_| config.cleanup_policy().deletes())?;
    Some(Timestamp::new(SystemClock.now().get().saturating_sub_unsigned(limit)))
}
