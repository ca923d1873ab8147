//! The default dump format: one line per batch, with indented records.

mod checkpoint;
mod index;
mod log;

use std::path::{Path, PathBuf};

use alluvium_log_manager::repair::{LogFile, OtherFile, Partition, RepairError, is_state_file};
use alluvium_record_format::Offset;
use alluvium_segment::SegmentFileName;
use clap::Args;

pub(super) use self::log::record;
use super::{DumpArgs, incomplete};
use crate::console::Console;
use crate::data_dir::must_be_partition;
use crate::error::CliError;
use crate::inputs;
use crate::marks::Marks;

/// Options of the table.
#[derive(Args, Debug)]
#[group(skip)]
#[command(next_help_heading = "Options for the table format")]
pub(crate) struct Options {
    /// Print only batches, without their records
    #[arg(long)]
    pub(super) batches: bool,

    /// Characters of each key and value to show [default: 40; all if decoded]
    #[arg(long, value_name = "COUNT")]
    width: Option<usize>,

    /// Do not decode the records of Kafka's internal topics
    #[arg(long)]
    raw: bool,
}

/// Characters of a key or value that fit on a line.
const DEFAULT_WIDTH: usize = 40;

impl Options {
    /// Returns the first of these options that is set.
    pub(crate) fn given(&self) -> Option<&'static str> {
        let batches = self.batches.then_some("--batches");
        batches.or_else(|| self.width.map(|_| "--width")).or(self.raw.then_some("--raw"))
    }

    fn width(&self) -> usize {
        self.width.unwrap_or(DEFAULT_WIDTH)
    }
}

/// Prints tables of files, and of the logs in directories.
pub(super) fn run(
    paths: &[PathBuf],
    args: &DumpArgs,
    marks: &mut Marks,
    console: &mut Console,
) -> Result<(), CliError> {
    for path in paths {
        match dump(path, args, marks, console) {
            Err(
                error @ (CliError::Repair(_) | CliError::Node(_) | CliError::NotAPartition { .. }),
            ) => console.failure(&error)?,
            other => other?,
        }
    }
    Ok(())
}

fn dump(
    path: &Path,
    args: &DumpArgs,
    marks: &mut Marks,
    console: &mut Console,
) -> Result<(), CliError> {
    if path.is_dir() {
        must_be_partition(path)?;
        let partition = Partition::survey(path)?;
        let odd_files = partition.others.iter().filter_map(OtherFile::not_a_file);
        let errors: Vec<_> = odd_files.chain(partition.check_swaps().err()).collect();
        errors.iter().try_for_each(|error| console.failure(error))?;
        for (_, log) in partition.logs() {
            match dump_file(&log.path, args, marks, console) {
                Err(error) if partition.is_live && error.is_not_found() => {
                    console.note(
                        &log.path,
                        None,
                        "skipped: deleted or compacted during the run",
                    )?;
                }
                dumped => dumped?,
            }
        }
        if errors.is_empty() {
            incomplete::report(path, &(Offset::default()..Offset::MAX), args, console)?;
        }
        return Ok(());
    }
    dump_file(path, args, marks, console)
}

fn dump_file(
    path: &Path,
    args: &DumpArgs,
    marks: &mut Marks,
    console: &mut Console,
) -> Result<(), CliError> {
    let file = LogFile::open(path)?;
    match inputs::extension(path) {
        Some("log") => log::dump(&file, args, marks, console),
        Some("index") => index::offsets(&file, console),
        Some("timeindex") => index::times(&file, console),
        Some("txnindex") => index::transactions(&file, console),
        Some("snapshot") => index::producers(&file, console),
        _ if checkpoint::dump(path, console)? => Ok(()),
        _ if is_known_file(path) => {
            console.note(path, None, "skipped: not a segment, index or snapshot")
        }
        _ => Err(RepairError::NotKafka(path.to_path_buf()).into()),
    }
}

/// Returns whether this is a known file without a table, which `DIR/*` may match.
fn is_known_file(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    is_state_file(name)
        || alluvium_segment::files::PARTITION_FILES.contains(&name)
        || name.starts_with(alluvium_segment::files::KEY_INDEX)
        || SegmentFileName::parse(name).is_some()
}
