//! Settings of the group coordinator.

use std::ops::RangeInclusive;
use std::time::Duration;

use alluvium_log_manager::node::ServerProperties;
use alluvium_record_format::Codec;

use super::{SettingsError, integer};
use crate::topic::{NewTopic, OFFSETS_TOPIC};

/// Caps an interval, so that adding it to an `Instant` cannot overflow.
const CENTURY_MS: u64 = 100 * 365 * 86_400_000;

/// Settings of the group coordinator. See `docs/broker/consumer-groups.md`.
#[doc(alias = "GroupCoordinatorConfig")]
#[derive(Clone, Debug)]
pub(crate) struct GroupSettings {
    pub(crate) initial_delay: Duration,
    pub(crate) session_timeout: RangeInclusive<Duration>,
    pub(crate) max_members: usize,
    pub(crate) max_groups: usize,
    pub(crate) max_memory_bytes: usize,
    pub(crate) max_offset_metadata_bytes: usize,
    /// `None` disables offset expiry.
    pub(crate) retention_ms: Option<i64>,
    pub(crate) retention_check: Duration,
    pub(crate) commit_timeout: Duration,
    pub(crate) partition_count: u32,
    /// `None` if the key is not set.
    pub(crate) replication_factor: Option<u32>,
    pub(crate) segment_bytes: u32,
    pub(crate) codec: Codec,
}

impl Default for GroupSettings {
    fn default() -> Self {
        Self::read(&ServerProperties::default()).expect("the defaults are valid")
    }
}

impl GroupSettings {
    pub(crate) const MAX_GROUPS: &str = "alluvium.groups.max.count";
    pub(crate) const MAX_MEMORY: &str = "alluvium.groups.max.bytes";
    pub(super) const RETENTION: &str = "offsets.retention.minutes";

    /// Returns the offsets topic as Kafka creates it.
    pub(crate) fn offsets_topic(&self) -> NewTopic {
        let overrides = [
            ("cleanup.policy", "compact"),
            ("compression.type", "producer"),
            ("segment.bytes", &self.segment_bytes.to_string()),
        ];
        NewTopic {
            name: OFFSETS_TOPIC.to_owned(),
            partition_count: self.partition_count,
            overrides: overrides.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        }
    }

    pub(super) fn read(config: &ServerProperties) -> Result<Self, SettingsError> {
        let invalid =
            |key, expected| SettingsError::value(key, config.get(key).unwrap_or("unset"), expected);
        let positive = |key, default| integer(config, key, default);
        let natural = |key, default: u32| {
            let parsed = config.get(key).map_or(Some(default), |text| text.parse().ok());
            parsed.ok_or_else(|| invalid(key, "a non-negative integer"))
        };
        let within = |key, default, range: RangeInclusive<u32>, expected| {
            let value = natural(key, default).ok().filter(|value| range.contains(value));
            value.ok_or_else(|| invalid(key, expected))
        };
        let millis = |ms: u32| Duration::from_millis(ms.into());
        let min_session = natural("group.min.session.timeout.ms", 6000)?;
        let max_session = within(
            "group.max.session.timeout.ms",
            1_800_000,
            min_session..=u32::MAX,
            "at least `group.min.session.timeout.ms`",
        )?;
        let (codec, factor) =
            ("offsets.topic.compression.codec", "offsets.topic.replication.factor");
        let codec_id = u8::try_from(natural(codec, 0)?).ok();
        let check = "offsets.retention.check.interval.ms";
        let check_ms = config.get(check).map_or(Some(600_000_u64), |text| text.parse().ok());
        let check_ms =
            check_ms.filter(|ms| *ms > 0).ok_or_else(|| invalid(check, "a positive integer"))?;
        Ok(Self {
            initial_delay: millis(natural("group.initial.rebalance.delay.ms", 3000)?),
            session_timeout: millis(min_session)..=millis(max_session),
            max_members: positive("group.max.size", 10_000)? as usize,
            max_groups: positive(Self::MAX_GROUPS, 100_000)? as usize,
            max_memory_bytes: positive(Self::MAX_MEMORY, 512 << 20)? as usize,
            max_offset_metadata_bytes: natural("offset.metadata.max.bytes", 4096)? as usize,
            retention_ms: Some(i64::from(positive(Self::RETENTION, 10_080)?) * 60_000),
            retention_check: Duration::from_millis(check_ms.min(CENTURY_MS)),
            commit_timeout: millis(positive("offsets.commit.timeout.ms", 5000)?),
            partition_count: within("offsets.topic.num.partitions", 50, 1..=10_000, "1 to 10000")?,
            replication_factor: config.get(factor).map(|_| positive(factor, 1)).transpose()?,
            segment_bytes: within(
                "offsets.topic.segment.bytes",
                100 << 20,
                1 << 20..=0x7fff_ffff,
                "1048576 to 2147483647",
            )?,
            codec: codec_id.and_then(Codec::from_id).ok_or_else(|| invalid(codec, "0 to 4"))?,
        })
    }
}
