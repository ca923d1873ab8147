//! Temporary local copies of the segments in a bucket.

use std::io::Write;
use std::path::{Path, PathBuf};

use alluvium_recovery::PartitionMetadata;
use alluvium_segment::ownership;
use alluvium_tiered::ObjectKind;
use alluvium_tiered::archive::{ArchiveError, ArchivedLog, Extent, ScratchDir};

use crate::console::Console;
use crate::error::CliError;

/// A temporary partition directory, through which the file readers see one remote segment.
pub(crate) struct Spool {
    pub(crate) dir: PathBuf,
    /// The path for the `.log` file.
    pub(crate) file: PathBuf,
    _root: ScratchDir,
}

impl Spool {
    /// Creates the directory, and makes `console` print URLs instead of its paths.
    pub(crate) fn new(
        log: &ArchivedLog,
        extent: Option<&Extent>,
        console: &mut Console,
    ) -> Result<Self, CliError> {
        let root = ScratchDir::new()?;
        let dir = root.path().join(log.name());
        ownership::create_dir(&dir).map_err(CliError::io("create", &dir))?;
        if let Some(id) = log.topic_id() {
            write(
                &dir.join(PartitionMetadata::FILE_NAME),
                PartitionMetadata::new(id).to_text().as_bytes(),
            )?;
        }
        let key = extent.map(|it| &it.segment.key);
        let file = dir.join(format!("{:020}.log", key.map_or(0, |it| it.start_offset.get())));
        let object =
            key.map(|key| (file.clone(), log.bucket_of(key).object_url(key, ObjectKind::Log)));
        console.set_aliases(object.into_iter().chain([(dir.clone(), log.url())]).collect());
        Ok(Self { dir, file, _root: root })
    }

    /// Downloads an extent's batches.
    pub(crate) fn download(
        log: &ArchivedLog,
        extent: &Extent,
        console: &mut Console,
        progress: &mut dyn FnMut(u64),
    ) -> Result<Self, CliError> {
        let spool = Self::new(log, Some(extent), console)?;
        log.download(std::slice::from_ref(extent), &spool.file, progress)?;
        Ok(spool)
    }

    /// Downloads the indexes, which describe the extent's whole segment.
    pub(crate) fn add_indexes(&self, log: &ArchivedLog, extent: &Extent) -> Result<(), CliError> {
        let indexes = log
            .bucket_of(&extent.segment.key)
            .indexes(&extent.segment)
            .map_err(ArchiveError::from)?;
        let files = [("index", indexes.offset), ("timeindex", indexes.time)];
        let mut files = files.into_iter().chain(indexes.transaction.map(|it| ("txnindex", it)));
        files.try_for_each(|(extension, bytes)| write(&self.file.with_extension(extension), &bytes))
    }
}

pub(crate) fn write(path: &Path, bytes: &[u8]) -> Result<(), CliError> {
    let written = ownership::open_or_create(path).and_then(|mut file| {
        file.set_len(0)?;
        file.write_all(bytes)
    });
    written.map_err(CliError::io("write", path))
}
