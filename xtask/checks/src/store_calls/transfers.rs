//! Concurrent transfers between logs, and the check that a power failure splits or loses none.

use std::collections::BTreeMap;
use std::path::Path;
use std::thread;

use alluvium_store::{Config, Durability, Log, Record, Store};
use anyhow::{Context, Result, ensure};
use fastrand::Rng;
use xtask_rig::rng::Odds;

const ACCOUNTS: [&str; 3] = ["checking", "savings", "loan"];
/// Each thread consumes this log, and makes one transfer for each record.
const REQUESTS: &str = "requests";
const THREADS: usize = 4;

/// The position that each thread has been told is committed.
#[derive(Debug, Default)]
pub(crate) struct Committed([u64; THREADS]);

impl Committed {
    pub(crate) const fn take(&mut self, thread: usize, offset: u64) {
        self.0[thread] = offset + 1;
    }

    /// Checks that exactly the acknowledged requests have a debit and an equal credit.
    pub(crate) fn check(&self, store: &Store) -> Result<()> {
        let mut amounts = BTreeMap::<String, Vec<i64>>::new();
        for name in ACCOUNTS {
            for record in store.existing_log(name)?.iter().flat_map(|log| log.records(..)) {
                let record = record?;
                let (id, amount) = record.key_str().zip(record.value_str()).context("not text")?;
                amounts.entry(id.into()).or_default().push(amount.trim_end().parse()?);
            }
        }
        let requests = store.existing_log(REQUESTS)?;
        let positions: BTreeMap<_, _> = requests.iter().flat_map(Log::consumers).collect();
        for (thread, committed) in self.0.into_iter().enumerate() {
            let position = positions.get(&thread.to_string()).copied().unwrap_or(0);
            ensure!(position >= committed, "thread {thread} is at {position}, not at {committed}");
            for id in (0..position).map(|offset| format!("{thread}/{offset}")) {
                let found = amounts.remove(&id).unwrap_or_default();
                ensure!(
                    matches!(found[..], [one, two] if one + two == 0),
                    "transfer {id} has {found:?}"
                );
            }
        }
        ensure!(amounts.is_empty(), "unacknowledged requests have records: {amounts:?}");
        Ok(())
    }
}

/// Makes `count` transfers on each thread, and reports the thread and the request of each.
pub(crate) fn run(
    path: &Path,
    (durability, seed): (Durability, u64),
    count: usize,
    report: &(dyn Fn(usize, u64) -> Result<()> + Sync),
) -> Result<()> {
    let (store, mut rng) =
        (&Store::options().durability(durability).open(path)?, Rng::with_seed(seed));
    for (name, segment_bytes) in
        ACCOUNTS.into_iter().chain([REQUESTS]).zip([300_000, 8_000, 20_000, 1 << 20])
    {
        // A trace lacks the writes to mapped indexes.
        let config = Config::new().set("index.interval.bytes", i32::MAX);
        store.log_with(name, config.set("internal.segment.bytes", segment_bytes))?;
    }
    let requests = &store.log(REQUESTS)?;
    requests.append((0..count).map(|_| Record::unkeyed("")))?;
    let work = |thread: usize, mut rng: Rng| {
        let consumer = requests.consumer(&thread.to_string())?;
        for request in consumer.records().take(count) {
            let (offset, from, amount) = (request?.offset, rng.usize(..3), 1 + rng.u64(..99));
            let mut write = store.atomic().ack(&consumer, offset);
            for (account, sign) in [(from, "-"), ((from + 1 + rng.usize(..2)) % 3, "+")] {
                // The largest records bypass the journal.
                let bytes =
                    if account == 0 && rng.one_in(12) { 200_000 } else { rng.usize(..2_000) };
                let record = Record::new(
                    format!("{thread}/{offset}"),
                    format!("{sign}{amount}{}", " ".repeat(bytes)),
                );
                write = write.append(&store.log(ACCOUNTS[account])?, [record]);
            }
            write.commit()?;
            report(thread, offset)?;
        }
        Ok(())
    };
    thread::scope(|scope| {
        let inputs = (0..THREADS).map(|thread| (thread, Rng::with_seed(rng.u64(..))));
        let threads: Vec<_> =
            inputs.map(|(thread, rng)| scope.spawn(move || work(thread, rng))).collect();
        threads.into_iter().try_for_each(|it| it.join().expect("no panic"))
    })
}
