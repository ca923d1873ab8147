//! The error type of the commands.

use std::io;
use std::path::{Path, PathBuf};

use alluvium_cleaner::CleanError;
use alluvium_log_manager::config::ConfigError;
use alluvium_log_manager::node::NodeError;
use alluvium_log_manager::repair::install::InstallError;
use alluvium_log_manager::repair::{ImportError, RepairError};
use alluvium_log_manager::{LogError, ReadError};
use alluvium_recovery::{FileError, LoadError, Step};
use alluvium_segment::{LockError, SegmentError};
use alluvium_tiered::archive::ArchiveError;

/// A failure with exit code 2. Commands report corruption separately and continue.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum CliError {
    /// A system call failed.
    #[error("cannot {action} {}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    /// A checkpoint, snapshot or metadata file is corrupt or unreadable.
    #[error(transparent)]
    File(#[from] FileError),
    /// A store's consumers could not be read.
    #[error(transparent)]
    Store(#[from] alluvium_store::Error),
    /// A partition could not be compacted.
    #[error(transparent)]
    Clean { source: CleanError },
    /// A segment swap was interrupted and needs recovery.
    #[error("{} is from an interrupted compaction; run alluvium recover first", path.display())]
    InterruptedSwap { path: PathBuf },
    /// Opening the log would remove records as a side effect.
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
        "{}: the topic's config is unknown: {reason}. On a Kafka disk, locate the metadata log \
         with --metadata-log-dir DIR or --config server.properties; or pass {overrides}",
        path.display()
    )]
    UnknownConfig { path: PathBuf, reason: String, overrides: String },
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
    /// A partition could not be followed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// An imported partition could not be completed.
    #[error(transparent)]
    Import(#[from] ImportError),
    /// A new partition does not fit the log directory.
    #[error(transparent)]
    Install(#[from] InstallError),
    /// A line of an export could not be imported.
    #[error("nothing was imported: {}: line {line}", path.display())]
    Line { path: PathBuf, line: u64, source: Box<dyn std::error::Error + Send + Sync> },
    /// A backup, a restore or a read from a bucket failed.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The executable was built without a cloud back end.
    #[error(
        "this build does not support {scheme} URLs; reinstall it from a checkout with \
         `cargo install --path cli --features {feature}`"
    )]
    MissingFeature { scheme: &'static str, feature: &'static str },
    /// A log failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The truncation offset is negative.
    #[error("--to must not be negative")]
    NegativeOffset,
    /// No source states a retention limit.
    #[error(
        "{}: no retention limit is configured, and Kafka's default is never assumed; pass \
         --config server.properties, --set retention.ms=MS or --set retention.bytes=BYTES",
        path.display()
    )]
    NoRetention { path: PathBuf },
    /// The unreadable part of the metadata log may hold topic configs.
    #[error(
        "{}: the metadata log is corrupt or unreadable, so topic configs are unreliable; repair \
         it, pass another node's copy with --metadata-log-dir, or --set each of: {keys}",
        path.display()
    )]
    CorruptMetadata { path: PathBuf, keys: String },
    /// The topic's cleanup policy does not include compaction.
    #[error(
        "{}: its topic is not compacted, and records without a key would be lost; pass --set \
         cleanup.policy=compact to compact it anyway",
        path.display()
    )]
    NotCompacted { path: PathBuf },
    /// The subcommand does not exist.
    #[error("unknown command `{name}`")]
    NoSuchCommand { name: String },
    /// A group or topic named on the command line does not exist here.
    #[error("{kind} `{name}` was not found in these directories")]
    NotOnDisk { kind: &'static str, name: String },
    /// The selected decoder is unavailable or does not fit a record.
    #[error("cannot decode {}: {reason}", path.display())]
    Decoder { path: PathBuf, reason: String },
    /// The command requires a partition directory.
    #[error("{} is not a partition directory", path.display())]
    NotAPartition { path: PathBuf },
    /// The option belongs to another output format.
    #[error("`{option}` {requirement}")]
    Misplaced { option: &'static str, requirement: &'static str },
    /// Standard output is closed or full.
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

    /// Returns a `map_err` adapter that adds the action and path.
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { action, path: path.to_path_buf(), source }
    }

    /// Returns whether a listed file no longer exists.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Repair(error) if error.is_not_found())
    }

    /// Returns whether the reader closed standard output, which is not a failure.
    pub(crate) fn is_closed_pipe(&self) -> bool {
        matches!(self, Self::Output { source } if source.kind() == io::ErrorKind::BrokenPipe)
    }
}
