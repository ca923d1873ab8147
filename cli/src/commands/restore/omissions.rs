//! Reports what the backups lack of their cluster, and which transactions may be split.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;

use alluvium_log_manager::{Clock, LogConfig, SystemClock};
use alluvium_metadata::InternalLog;
use alluvium_record_format::Offset;
use alluvium_segment::files;
use alluvium_tiered::PartitionId;
use alluvium_tiered::archive::{ArchivedLog, Selection};

use super::name;
use super::source::Source;
use crate::console::Console;
use crate::error::CliError;
use crate::readable::some_of;

/// Reports what the runs failed to copy, and the partitions that no backup has.
pub(super) fn report(source: &Source<'_>, console: &mut Console) -> Result<(), CliError> {
    let args = source.args;
    if args.bucket.is_narrowed() || Selection::split_url(&args.url).is_some() {
        return Ok(());
    }
    for location in source.locations.iter().filter(|_| args.topic.is_empty()) {
        let Some(run) = location.main_run() else { continue };
        let is_blank = |dir: &PathBuf| !dir.join(files::META_PROPERTIES).exists();
        if run.metadata_dir().is_some()
            && source.locations.len() == 1
            && !args.node
            && source.dirs.iter().any(is_blank)
        {
            let text =
                "only partitions are restored; --node adds the metadata log and meta.properties";
            console.note(&location.shown(), None, text)?;
        }
        for failed in &run.failed {
            console.damage(
                &location.shown(),
                None,
                format_args!("run {} could not copy {failed}", run.id),
            )?;
        }
    }
    let Some(image) = source.image() else { return Ok(()) };
    let (found, mut absent): (BTreeSet<_>, _) = (source.ids.iter().map(name).collect(), Vec::new());
    for topic in image.topics().filter(|it| InternalLog::of_topic(it.name()).is_none()) {
        if args.topic.is_empty() || args.topic.iter().any(|it| it == topic.name()) {
            let names = topic.partitions().map(|it| format!("{}-{}", topic.name(), it.0));
            absent.extend(names.filter(|it| !found.contains(it)));
        }
    }
    if !absent.is_empty() {
        source.report_absent(format_args!("the cluster also had {}", some_of(absent)), console)?;
    }
    let gone = source.ids.iter().filter(|id| {
        image.topic_by_id(id.topic_id).is_none() && source.origin(id).run_of(id).is_none()
    });
    let gone: BTreeSet<_> = gone.map(|it| &it.topic).collect();
    if gone.is_empty() || !args.topic.is_empty() {
        return Ok(());
    }
    console.report(format_args!(
        "alluvium: these deleted topics are included, unless you pass --run latest: {}",
        some_of(gone)
    ))
}

/// Reports a partition that has moved to other nodes since its copy was made. Returns whether to
/// leave it to their backups.
pub(super) fn is_stale(
    source: &Source<'_>,
    id: &PartitionId,
    console: &mut Console,
) -> Result<bool, CliError> {
    let assigned =
        source.image().and_then(|it| it.topic_by_id(id.topic_id)?.partition(id.partition));
    let Some(replicas) = assigned.map(|it| &it.replicas) else { return Ok(false) };
    let owners =
        source.locations.iter().filter(|it| it.node_id().is_none_or(|it| replicas.contains(&it)));
    if source.args.bucket.has_generation()
        || owners.clone().any(|it| it.ids.binary_search(id).is_ok())
    {
        return Ok(false);
    }
    let is_skipped = owners.count() == 0 && source.args.topic.is_empty();
    let outcome = if is_skipped {
        "skipped; add their backups, or pass --topic for this old copy"
    } else {
        "this copy lacks any later records"
    };
    console.damage(
        name(id).as_ref(),
        None,
        format_args!("it has moved to nodes {replicas:?}: {outcome}"),
    )?;
    Ok(is_skipped)
}

/// Reports what another backup has, or once had, that the `chosen` copy lacks.
pub(super) fn compare_copies(
    chosen: &ArchivedLog,
    other: &ArchivedLog,
    console: &mut Console,
) -> Result<(), CliError> {
    let (path, url, own) = (PathBuf::from(chosen.name()), other.url(), chosen.offsets());
    let committed = other.high_watermark().unwrap_or(other.offsets().end);
    let last = other.epochs().last().map(|it| it.epoch);
    let next = chosen.epochs().iter().find(|it| last.is_some_and(|last| it.epoch > last));
    let shared = next.map_or(own.end, |it| it.start_offset);
    if shared < committed {
        console.damage(
            &path,
            None,
            format_args!(
                "the chosen copy lacks the committed offsets {shared}..{committed} of {url}"
            ),
        )?;
    }
    let has = |offsets: &Range<Offset>| {
        let mut extents = chosen.extents().iter();
        own.start <= offsets.start
            && offsets.end <= own.end
            && extents.any(|it| it.offsets.contains(&offsets.start))
    };
    for loss in other.losses() {
        if !has(&loss.offsets) {
            console.mark_corrupt();
        }
        console.note(&path, None, format_args!("in {url}, {loss}"))?;
    }
    let has_more = has_earlier_records(other, own.start) || chosen.losses().next().is_some();
    if has_more && other.losses().next().is_none() {
        let Range { start, end } = other.offsets();
        console.note(
            &path,
            None,
            format_args!(
                "{url} has offsets {start}..{end}, some of which the chosen copy may lack"
            ),
        )?;
    }
    Ok(())
}

/// Returns whether `log` has records below `start` that retention is not known to select.
fn has_earlier_records(log: &ArchivedLog, start: Offset) -> bool {
    let values = log.effective_config().unwrap_or_default();
    let limits = values.iter().filter(|it| it.0.starts_with("retention."));
    let config = LogConfig::from_properties(limits.map(|it| (it.0.as_str(), it.1.as_str())))
        .unwrap_or_default();
    let oldest =
        config.retention_ms().map(|it| SystemClock.now().get().saturating_sub_unsigned(it));
    let mut earlier = log.extents().iter().filter(|it| it.offsets.end <= start);
    !log.was_tiered()
        && config.retention_bytes().is_none()
        && earlier.any(|it| Some(it.segment.max_timestamp.get()) > oldest)
}

/// Names the `transactional` partitions that were not copied in one cut.
pub(super) fn note_splits(
    source: &Source<'_>,
    transactional: &[PartitionId],
    console: &mut Console,
) -> Result<(), CliError> {
    let (args, mut cuts, mut split) = (source.args, BTreeMap::<_, Vec<_>>::new(), Vec::new());
    for id in transactional {
        let location = source.origin(id);
        let run = location.run_of(id).map(|it| it.0);
        cuts.entry((location.shown(), run.map(|it| it.id))).or_default().push(name(id));
        split.extend(Some(name(id)).filter(|it| run.is_some_and(|run| run.split.contains(it))));
    }
    if cuts.len() > 1 {
        let sets: Vec<_> = cuts.values().map(|it| format!("({})", some_of(it))).collect();
        console.report(format_args!(
            "alluvium: a transaction may be split between these sets, which are from different \
             runs: {}",
            sets.join(", ")
        ))?;
    }
    let has_limit = args.to_time.is_some() || args.bucket.has_generation();
    if has_limit && transactional.len() > 1 {
        split = transactional.iter().map(name).collect();
    }
    if split.is_empty() {
        return Ok(());
    }
    console.report(format_args!(
        "alluvium: the last transactions of these partitions may be split: {}",
        some_of(split)
    ))
}
