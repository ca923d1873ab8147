//! Resolves the paths given to `dump`, `lookup` and `verify`.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use alluvium_log_manager::node::PartitionPath;
pub(crate) use alluvium_log_manager::repair::kafka_extension as extension;
use alluvium_segment::ownership;
use alluvium_tiered::archive::ScratchDir;
use encoding_rs_rw::DecodingReader;

use crate::data_dir::partition_paths;
use crate::error::CliError;

/// The largest segment that Kafka opens.
const MAX_SEGMENT_BYTES: u64 = 0x7fff_ffff;

/// Paths in which each stream is replaced by a temporary segment file.
pub(crate) struct Inputs {
    pub(crate) paths: Vec<PathBuf>,
    /// The directories of those files, which are deleted on drop.
    spooled: Vec<ScratchDir>,
}

impl Inputs {
    pub(crate) fn new(paths: &[PathBuf]) -> Result<Self, CliError> {
        let mut inputs = Self { paths: Vec::new(), spooled: Vec::new() };
        for path in paths {
            let is_stream = path == "-" || path == "/dev/stdin" || path.starts_with("/dev/fd");
            let path = if is_stream {
                inputs.spool(path).map_err(CliError::io("make a temporary copy of", path))?
            } else {
                path.clone()
            };
            inputs.paths.push(path);
        }
        Ok(inputs)
    }

    /// Copies a stream to a file named after its first offset, because readers need to seek.
    fn spool(&mut self, path: &Path) -> io::Result<PathBuf> {
        let (mut stream, mut head) = (open_stream(path)?.take(MAX_SEGMENT_BYTES + 1), Vec::new());
        stream.by_ref().take(17).read_to_end(&mut head)?;
        // Only magic 2 starts with the first offset.
        let first = head.first_chunk().filter(|_| head.get(16) == Some(&2));
        let base = first.map_or(0, |bytes| i64::from_be_bytes(*bytes).max(0));
        let dir = ScratchDir::new().map_err(io::Error::other)?;
        let copy = dir.path().join(format!("{base:020}.log"));
        if io::copy(&mut head.chain(stream), &mut ownership::create_new(&copy)?)?
            > MAX_SEGMENT_BYTES
        {
            return Err(io::Error::other("the input exceeds the maximum segment size of 2 GiB"));
        }
        self.spooled.push(dir);
        Ok(copy)
    }
}

/// Opens a file or pipe, or standard input for `-`.
pub(crate) fn open_stream(path: &Path) -> io::Result<Box<dyn Read>> {
    Ok(if path == "-" { Box::new(io::stdin()) } else { Box::new(File::open(path)?) })
}

/// Returns the segment or partition at `path`, or the partitions of a log directory. If `topics`
/// is not empty, partitions of other topics are left out.
pub(crate) fn logs(path: &Path, topics: &[String]) -> Result<Vec<PathBuf>, CliError> {
    if path.is_file() {
        if extension(path) == Some("log") {
            return Ok(vec![path.to_path_buf()]);
        }
        let reason = "not a segment or a partition directory; to read it as a segment, pipe it in \
                      and pass `-`";
        return Err(CliError::Unsupported { path: path.to_path_buf(), reason: reason.to_owned() });
    }
    let mut found = Vec::new();
    for path in partition_paths(path)? {
        let location = PartitionPath::resolve(&path)?;
        let name = location.name().map(|name| (name.topic.to_string(), name.partition));
        if topics.is_empty() || name.as_ref().is_some_and(|(topic, _)| topics.contains(topic)) {
            found.push((name, path));
        }
    }
    found.sort();
    Ok(found.into_iter().map(|(_, path)| path).collect())
}

/// Like [`open_stream`], but decompresses gzip, and decodes UTF-8 or UTF-16 with a byte order mark.
///
/// The reader returns UTF-8. At invalid text, it fails with [`encoding_rs_rw::MalformedError`].
pub(crate) fn open_text(path: &Path) -> io::Result<impl BufRead + use<>> {
    let mut stream = BufReader::new(open_stream(path)?);
    let bytes: Box<dyn BufRead> = if stream.fill_buf()?.first() == Some(&0x1f) {
        Box::new(BufReader::new(flate2::bufread::MultiGzDecoder::new(stream)))
    } else {
        Box::new(stream)
    };
    Ok(BufReader::new(DecodingReader::new(bytes, encoding_rs::UTF_8.new_decoder())))
}
