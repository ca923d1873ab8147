//! Compaction of the same log, with a 128 MiB offset map on each side.

use std::hint::black_box;
use std::io::Write;
use std::path::Path;

use alluvium_cleaner::{Cleaner, CleanerConfig};
use alluvium_record_format::{Codec, Compressor, crc32c};
use anyhow::{Result, ensure};

use super::Harness;
use crate::batches::codec_of;
use crate::compact::{clean, fill, link, log_bytes};
use crate::contest::{Contest, Turn};
use crate::crc_pass::CHUNK_BYTES;
use crate::limit::read_payloads;
use crate::outcome::Outcome;
use crate::units::{float, mib, seconds};

pub(super) fn run(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    let (codec, path) = (codec_of(name), harness.dir.path().to_path_buf());
    let target = match codec {
        Codec::None => 7.0,
        Codec::Zstd => 3.0,
        _ => 0.0,
    };
    let bytes = fill(&harness.dir, "source-0", harness.bench.size(log_bytes(codec)), codec)?;
    let config = CleanerConfig::new().codec_thread(name.contains("2-threads"));
    let (mut cleaner, mut retained) = (Cleaner::new(config), 0);
    let contest = Contest::rate(&harness.bench, name, mib(bytes), "MiB/s").target(target);
    let outcome = contest.rounds(1, 3).with_limit().run(|turn| match turn {
        Turn::Ours => {
            link(&path, "source-0", "ours-0")?;
            seconds(|| {
                retained = clean(&harness.dir, "ours-0", &mut cleaner)?.counts.records_written;
                Ok(())
            })
        }
        Turn::Baseline => {
            link(&path, "source-0", "kafka-0")?;
            harness.kafka("clean", 0)
        }
        Turn::Limit => limit(&path, codec),
    })?;
    let kafka = harness.kafka("count", 1)?;
    ensure!((float(retained) - kafka).abs() < 0.5, "retained {retained} records, Kafka {kafka}");
    Ok(outcome)
}

/// Times one thread that reads the log twice, then compresses, writes and syncs what was retained.
fn limit(dir: &Path, codec: Codec) -> Result<f64> {
    let mut retained = Vec::new();
    read_payloads(&dir.join("kafka-0"), codec, |payload| retained.push(payload.to_vec()))?;
    let (mut file, mut out) = (tempfile::tempfile_in(dir)?, Vec::new());
    let mut compressor = Compressor::new(codec, None)?;
    seconds(|| {
        for _ in 0..2 {
            read_payloads(&dir.join("source-0"), codec, |_| ())?;
        }
        for payload in &retained {
            compressor.write(payload, &mut out)?;
            compressor.finish(&mut out)?;
            if out.len() >= CHUNK_BYTES {
                black_box(crc32c(&out));
                file.write_all(&out)?;
                out.clear();
            }
        }
        file.write_all(&out)?;
        Ok(file.sync_data()?)
    })
}
