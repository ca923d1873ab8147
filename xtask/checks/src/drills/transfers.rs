//! Transactions over two topics on one broker, which a restore must not split.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::{Result, ensure};
use xtask_rig::kafka::{Client, Seen};

use super::site::Site;

/// A backup copies the other topics between these two.
pub(super) const TOPICS: [&str; 2] = ["account", "withdrawals"];

/// Runs `work` while one producer commits transactions without a pause.
pub(super) fn during(site: &mut Site, work: impl FnOnce(&mut Site) -> Result<()>) -> Result<()> {
    let mut client = Client::start(&site.cluster.programs.kafka, &site.cluster.bootstrap())?;
    client.run(&["open", "transfers", "transactional.id=transfers"])?;
    let mut transfer = move |number| {
        client.run(&["begin", "transfers"])?;
        for topic in TOPICS {
            client.send("transfers", topic, &[Seen::sample(number, 1)])?;
        }
        client.run(&["end", "transfers", "commit"]).map(drop)
    };
    transfer(0)?;
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let load = scope.spawn(|| {
            (1..).take_while(|_| !is_done.load(Ordering::Relaxed)).try_for_each(transfer)
        });
        let result = work(site);
        is_done.store(true, Ordering::Relaxed);
        result.and(load.join().expect("the load does not panic"))
    })
}

/// Checks that both topics have the same committed records, and returns their number.
pub(super) fn check(site: &mut Site) -> Result<usize> {
    let mut client = Client::start(&site.cluster.programs.kafka, &site.cluster.bootstrap())?;
    let mut values = |topic| -> Result<Vec<_>> {
        let end = client.read(topic, "read_uncommitted", 0)?.1;
        Ok(client.read(topic, "read_committed", end)?.2.into_iter().map(|it| it.value).collect())
    };
    let (first, second) = (values(TOPICS[0])?, values(TOPICS[1])?);
    ensure!(first == second, "the topics have {} and {} transfers", first.len(), second.len());
    Ok(first.len())
}
