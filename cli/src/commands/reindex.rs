//! `alluvium reindex`: rebuilds indexes from the log.

use std::fs;
use std::path::{Path, PathBuf};

use alluvium_log_manager::LogConfig;
use alluvium_log_manager::repair::{
    FileInfo, Finding, FindingKind, LogFile, Partition, ScanStep, Scanner, SegmentFiles,
};
use alluvium_platform::sync::sync_all;
use alluvium_record_format::{CorruptKind, Offset};
use alluvium_segment::{DirLock, FilePool, Io, PartitionDir, Segment, SegmentError};
use alluvium_sparse_index::{BatchInfo, BuiltIndexes, IndexBuilder, OffsetIndex};
use clap::Args;

use crate::changes::Changes;
use crate::commands::verify;
use crate::console::Console;
use crate::data_dir::{DataDir, partition_paths, plan_load, refuse_unrecovered};
use crate::each::{each, each_of};
use crate::error::CliError;
use crate::session::Session;
use crate::settings::{TopicArgs, log_config};

/// Rebuild offset, time and transaction indexes from the log
///
/// Replaces indexes that are missing or contradict the log, and leaves healthy ones alone.
///
/// Keeps the existing indexes of a corrupt segment, because a rebuild would omit the batches after
/// the corruption. Only --dry-run works
/// while the broker runs.
#[derive(Args, Debug)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct ReindexArgs {
    /// Partition or log directories
    #[arg(required = true, value_name = "DIR")]
    dirs: Vec<PathBuf>,

    /// List the changes without making them
    #[arg(long)]
    dry_run: bool,

    /// Also replace healthy indexes that differ from a rebuild
    ///
    /// Implied by --set index.interval.bytes.
    #[arg(long)]
    force: bool,

    #[command(flatten)]
    topic: TopicArgs,
}

const EXAMPLES: &str = "\
Examples:
  alluvium reindex --dry-run /var/lib/kafka/data
  alluvium reindex --set index.interval.bytes=512 /var/lib/kafka/data/orders-0

Exit codes:
  0  success
  1  a segment is corrupt
  2  usage or I/O error, log directory in use, or operation refused";

/// Runs the command.
pub(crate) fn run(args: &ReindexArgs, console: &mut Console) -> Result<(), CliError> {
    each_of(&args.dirs, console, |dir, console| run_in(args, dir, console))?;
    args.topic.node.note_other_disks(&args.dirs, console)
}

fn run_in(args: &ReindexArgs, dir: &Path, console: &mut Console) -> Result<(), CliError> {
    let session = Session::open(dir, &args.topic, args.dry_run, console)?;
    let paths = partition_paths(&session.dir)?;
    if args.dry_run {
        return reindex(args, &paths, &session, console);
    }
    session
        .data
        .without_shutdown_marker(console, |_, console| reindex(args, &paths, &session, console))
}

/// Rebuilds stale indexes, or lists them in a dry run.
fn reindex(
    args: &ReindexArgs,
    paths: &[PathBuf],
    session: &Session,
    console: &mut Console,
) -> Result<(), CliError> {
    let lock = session.lock.as_ref();
    let verb = if lock.is_some() { "rebuilt" } else { "would rebuild" };
    let is_forced = args.force || args.topic.sets(&session.node, "index.interval.bytes");
    each(paths, console, |partition, console| {
        let config = &log_config(&session.node, partition);
        let Found { mut stale, lost, left, has_transactions } =
            compare_indexes(partition, config, console)?;
        // A healthy index differs from a rebuild after a restart, compaction or config change.
        let needs_check = has_transactions || (!is_forced && stale.len() > lost.len());
        let findings = if needs_check { verify::findings(&partition.path)? } else { Vec::new() };
        stale.retain(|(files, _)| {
            is_forced
                || lost.contains(&files.base)
                || findings.iter().any(|finding| is_index_fault(finding, files))
        });
        if let Some(lock) = lock
            && !stale.is_empty()
        {
            rebuild(partition, &stale, config, lock)?;
        }
        for (files, which) in &stale {
            let log = files.log.as_ref().map_or(Path::new(""), |log| &log.path);
            console.print(format_args!("{verb} {which} of {}\n", log.display()));
        }
        for log in &left {
            console.print(format_args!(
                "skipped the indexes of {}: the segment is corrupt\n",
                log.display()
            ));
        }
        if findings.iter().any(is_txn_index_fault) {
            rebuild_txn_indexes(partition, &session.data, config, lock, console)?;
        } else if stale.is_empty() && left.is_empty() {
            console.print(format_args!("{}: no changes needed\n", partition.path.display()));
        }
        console.spill()
    })
}

/// Rebuilds the transaction indexes, which takes a replay of producer state by the loader.
fn rebuild_txn_indexes(
    partition: &Partition,
    data: &DataDir,
    config: &LogConfig,
    lock: Option<&DirLock>,
    console: &mut Console,
) -> Result<(), CliError> {
    let load = data.load_config(partition, config)?.clean_shutdown(true).rebuild_indexes(true);
    let plan = plan_load(partition, &load)?;
    refuse_unrecovered(partition, &plan)?;
    if crate::live::report(partition, &plan)
        .recovered
        .iter()
        .any(|segment| segment.damage.is_some())
    {
        let text = "transaction indexes not rebuilt: a corrupt batch may hide an abort marker; \
                    run `alluvium verify`";
        return console.damage(&partition.path, None, text);
    }
    let changes = Changes::of_load(partition, &plan);
    if let Some(lock) = lock {
        let (path, pool) = (partition.location.path(), FilePool::for_this_process());
        let dir = PartitionDir::open(path, lock, &pool)?;
        let mut loaded = plan.apply(&dir)?;
        for file in loaded.unsynced.iter().map(|name| dir.file_path(*name)) {
            let synced = fs::File::open(&file).and_then(|opened| sync_all(&opened));
            synced.map_err(CliError::io("fsync", &file))?;
        }
        loaded.epochs.flush(&Io::new(), path)?;
        dir.sync_names()?;
    }
    let verb = if lock.is_some() { "rebuilt" } else { "would rebuild" };
    console.print(format_args!("{verb} the transaction indexes of {}\n", partition.path.display()));
    changes.print(lock.is_none(), console);
    Ok(())
}

fn rebuild(
    partition: &Partition,
    stale: &[(SegmentFiles, &'static str)],
    config: &LogConfig,
    lock: &DirLock,
) -> Result<(), SegmentError> {
    let dir = PartitionDir::open(partition.location.path(), lock, &FilePool::for_this_process())?;
    for (files, _) in stale {
        let segment = Segment::open(&dir, files.base, config.segment())?;
        segment.rebuild_indexes()?;
        segment.flush()?;
    }
    dir.sync_names()
}

/// The result of comparing a partition's indexes with a rebuild.
#[derive(Debug, Default)]
struct Found {
    /// The segments with stale indexes, and a description of those indexes.
    stale: Vec<(SegmentFiles, &'static str)>,
    /// The stale segments that have a missing or wiped index. Empty on a running broker, where
    /// only rechecked findings count.
    lost: Vec<Offset>,
    /// Corrupt segments, whose indexes cover more batches than a rebuild would.
    left: Vec<PathBuf>,
    has_transactions: bool,
}

fn compare_indexes(
    partition: &Partition,
    config: &LogConfig,
    console: &mut Console,
) -> Result<Found, CliError> {
    let mut found = Found::default();
    for (files, log) in partition.logs() {
        found.has_transactions |= files.txn_index.is_some();
        let (built, is_whole) =
            build(files, &log.path, config, &mut found.has_transactions, console)?;
        if !is_whole && (files.index.is_some() || files.time_index.is_some()) {
            found.left.push(log.path.clone());
            continue;
        }
        let offsets = is_same(files.index.as_ref(), &built.offset_index, log)?;
        let times = is_same(files.time_index.as_ref(), &built.time_index, log)?;
        let which = match (offsets, times) {
            (true, true) => continue,
            (false, true) => "the offset index",
            (true, false) => "the time index",
            (false, false) => "offset and time index",
        };
        let needs_entries = built.offset_index.len() > OffsetIndex::ENTRY_LEN;
        // A broker adds the last time index entry only when it rolls or closes the segment.
        let is_closed = files.time_index.as_ref().is_some_and(|it| it.bytes == 0);
        if !partition.is_live
            && ((!offsets && is_lost(files.index.as_ref(), needs_entries)?)
                || (!times && is_lost(files.time_index.as_ref(), needs_entries || is_closed)?))
        {
            found.lost.push(files.base);
        }
        found.stale.push((files.clone(), which));
    }
    Ok(found)
}

/// Builds indexes up to the first corruption, and returns whether the whole segment was valid.
fn build(
    files: &SegmentFiles,
    log: &Path,
    config: &LogConfig,
    has_transactions: &mut bool,
    console: &mut Console,
) -> Result<(BuiltIndexes, bool), CliError> {
    let file = LogFile::open(log)?;
    let mut builder = IndexBuilder::new(files.base, config.index_interval_bytes());
    let mut walk = Scanner::new(&file, 0);
    let (mut next_offset, mut is_whole) = (files.base, true);
    loop {
        let head = match walk.step()? {
            ScanStep::Entry(head) => head,
            other => {
                is_whole &= !console.scan_step(log, other)?;
                break;
            }
        };
        *has_transactions |= head.header.is_some_and(|it| it.attributes().is_transactional());
        if head.last_offset < next_offset {
            console.damage(
                log,
                u64::from(head.position.get()),
                CorruptKind::out_of_range(head.last_offset.get()),
            )?;
            is_whole = false;
            continue;
        }
        let info =
            BatchInfo::new(head.last_offset, head.position, head.size_bytes, head.max_timestamp);
        if let Err(refusal) = builder.push(info) {
            console.damage(log, u64::from(head.position.get()), refusal)?;
            is_whole = false;
            continue;
        }
        next_offset = Offset::new(head.last_offset.get().saturating_add(1));
    }
    Ok((builder.finish().unwrap_or_default(), is_whole))
}

/// Returns whether the index holds `bytes`. Only an empty segment may lack its indexes.
fn is_same(file: Option<&FileInfo>, bytes: &[u8], log: &FileInfo) -> Result<bool, CliError> {
    let Some(file) = file else { return Ok(LogFile::open(&log.path)?.size_bytes() == 0) };
    Ok(file.bytes == bytes.len() as u64 && LogFile::open(&file.path)?.read_index()? == bytes)
}

/// Returns whether an index is missing, or has no entry although it should have some.
fn is_lost(file: Option<&FileInfo>, needs_entries: bool) -> Result<bool, CliError> {
    let Some(file) = file else { return Ok(true) };
    Ok(needs_entries && LogFile::open(&file.path)?.read_index()?.iter().all(|byte| *byte == 0))
}

/// Returns whether a finding calls for a rebuild of this segment's offset or time index.
fn is_index_fault(finding: &Finding, files: &SegmentFiles) -> bool {
    let mut indexes = [&files.index, &files.time_index].into_iter().flatten();
    match finding.kind {
        FindingKind::IndexOld => false,
        FindingKind::IndexMissing => files.all().any(|file| file.path == finding.path),
        _ => indexes.any(|index| index.path == finding.path),
    }
}

fn is_txn_index_fault(finding: &Finding) -> bool {
    let is_txn_index = finding.path.extension().is_some_and(|it| it == "txnindex");
    finding.kind == FindingKind::TxnIndexEntry
        || (finding.kind == FindingKind::IndexLength && is_txn_index)
}
