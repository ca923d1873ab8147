//! Compares reads and conditions by key with a scan, whatever happens to the index files.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use std::{env, fs};

use alluvium_key_index::KeyHash;
use alluvium_store::{
    Codec, Config, Durability, ErrorKind, KeyRecords, Log, Record, Store, StoredRecord,
};
use fastrand::Rng;

use crate::support::key_indexes;

/// Returns three pairs of keys with equal hashes. The last key is never appended.
fn colliding_keys() -> Vec<String> {
    let (mut seen, keys) = (HashMap::new(), (0..999_999).map(|it| format!("{it:06}")));
    let pairs =
        keys.filter_map(|it| Some([seen.insert(KeyHash::of(it.as_bytes()), it.clone())?, it]));
    pairs.take(3).flatten().collect()
}

struct World<'a> {
    rng: Rng,
    keys: &'a [String],
    dir: &'a Path,
    /// Earlier states of the index files.
    saved: Vec<(PathBuf, Vec<u8>)>,
}

impl World<'_> {
    /// Equal sizes and times make a rewritten segment resemble the original.
    fn records(&mut self) -> Vec<Record<'static>> {
        let count = self.rng.usize(1..4);
        let record = |_| {
            let key = self.keys[self.rng.usize(..5).min(self.rng.usize(..5))].clone();
            let record = if self.rng.u8(..16) == 0 {
                Record::tombstone(key)
            } else {
                Record::new(key, "value")
            };
            record.timestamp(UNIX_EPOCH)
        };
        (0..count).map(record).collect()
    }

    fn step(&mut self, store: &Store, log: &Log) {
        let within = self.rng.u64(log.start_offset()..=log.end_offset());
        match self.rng.u8(..24) {
            0 => log.trim(within).unwrap(),
            1 | 2 => assert!(
                log.truncate(within).err().is_none_or(|it| it.kind() == ErrorKind::InvalidInput)
            ),
            3 if self.rng.bool() => log.restart_at(within / 2).unwrap(),
            3 | 4 => store.run_maintenance().unwrap(),
            5..8 => {
                let mut open = log.transaction();
                for _ in 0..self.rng.u8(1..6) {
                    open.append(self.records()).unwrap();
                    log.append(self.records()).unwrap();
                }
                self.compare(log);
                if self.rng.bool() { open.commit() } else { open.abort() }.unwrap();
            }
            8..12 => self.append_conditionally(store, log, within),
            12 | 13 => self.damage_indexes(),
            14..18 => self.compare(log),
            _ => (0..6).for_each(|_| _ = log.append(self.records()).unwrap()),
        }
    }

    fn append_conditionally(&mut self, store: &Store, log: &Log, other: u64) {
        let (key, records) = (&self.keys[self.rng.usize(..6)], self.records());
        let last = log.records(..).map(Result::unwrap).rfind(|it| it.key_str() == Some(key));
        let actual = last.as_ref().map(|it| it.offset);
        let expected = [None, actual, Some(other)][self.rng.usize(..3)];
        let error = if self.rng.bool() {
            log.append_if_latest(key, expected, records).err()
        } else {
            store.atomic().append_if_latest(log, key, expected, records).commit().err()
        };
        let holds = expected == actual || (expected.is_none() && last.unwrap().value.is_none());
        assert_eq!(
            error.map(|it| (it.kind(), it.actual_offset())),
            (!holds).then_some((ErrorKind::Conflict, actual))
        );
    }

    fn damage_indexes(&mut self) {
        for path in key_indexes(self.dir) {
            let Ok(mut bytes) = fs::read(&path) else { continue };
            self.saved.push((path.clone(), bytes.clone()));
            let at = self.rng.usize(..=bytes.len());
            match self.rng.u8(..8) {
                0 => bytes.truncate(at),
                1 => bytes[at..].fill(0),
                2 if at < bytes.len() => bytes[at] ^= 1 << self.rng.u8(..8),
                3 => bytes.clone_from(&self.rng.choice(&self.saved).unwrap().1),
                4 => {
                    drop(fs::remove_file(path));
                    continue;
                }
                _ => {}
            }
            fs::write(path, bytes).unwrap();
        }
        for (path, bytes) in self.saved.iter().filter(|_| self.rng.u8(..3) == 0) {
            fs::write(path, bytes).unwrap();
        }
    }

    fn compare(&mut self, log: &Log) {
        let list = |it: KeyRecords| it.map(Result::unwrap).collect::<Vec<StoredRecord>>();
        let scan = || log.records(..).map(Result::unwrap).collect::<Vec<_>>();
        let offsets = log.start_offset()..=log.end_offset();
        let queries: Vec<_> =
            self.keys.iter().map(|key| (key, self.rng.u64(offsets.clone()))).collect();
        let read = |&(key, from): &(&String, u64)| {
            let lists = [log.key_records(key), log.key_records_from(key, from)].map(list);
            (log.latest(key).unwrap(), lists, log.get(from).unwrap())
        };
        // The cleaner's thread can start late, and then compacts the log between two reads.
        let (all, answers) = loop {
            let (all, answers) = (scan(), queries.iter().map(read).collect::<Vec<_>>());
            if scan() == all {
                break (all, answers);
            }
        };
        for ((key, from), (latest, [records, later], got)) in queries.into_iter().zip(answers) {
            let own: Vec<_> = all.iter().filter(|it| it.key_str() == Some(key)).cloned().collect();
            let live = own.rsplit(|it| it.value.is_none()).next().unwrap();
            assert_eq!(latest.as_ref(), live.last());
            assert_eq!(records, live);
            assert_eq!(later, own[own.partition_point(|it| it.offset < from)..]);
            assert_eq!(got.as_ref(), all.iter().find(|it| it.offset == from));
        }
    }
}

#[test]
fn indexed_reads_equal_a_scan() {
    let (keys, first) =
        (colliding_keys(), env::var("MODEL_SEED").map_or(1, |it| it.parse().unwrap()));
    for seed in first..first + 12 {
        println!("seed {seed}");
        let dir = testkit::memory_dir();
        let mut world =
            World { rng: Rng::with_seed(seed), keys: &keys, dir: dir.path(), saved: Vec::new() };
        for _ in 0..4 {
            let options = Store::options().maintenance_interval(Duration::from_secs(3600));
            let store = options.durability(Durability::Buffered).open(&dir).unwrap();
            let config = if seed % 2 == 0 { Config::compacted() } else { Config::new() };
            let config = config.compression(if seed % 3 == 0 { Codec::Lz4 } else { Codec::None });
            let log = store
                .log_with("log", config.set("internal.segment.bytes", 700 + seed % 5 * 900))
                .unwrap();
            store.run_maintenance().unwrap();
            world.compare(&log);
            (0..30).for_each(|_| world.step(&store, &log));
            world.compare(&log);
            store.close().unwrap();
            world.damage_indexes();
        }
    }
}
