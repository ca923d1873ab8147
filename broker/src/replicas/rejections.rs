//! Keeps a producer's pipelined batch from overtaking its rejected one (KAFKA-15591).
//!
//! A new partition accepts any first sequence. If it rejected a producer's first batch while it was
//! being created and then accepted the second, the first could never be appended.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::{Duration, Instant};

use alluvium_record_format::BatchHeader;
use parking_lot::Mutex;

use super::TopicRef;

/// How long a batch that was pipelined after a rejected one can take to arrive.
const LIFETIME: Duration = Duration::from_secs(10);
const MAX_ENTRIES: usize = 100_000;

/// A hash of the partition as the request names it, and the producer's ID and epoch.
type Key = (u64, i64, i16);

/// The lowest sequence that was recently rejected, by partition and producer.
#[derive(Debug, Default)]
pub(crate) struct Rejections(Mutex<Generations>);

/// Entries expire with their generation, after one to two lifetimes.
#[derive(Debug, Default)]
struct Generations {
    started: Option<Instant>,
    new: HashMap<Key, i32>,
    old: HashMap<Key, i32>,
}

impl Rejections {
    /// Records a batch that was rejected with a retriable error while the partition had no records.
    pub(crate) fn add(&self, partition: (TopicRef<'_>, i32), batch: &BatchHeader) {
        let Some((key, sequence)) = identify(partition, batch) else { return };
        let all = &mut *self.0.lock();
        let lowest = all.get(key).map_or(sequence, |it| it.min(sequence));
        if all.new.len() < MAX_ENTRIES {
            all.new.insert(key, lowest);
        }
    }

    /// Returns whether an earlier batch of the same producer has to be appended first.
    pub(crate) fn precedes(&self, partition: (TopicRef<'_>, i32), batch: &BatchHeader) -> bool {
        identify(partition, batch)
            .is_some_and(|(key, sequence)| self.0.lock().get(key).is_some_and(|it| it < sequence))
    }
}

impl Generations {
    fn get(&mut self, key: Key) -> Option<i32> {
        let age = self.started.get_or_insert_with(Instant::now).elapsed();
        if age > LIFETIME {
            let old =
                if age > 2 * LIFETIME { HashMap::new() } else { std::mem::take(&mut self.new) };
            *self = Self { started: Some(Instant::now()), new: HashMap::new(), old };
        }
        self.new.get(&key).or_else(|| self.old.get(&key)).copied()
    }
}

fn identify(partition: (TopicRef<'_>, i32), batch: &BatchHeader) -> Option<(Key, i32)> {
    let partition = BuildHasherDefault::<DefaultHasher>::new().hash_one(partition);
    let key = (partition, batch.producer_id()?.get(), batch.producer_epoch().get());
    Some((key, batch.base_sequence()?.get()))
}
