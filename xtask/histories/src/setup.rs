//! Generates a store's options and the config of each log from a seed.

use std::path::Path;
use std::time::Duration;

use alluvium_store::{Codec, Config, Durability, Result, Store, WhenFull};
use fastrand::Rng;

use crate::clock::{Clock, TICK_MS};

/// The largest append that every generated config accepts.
const BATCH_BYTES: u32 = 600;
/// A size, and a number of ticks, that no workload reaches.
const UNREACHED: u64 = 1 << 30;

/// Whether a workload reaches the limits that delete a key's last record or refuse an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limits {
    Reached,
    /// Compaction and local retention still run.
    Unreached,
}

#[derive(Clone, Debug)]
pub struct Setup {
    pub durability: Durability,
    pub has_bucket: bool,
    pub maintenance_interval: Duration,
    pub logs: [LogSetup; 2],
}

/// A config, and the deletions that it permits.
#[derive(Clone, Debug, Default)]
pub struct LogSetup {
    pub config: Config,
    pub is_compacted: bool,
    pub is_queue: bool,
    pub when_full: Option<WhenFull>,
    pub retention_ms: Option<u64>,
    pub retention_bytes: Option<u64>,
}

impl Setup {
    pub fn generate(seed: u64, limits: Limits) -> Self {
        let rng = &mut Rng::with_seed(seed).fork();
        let has_bucket = rng.u8(..3) == 0;
        Self {
            durability: pick(rng, [Durability::Buffered, Durability::Synced, Durability::Synced]),
            has_bucket,
            maintenance_interval: Duration::from_millis(pick(rng, [3, 20, 5_000])),
            logs: [(); 2].map(|()| LogSetup::generate(rng, limits, has_bucket)),
        }
    }

    /// Opens the store in `root/store`. Its bucket is `root/bucket`.
    pub fn open(&self, root: &Path, clock: &Clock) -> Result<Store> {
        let mut options = clock.options().durability(self.durability);
        if self.has_bucket {
            std::fs::create_dir_all(root.join("bucket"))?;
            options = options.tiered_storage(root.join("bucket").to_string_lossy());
        }
        options.maintenance_interval(self.maintenance_interval).open(root.join("store"))
    }
}

impl LogSetup {
    fn generate(rng: &mut Rng, limits: Limits, has_bucket: bool) -> Self {
        let margin = if limits == Limits::Reached { 0 } else { UNREACHED };
        let is_compacted = rng.u8(..if has_bucket { 4 } else { 2 }) == 0;
        let is_queue = !is_compacted && limits == Limits::Reached && rng.u8(..3) == 0;
        let when_full = (!is_compacted && rng.u8(..3) == 0)
            .then(|| pick(rng, [WhenFull::Wait, WhenFull::Fail, WhenFull::DropOldest]));
        let retention_ms = (rng.u8(..5) == 0).then(|| (margin + rng.u64(3..20)) * TICK_MS);
        let retention_bytes = (rng.u8(..5) == 0).then(|| margin + rng.u64(2_000..6_000));
        let mut config = match (is_compacted, is_queue) {
            (true, _) => compacted(rng, margin),
            (_, true) => Config::queue(),
            _ => Config::new(),
        };
        if let Some(ms) = retention_ms {
            config = config.retention(Duration::from_millis(ms));
        }
        if let Some(bytes) = retention_bytes {
            config = config.retention_bytes(bytes);
        }
        config = match when_full {
            // The append would block the thread that makes room. The progress check has such waits.
            Some(WhenFull::Wait) => config.max_bytes(UNREACHED, WhenFull::Wait),
            Some(policy) => config.max_bytes(margin + (rng.u64(128..256) << 10), policy),
            None => config.set("preallocate", rng.u8(..4) == 0),
        };
        if has_bucket && !is_compacted && when_full.is_none() {
            config = match rng.u8(..5) {
                0 => config,
                1 | 2 => config.local_retention(Duration::from_millis(rng.u64(1..3) * TICK_MS)),
                _ => config.local_retention_bytes(rng.u64(1..2_000)),
            };
        }
        let config = tune(rng, config);
        Self { config, is_compacted, is_queue, when_full, retention_ms, retention_bytes }
    }
}

fn compacted(rng: &mut Rng, margin: u64) -> Config {
    Config::compacted()
        .set("delete.retention.ms", (margin + pick(rng, [0, 1, 3, UNREACHED])) * TICK_MS)
        .set("min.cleanable.dirty.ratio", pick(rng, [0.0, 0.01, 0.5]))
        .set("min.compaction.lag.ms", pick(rng, [0, 0, 0, 2]) * TICK_MS)
        .set("max.compaction.lag.ms", pick(rng, [2, 6, UNREACHED]) * TICK_MS)
}

/// Adds the settings that must not change the result of a read. Each one can keep its default.
fn tune(rng: &mut Rng, config: Config) -> Config {
    const CODECS: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
    let settings: [fn(Config, &mut Rng) -> Config; _] = [
        |it, rng| it.compression(pick(rng, CODECS)),
        |it, rng| it.segment_bytes(rng.u32(1 << 20..2 << 20)),
        |it, rng| it.max_batch_bytes(rng.u32(BATCH_BYTES..1 << 20)),
        |it, rng| it.flush_interval(Duration::from_millis(rng.u64(..4) * TICK_MS)),
        |it, rng| it.set("flush.messages", rng.u32(1..20)),
        |it, rng| it.set("segment.ms", rng.u64(1..8) * TICK_MS),
        |it, rng| it.set("segment.jitter.ms", rng.u64(..TICK_MS)),
        |it, rng| it.set("segment.index.bytes", rng.u32(48..4_096)),
        |it, rng| it.set("index.interval.bytes", rng.u32(..500)),
        |it, rng| it.set("file.delete.delay.ms", rng.u64(..4) * TICK_MS),
        |it, rng| it.set("compression.gzip.level", rng.u8(1..=9)),
        |it, rng| it.set("compression.lz4.level", rng.u8(1..=17)),
        |it, rng| it.set("compression.zstd.level", rng.i8(-5..=6)),
        |it, rng| it.set("max.decompressed.message.bytes", rng.u32(BATCH_BYTES..1 << 20)),
        |it, _| it.set("message.timestamp.type", "LogAppendTime"),
        |it, _| it.set("message.timestamp.before.max.ms", UNREACHED * TICK_MS),
        |it, _| it.set("message.timestamp.after.max.ms", UNREACHED * TICK_MS),
    ];
    let largest = pick(rng, [1_000, 1_000, 6_000]);
    let config = config.set("internal.segment.bytes", rng.u32(BATCH_BYTES..largest));
    settings.iter().fold(config, |it, set| if rng.u8(..3) == 0 { set(it, rng) } else { it })
}

fn pick<T: Copy, const N: usize>(rng: &mut Rng, values: [T; N]) -> T {
    values[rng.usize(..N)]
}
