//! What stops a command: the disk, the output, or the way it was called.

use std::io;
use std::path::{Path, PathBuf};

use alluvium_cleaner::CleanError;
use alluvium_log_manager::repair::RepairError;
use alluvium_log_manager::{ConfigError, LogError, NodeError};
use alluvium_recovery::{FileError, LoadError, Step};
use alluvium_segment::{LockError, SegmentError};

/// Why a command cannot go on with a file, or at all. Damage is not an error here: commands
/// name it and go on.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum CliError {
    /// The operating system refused.
    #[error("cannot {action} {}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    /// A checkpoint, snapshot or metadata file is damaged or could not be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// A partition could not be compacted.
    #[error(transparent)]
    Clean { source: CleanError },
    /// A replacement of segments was interrupted; a start finishes or undoes it.
    #[error("{} is from an interrupted compaction; run alluvium recover first", path.display())]
    HalfDone { path: PathBuf },
    /// A start of the broker would drop records of the partition, which the command was not asked
    /// to do.
    #[error(
        "{}: recovery would {} ({}); run alluvium recover first",
        path.display(),
        step.change,
        step.reason
    )]
    Unrecovered { path: PathBuf, step: Box<Step> },
    /// The checkpoint contradicts the log, and recovery would believe the checkpoint.
    #[error(
        "{}: the log start offset is past the log end; to keep the records, set the partition's \
         offset in log-start-offset-checkpoint to 0; to empty the log, run alluvium recover first",
        path.display()
    )]
    LogStartPastEnd { path: PathBuf },
    /// A partition or one of its files could not be read.
    #[error(transparent)]
    Repair(#[from] RepairError),
    /// The log directory is in use, or cannot be locked.
    #[error(transparent)]
    Lock { source: LockError },
    /// Another process has a segment open.
    #[error("{} is open in process {pid}; stop the broker first", path.display())]
    InUse { path: PathBuf, pid: u32 },
    /// A setting is unknown or out of bounds.
    #[error("invalid config {origin}: {reason}")]
    Config { origin: String, reason: String },
    /// A config derived by the command is invalid.
    #[error(transparent)]
    DerivedConfig(#[from] ConfigError),
    /// A path or properties file could not be resolved.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The command would have to guess the topic's config.
    #[error(
        "{}: the topic's config is unknown: {reason}. Locate the metadata log with \
         --metadata-log-dir DIR or --config server.properties, or pass {overrides}",
        path.display()
    )]
    UnknownConfig { path: PathBuf, reason: String, overrides: &'static str },
    /// The operation is unsafe on this kind of partition.
    #[error("{}: {reason}", path.display())]
    Unsupported { path: PathBuf, reason: String },
    /// A volume was given to a command that works on one log directory.
    #[error("{} holds several log directories; pass one of them", path.display())]
    SeveralLogDirs { path: PathBuf },
    /// A partition could not be loaded.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// A segment failed.
    #[error(transparent)]
    Segment(#[from] SegmentError),
    /// A log failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// Offsets are not negative.
    #[error("--to must not be negative")]
    NegativeOffset,
    /// No source states a retention limit.
    #[error(
        "{}: no retention limit is configured, and Kafka's default is never assumed; pass \
         --config server.properties, --set retention.ms=MS or --set retention.bytes=BYTES",
        path.display()
    )]
    NoRetention { path: PathBuf },
    /// The metadata log is damaged, and may have said more of topics than could be read.
    #[error(
        "{}: the metadata log is corrupt, so topic configs are unreliable; repair it, pass \
         another node's copy with --metadata-log-dir, or --set each of: {keys}",
        path.display()
    )]
    CorruptMetadata { path: PathBuf, keys: String },
    /// The topic's own settings do not ask for compaction.
    #[error(
        "{}: its topic is not compacted, and records without a key would be lost; pass --set \
         cleanup.policy=compact to compact it anyway",
        path.display()
    )]
    NotCompacted { path: PathBuf },
    /// A name that is no command's.
    #[error("unknown command `{name}`")]
    NoSuchCommand { name: String },
    /// A directory that should be that of a partition.
    #[error("{} is not a partition directory", path.display())]
    NotAPartition { path: PathBuf },
    /// An option of another form of output.
    #[error("`{option}` {requirement}")]
    Misplaced { option: &'static str, requirement: &'static str },
    /// Standard output is gone or full.
    #[error("cannot write to standard output")]
    Output { source: io::Error },
}

impl CliError {
    /// Refuses a partition because of a pending recovery step.
    pub(crate) fn unrecovered(path: &Path, step: &Step) -> Self {
        if matches!(step.reason, alluvium_recovery::Reason::LogStartBeyondEnd) {
            return Self::LogStartPastEnd { path: path.to_path_buf() };
        }
        Self::Unrecovered { path: path.to_path_buf(), step: Box::new(step.clone()) }
    }

    /// Adds what was tried on which path, for `map_err`.
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { action, path: path.to_path_buf(), source }
    }

    /// Whether the reader of our output has gone: the end, but no fault.
    pub(crate) fn is_closed_pipe(&self) -> bool {
        matches!(self, Self::Output { source } if source.kind() == io::ErrorKind::BrokenPipe)
    }
}
