//! Creates and fills the topics of one stall, and finds their replicas.

use std::fs::File;
use std::path::PathBuf;

use alluvium_segment::page_cache;
use anyhow::{Context, Result};
use fs_err as fs;
use xtask::workspace;
use xtask_rig::cluster::Cluster;
use xtask_rig::device::Device;
use xtask_rig::wait::{TIMEOUT, eventually, until};

use super::client::Place;
use super::load::{Load, PADDING, Target};
use super::member::{COORDINATOR, LAGGARD, Member, SUBJECT};

/// The slow follower needs several seconds for these, and they exceed the broker's read-ahead.
const BACKLOG_RECORDS: u32 = 96;
const BACKLOG_PADDING: usize = 512 << 10;

/// A load's two partitions.
pub(super) struct Pair {
    pub(super) healthy: Target,
    pub(super) stalled: Target,
}

/// Returns the partitions of each load. The caller must begin the stall at once, because a
/// follower is catching up.
pub(super) fn prepare(member: &mut Member, prefix: &str) -> Result<Vec<Pair>> {
    let pairs = Load::ALL.into_iter().map(|load| create(member, prefix, load));
    let pairs = pairs.collect::<Result<Vec<_>>>()?;
    let cluster = &mut member.cluster;
    for target in pairs.iter().flat_map(|it| [&it.healthy, &it.stalled]) {
        target.fill(target.load.initial_records(), PADDING)?;
        if target.load == Load::Tiered {
            let first = dir(cluster, SUBJECT, &target.place)?.join(format!("{:020}.log", 0));
            until(TIMEOUT, "offset 0 to be only in the bucket", || Ok(!first.exists()))?;
        }
        target.step(0, 0).with_context(|| format!("the first step on {}", target.place))?;
    }

    let backlog = find(&pairs, Load::Backlog)?;
    cluster.node(LAGGARD).stop()?;
    backlog.stalled.fill(BACKLOG_RECORDS, BACKLOG_PADDING)?;
    member.healthy.sync()?;
    member.stalling.sync()?;
    let cold = find(&pairs, Load::Cold)?;
    for target in [&cold.healthy, &cold.stalled, &backlog.stalled] {
        for segment in workspace::segments(&dir(cluster, SUBJECT, &target.place)?)? {
            let file = File::open(segment)?;
            page_cache::drop_pages(&file, &(0..file.metadata()?.len()))?;
        }
    }
    cluster.start(&[LAGGARD])?;
    until(TIMEOUT, "the follower to rejoin the healthy ISR and to read its backlog", || {
        let has_begun = replica_bytes(cluster, LAGGARD, &backlog.stalled.place)? > BACKLOG_PADDING;
        Ok(has_begun && isr(cluster, &backlog.healthy.place)?.contains(&LAGGARD))
    })?;
    // Under `relatime`, the first read after a write updates the access time.
    find(&pairs, Load::Cached)?.stalled.fill(1, PADDING)?;
    Ok(pairs)
}

/// Creates a load's topic. The subject puts each partition on the disk that has fewer.
fn create(member: &mut Member, prefix: &str, load: Load) -> Result<Pair> {
    let topic = format!("{prefix}-{load:?}").to_lowercase();
    member.cluster.create(&topic, &[load.replicas(); 2], load.configs())?;
    let places = [0, 1].map(|index| Place::new(&topic, index));
    let on = |disk: &Device| {
        let is_there = |it: &&Place| disk.root().join(format!("data/{it}")).is_dir();
        let place = eventually(&format!("a partition of {topic} on each disk"), || {
            places.iter().find(is_there).context("one disk has none")
        })?;
        anyhow::Ok(Target::new(load, place.clone(), &member.addresses))
    };
    Ok(Pair { healthy: on(&member.healthy)?, stalled: on(&member.stalling)? })
}

/// Returns a partition's ISR, as a broker without a stalled disk sees it.
pub(super) fn isr(cluster: &mut Cluster, place: &Place) -> Result<Vec<i32>> {
    let mut partitions = cluster.partitions(COORDINATOR, &place.topic)?.into_iter();
    let partition = partitions.find(|it| it.index == place.index);
    Ok(partition.with_context(|| format!("{place} does not exist"))?.isr)
}

fn replica_bytes(cluster: &Cluster, broker: i32, place: &Place) -> Result<usize> {
    let segments = workspace::segments(&dir(cluster, broker, place)?)?;
    segments.iter().map(|it| Ok(usize::try_from(fs::metadata(it)?.len())?)).sum()
}

fn dir(cluster: &Cluster, broker: i32, place: &Place) -> Result<PathBuf> {
    let dir = cluster.nodes[&broker].partition_dir(&place.topic, place.index);
    dir.with_context(|| format!("broker {broker} has no replica of {place}"))
}

pub(super) fn find(pairs: &[Pair], load: Load) -> Result<&Pair> {
    pairs.iter().find(|it| it.healthy.load == load).with_context(|| format!("no load {load:?}"))
}
