//! The file in which the standalone broker lists its log directories.

use std::path::{Path, PathBuf};

use alluvium_record_format::Uuid;
use alluvium_recovery::{FileError, MetaProperties, Properties, replace_file};
use alluvium_segment::{Io, files};

use super::evidence::formatted_by;
use super::probe::Probe;
use super::{LogDir, NodeKind};

const KEY: &str = "directory.ids";

/// Writes `.alluvium-log-dirs`, which has the directory IDs of a standalone broker.
///
/// The broker writes it after [`BrokerTopics`](crate::BrokerTopics), so it reveals both an
/// unmounted disk and the loss of every copy of the topic configs.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct BrokerLogDirs;

impl BrokerLogDirs {
    /// Durably lists `log_dirs` in each of them that has a copy of the topic configs.
    ///
    /// # Errors
    ///
    /// Returns the first failure, after trying every directory.
    pub fn write(io: &Io, log_dirs: &[PathBuf]) -> Result<(), FileError> {
        let has_topics =
            |dir: &Path| dir.join(files::BROKER_TOPICS).metadata().is_ok_and(|it| it.len() > 0);
        Self::write_where(io, log_dirs, has_topics)
    }

    /// Ties the directories that the broker formatted to the Kafka node that they extend, so that
    /// neither part passes for a whole node. Leaves a node without such directories as it is.
    ///
    /// # Errors
    ///
    /// Returns the first failure.
    pub fn join_kafka(io: &Io, log_dirs: &[PathBuf]) -> Result<(), FileError> {
        let (probe, mut is_extended) = (Probe::default(), false);
        for dir in log_dirs {
            is_extended |= probe.exists(&dir.join(files::BROKER_LOG_DIRS));
            if formatted_by(&probe, dir) == Some(NodeKind::Standalone)
                && let Some(meta) = MetaProperties::read(io, dir)?
            {
                // Like Kafka's date comment, this line says that the configs are in a metadata log.
                let text = format!("#Extends a Kafka node\n{}", meta.to_text());
                replace_file(io, &dir.join(MetaProperties::FILE_NAME), text.as_bytes())?;
                is_extended = true;
            }
        }
        Self::write_where(io, log_dirs, |_| is_extended)
    }

    fn write_where(
        io: &Io,
        log_dirs: &[PathBuf],
        is_wanted: impl Fn(&Path) -> bool,
    ) -> Result<(), FileError> {
        let ids: Vec<_> =
            log_dirs.iter().filter_map(|dir| LogDir::new(dir).directory_id()).collect();
        let text = ids.iter().map(Uuid::to_string).collect::<Vec<_>>().join(",");
        let mut result = Ok(());
        for dir in log_dirs.iter().filter(|dir| is_wanted(dir)) {
            if Self::read(io, dir).ok().flatten().as_ref() != Some(&ids) {
                let path = dir.join(files::BROKER_LOG_DIRS);
                result = result.and(replace_file(io, &path, format!("{KEY}={text}\n").as_bytes()));
            }
        }
        result
    }

    /// Reads the file in a log directory, or returns `None` if it has none.
    pub(super) fn read(io: &Io, log_dir: &Path) -> Result<Option<Vec<Uuid>>, FileError> {
        let file = Properties::read_optional(io, &log_dir.join(files::BROKER_LOG_DIRS))?;
        Ok(file.map(|file| {
            let ids = file.value(KEY).unwrap_or_default().split(',');
            ids.filter_map(|id| Uuid::parse(id.trim())).collect()
        }))
    }
}
