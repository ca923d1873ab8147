//! Runs read-only work concurrently with a broker.

use std::path::Path;
use std::sync::Arc;

pub(crate) use alluvium_log_manager::repair::is_deleted;
use alluvium_log_manager::repair::{
    LogFile, Partition, ScanStep, Scanner, is_live, read_io, rechecks,
};
use alluvium_recovery::{LoadPlan, LoadReport, Reason, RecoveredSegment};
use alluvium_segment::{FileKind, FilePool, PartitionDir, SegmentFileName};

use crate::console::Console;
use crate::error::CliError;

/// The number of identical failures in a row that rules out a race.
const CONFIRMATIONS: usize = 4;

/// Runs `work`. If a broker is using `dir`, repeats it after an error or corruption, and prints
/// only the output of the last attempt. A partition that the broker deletes is skipped.
pub(crate) fn recheck(
    dir: &Path,
    console: &mut Console,
    work: impl FnMut(&mut Console) -> Result<(), CliError>,
) -> Result<(), CliError> {
    recheck_any(&[dir], console, work)
}

/// Like [`recheck`], for work that reads several directories.
pub(crate) fn recheck_any(
    dirs: &[impl AsRef<Path>],
    console: &mut Console,
    mut work: impl FnMut(&mut Console) -> Result<(), CliError>,
) -> Result<(), CliError> {
    match dirs.iter().map(AsRef::as_ref).find(|dir| dir.exists() && is_live(dir)) {
        Some(dir) => retry(dir, console, &mut work),
        None => work(console),
    }
}

fn retry(
    dir: &Path,
    console: &mut Console,
    work: &mut dyn FnMut(&mut Console) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let (mut pauses, mut failures) = (rechecks(), Vec::new());
    loop {
        let mut attempt = console.capture();
        let result = work(&mut attempt);
        if result.is_err() || attempt.has_problems() {
            if !dir.exists() {
                return console.note(dir, None, "skipped: the broker deleted it during the run");
            }
            failures.push(format!("{result:?} {}", attempt.diagnostics()));
            let repeats = failures.iter().rev().take_while(|it| Some(*it) == failures.last());
            if repeats.count() < CONFIRMATIONS && pauses.next().is_some() {
                continue;
            }
        }
        return console.replay(attempt).and(result);
    }
}

/// Opens a partition directory for rate-limited reads that spare a running broker's page cache.
pub(crate) fn read_only(partition: &Partition) -> Arc<PartitionDir> {
    let max_files = FilePool::for_this_process().max_open_files();
    let pool = FilePool::with_io(max_files, read_io(partition.is_live));
    PartitionDir::read_only(&partition.path, &pool)
}

/// Returns a plan's report, without the truncation of a tail that the broker is still writing.
pub(crate) fn report(partition: &Partition, plan: &LoadPlan) -> LoadReport {
    let mut report = plan.report().clone();
    let mut corrupt = report.recovered.iter_mut().filter(|segment| segment.damage.is_some());
    if let Some(segment) =
        corrupt.next().filter(|it| partition.is_live && is_growing(partition, it))
    {
        (segment.damage, segment.file_bytes) = (None, segment.kept_bytes);
        report.steps.retain(|step| !matches!(step.reason, Reason::Damage(_) | Reason::AfterCut(_)));
    }
    report
}

/// Returns whether the point where recovery stopped is now the end of the data or a valid batch.
fn is_growing(partition: &Partition, segment: &RecoveredSegment) -> bool {
    let name = SegmentFileName::new(segment.base_offset, FileKind::Log);
    let Ok(log) = LogFile::open(&partition.path.join(name.to_string())) else { return false };
    let mut scanner = Scanner::new(&log, segment.kept_bytes);
    let is_active = partition.logs().all(|(files, _)| files.base <= segment.base_offset);
    is_active
        && match scanner.step() {
            Ok(ScanStep::End) => true,
            Ok(ScanStep::Entry(head)) if head.base_offset == segment.next_offset => {
                matches!(scanner.entry(&head), Ok(Ok(entry)) if entry.verify_crc().is_ok())
            }
            _ => false,
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_attempt_is_reported() {
        for (failing, attempts, diagnostics) in [(2, 3, ""), (9, 4, "alluvium: file: torn")] {
            let (mut console, mut count) = (Console::default().capture(), 0);
            let mut work = |console: &mut Console| {
                count += 1;
                if count <= failing {
                    console.damage(Path::new("file"), None, "torn")?;
                }
                console.print(format_args!("{count}"));
                console.flush()
            };
            retry(Path::new("."), &mut console, &mut work).unwrap();
            assert_eq!(console.buffer(), attempts.to_string().as_bytes());
            assert_eq!(console.diagnostics(), diagnostics);
            assert_eq!(console.has_problems(), !diagnostics.is_empty());
        }
    }
}
