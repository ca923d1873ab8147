//! Benchmark input: the corpus encoded as record batches.

use alluvium_record_format::{
    BatchBuilder, BatchSettings, Codec, Header, Offset, SimpleRecord, Timestamp,
};
use anyhow::Result;

use super::corpus::{Corpus, Event};
use super::units::{float, mib};

/// The uncompressed size limit of a batch: the producer's default `batch.size`.
pub(super) const BATCH_BYTES: usize = 16 << 10;

/// A size limit that yields single-record batches.
pub(super) const ONE_RECORD: usize = 0;

/// Contiguous batches with consecutive offsets from 0, and each batch's end position.
#[derive(Debug, Default)]
pub(super) struct Batches {
    pub(super) bytes: Vec<u8>,
    pub(super) ends: Vec<usize>,
    pub(super) records: usize,
    uncompressed_bytes: usize,
}

impl Batches {
    /// Builds `count` uncompressed batches of at most `batch_bytes`.
    pub(super) fn build(count: usize, batch_bytes: usize) -> Result<Self> {
        Self::compressed(count, batch_bytes, Codec::None)
    }

    /// Like [`Self::build`], with a codec. The records are the same for every codec.
    pub(super) fn compressed(count: usize, batch_bytes: usize, codec: Codec) -> Result<Self> {
        let mut corpus = Corpus::default();
        Self::with(count, codec, |builder| encode(builder, &corpus.batch(batch_bytes)))
    }

    /// Builds `count` batches whose records `fill` appends.
    pub(super) fn with(
        count: usize,
        codec: Codec,
        mut fill: impl FnMut(&mut BatchBuilder) -> Result<()>,
    ) -> Result<Self> {
        let mut built = Self::default();
        let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
        for _ in 0..count {
            builder.reset(BatchSettings::new(Offset::new(built.records.try_into()?)).codec(codec));
            fill(&mut builder)?;
            built.records += usize::try_from(builder.record_count())?;
            built.uncompressed_bytes += builder.size_bytes();
            built.bytes.extend_from_slice(builder.finish()?);
            built.ends.push(built.bytes.len());
        }
        Ok(built)
    }

    /// Returns the total uncompressed size in MiB.
    pub(super) fn mib(&self) -> f64 {
        mib(self.uncompressed_bytes)
    }

    /// Returns the number of batches.
    pub(super) fn count(&self) -> f64 {
        float(self.ends.len())
    }

    /// Iterates over the batches.
    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        starts.zip(&self.ends).map(|(start, &end)| &self.bytes[start..end])
    }

    /// Copies each batch into its own buffer.
    pub(super) fn copies(&self) -> Vec<Vec<u8>> {
        self.iter().map(<[u8]>::to_vec).collect()
    }
}

/// Appends events to a batch.
pub(super) fn encode(builder: &mut BatchBuilder, events: &[Event]) -> Result<()> {
    for Event { timestamp, key, value, headers } in events {
        let headers = headers
            .each_ref()
            .map(|(key, value)| Header::new(key.as_bytes(), Some(value.as_bytes())));
        let record = SimpleRecord::new().timestamp(Timestamp::new(*timestamp)).headers(&headers);
        builder.append(&record.key(key.as_bytes()).value(value.as_bytes()))?;
    }
    Ok(())
}

/// Returns the codec that a benchmark's name ends with, or no compression.
pub(super) fn codec_of(name: &str) -> Codec {
    (0..).map_while(Codec::from_id).find(|it| name.ends_with(it.name())).unwrap_or(Codec::None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_json_of_varying_size() {
        let events = Corpus::default().batch(1 << 20);
        for event in &events {
            assert!((50..=2_000).contains(&event.value.len()), "{event:?}");
            serde_json::from_str::<serde_json::Value>(&event.value).unwrap();
        }
        assert!(events.iter().any(|event| event.value.len() < 100));
        assert!(events.iter().any(|event| event.value.len() > 1_500));
    }

    #[test]
    fn every_codec_encodes_the_same_work() {
        let plain = Batches::build(16, BATCH_BYTES).unwrap();
        assert!(plain.iter().all(|batch| batch.len() <= BATCH_BYTES));
        for name in ["x-gzip", "x-snappy", "x-lz4", "x-zstd"] {
            let batches = Batches::compressed(16, BATCH_BYTES, codec_of(name)).unwrap();
            assert_eq!(batches.uncompressed_bytes, plain.bytes.len(), "{name}");
            assert!(batches.bytes.len() < plain.bytes.len(), "{name}");
        }
    }
}
