//! The file that marks a log directory of a cluster member.

use std::path::Path;

use alluvium_metadata::BrokerImage;
use alluvium_record_format::Offset;
use alluvium_recovery::{FileError, Properties, replace_file};
use alluvium_segment::{Io, files};

use super::probe::Probe;
use super::{MetadataLog, NodeError};

const KEY: &str = "metadata.offset";
const COPY_KEY: &str = "metadata.copy.offset";
/// An offset that no log reaches.
const NEVER: i64 = i64::MAX;

/// Records that Alluvium's broker joined a cluster, and whether its metadata log is current.
///
/// [`Node`](crate::Node) ignores the metadata log on a marked disk, unless the marker
/// [confirms](Self::with_copy) it or Kafka has registered the node again. Kafka ignores the marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterMarker(Offsets);

/// Of a node's markers, the greatest applies: the latest, and then the strictest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Offsets {
    joined: i64,
    copy_end: i64,
}

impl ClusterMarker {
    /// The name of the file in each log directory.
    pub const FILE_NAME: &'static str = files::CLUSTER_MARKER;

    /// Creates a marker from the end offset of the metadata log before the broker registers.
    #[must_use]
    pub const fn new(metadata_end: Offset) -> Self {
        Self(Offsets { joined: metadata_end.get(), copy_end: NEVER })
    }

    /// Confirms that the broker keeps the metadata log current, and has written it up to `end`.
    #[must_use]
    pub const fn with_copy(self, end: Offset) -> Self {
        Self(Offsets { copy_end: end.get(), ..self.0 })
    }

    /// Durably writes the marker.
    ///
    /// # Errors
    ///
    /// Returns the I/O error.
    pub fn write(self, io: &Io, log_dir: &Path) -> Result<(), FileError> {
        replace_file(io, &log_dir.join(Self::FILE_NAME), self.to_text().as_bytes())
    }

    /// Durably removes the confirmation from this marker's file. It truncates the file, so it works
    /// on a full disk.
    ///
    /// # Errors
    ///
    /// Returns the I/O error.
    pub fn revoke_copy(self, io: &Io, log_dir: &Path) -> std::io::Result<()> {
        let path = || log_dir.join(Self::FILE_NAME);
        let file = io.open(&path(), true)?;
        io.set_len(
            &file,
            &path,
            Self(Offsets { copy_end: NEVER, ..self.0 }).to_text().len() as u64,
        )?;
        io.sync(&file, &path)
    }

    fn to_text(self) -> String {
        match self {
            Self(Offsets { joined, copy_end: NEVER }) => format!("{KEY}={joined}\n"),
            Self(Offsets { joined, copy_end }) => {
                format!("{KEY}={joined}\n{COPY_KEY}={copy_end}\n")
            }
        }
    }

    /// Reads the marker. An unreadable marker outdates every metadata log.
    pub(super) fn read(probe: &Probe, log_dir: &Path) -> Option<Self> {
        let path = log_dir.join(Self::FILE_NAME);
        probe.may_exist(&path).then_some(())?;
        let file = Properties::read_optional(&Io::new(), &path).map_err(NodeError::file);
        let file = probe.ok(file).flatten();
        let offset = |key| file.as_ref()?.value(key)?.parse().ok();
        let (joined, copy_end) = (offset(KEY), offset(KEY).and(offset(COPY_KEY)));
        Some(Self(Offsets { joined: joined.unwrap_or(NEVER), copy_end: copy_end.unwrap_or(NEVER) }))
    }

    /// Returns whether `log` is current. One that ends early at a problem reports that itself.
    pub(super) fn accepts(self, log: &MetadataLog, node_id: Option<i32>) -> bool {
        let is_long_enough =
            log.end_offset().get() >= self.0.copy_end || !log.problems().is_empty();
        (self.0.copy_end != NEVER && is_long_enough) || self.is_superseded(log, node_id)
    }

    /// Returns whether Kafka has run the node since the marker was written.
    pub(super) fn is_superseded(self, log: &MetadataLog, node_id: Option<i32>) -> bool {
        self.later_registration(log, node_id).is_some_and(|it| !it.is_alluvium())
    }

    /// Returns the node's registration if it follows the marker. A broker epoch is an offset.
    pub(super) fn later_registration(
        self,
        log: &MetadataLog,
        node_id: Option<i32>,
    ) -> Option<&BrokerImage> {
        log.image().broker(node_id?).filter(|it| it.epoch >= self.0.joined)
    }
}
