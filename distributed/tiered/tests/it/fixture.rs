//! A tiered log in which each record's timestamp is ten times its offset.

use std::path::PathBuf;
use std::sync::Arc;

use alluvium_log_manager::tasks::ManualClock;
use alluvium_log_manager::{
    Copies, Isolation, LeaderRequest, Log, LogConfig, ReadError, ReadOptions,
};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, EndTxnMarker, Offset, ProducerEpoch, ProducerId, Sequence,
    SimpleRecord, Timestamp, TxnOutcome,
};
use alluvium_recovery::ProducerStateConfig;
use alluvium_tiered::{Bucket, LocalCatalog, ObjectKind, RemoteSegment, TieredLog};
use tempfile::TempDir;

use crate::faulty_store::FaultyStore;

pub(crate) struct Fixture {
    pub(crate) log: Log,
    pub(crate) tiered: TieredLog,
    pub(crate) catalog: Arc<LocalCatalog>,
    pub(crate) bucket: Bucket,
    pub(crate) store: FaultyStore,
    pub(crate) remote: Arc<TempDir>,
    pub(crate) local: TempDir,
    pub(crate) clock: Arc<ManualClock>,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        Self::open(tempfile::tempdir().unwrap(), Arc::new(tempfile::tempdir().unwrap()))
    }

    /// Creates a log whose `segments` of ten records are all remote.
    pub(crate) fn remote(segments: usize) -> Self {
        let fixture = Self::new();
        fixture.seal(segments);
        fixture.run();
        assert_eq!(fixture.log.size_bytes(), 0);
        fixture
    }

    pub(crate) fn open(local: TempDir, remote: Arc<TempDir>) -> Self {
        let config = [
            ("remote.storage.enable", "true"),
            ("local.retention.bytes", "0"),
            ("retention.ms", "-1"),
        ];
        let options = Log::options()
            .copies(Copies::Replicated)
            .config(LogConfig::from_properties(config).unwrap());
        let clock = Arc::new(ManualClock::new(Timestamp::new(1000)));
        let options =
            options.producers(ProducerStateConfig::default().transaction_verification(false));
        let log = options.clock(clock.clone()).open(local.path().join("my-topic-0")).unwrap();
        let store = FaultyStore::new(remote.path(), false);
        let name = remote.path().to_str().unwrap();
        let bucket = Bucket::options().with_store(name, Arc::new(store.clone())).unwrap();
        let path = local.path().join("catalog");
        let (tiered, catalog) =
            TieredLog::standalone(log.clone(), bucket.clone(), path, None, 1).unwrap();
        Self { log, tiered, catalog, bucket, store, remote, local, clock }
    }

    /// Reopens after an unclean shutdown, with empty caches.
    pub(crate) fn reopen(self) -> Self {
        drop((self.log, self.tiered));
        Self::open(self.local, self.remote)
    }

    pub(crate) fn set(&self, key: &str, value: impl std::fmt::Display) {
        let config = self.log.config().to_builder().properties([(key, &*format!("{value}"))]);
        self.log.alter_config(config.unwrap().build().unwrap()).unwrap();
    }

    pub(crate) fn run(&self) {
        self.tiered.run_leader(&|| true).unwrap();
    }

    pub(crate) fn seal(&self, segments: usize) {
        for _ in 0..segments {
            self.append(5, 1500);
            self.log.roll().unwrap();
        }
    }

    /// Appends batches of two records.
    pub(crate) fn append(&self, batches: usize, value_bytes: usize) {
        for _ in 0..batches {
            self.write(BatchSettings::new(Offset::new(0)), value_bytes);
        }
    }

    pub(crate) fn begin(&self, producer: i64) {
        let (id, sequence) = (ProducerId::new(producer), Some(Sequence::new(0)));
        let settings =
            BatchSettings::new(Offset::new(0)).producer(id, ProducerEpoch::new(0), sequence);
        self.write(settings.transactional(true), 10);
    }

    pub(crate) fn end(&self, producer: i64, outcome: TxnOutcome) {
        let settings = BatchSettings::end_txn(
            Offset::new(0),
            ProducerId::new(producer),
            ProducerEpoch::new(0),
        );
        let mut batch = BatchBuilder::new(settings);
        batch
            .append_control(Some(Timestamp::new(0)), &EndTxnMarker::new(outcome, 0).into())
            .unwrap();
        self.commit(batch.finish().unwrap(), |request| request.coordinator(1));
    }

    fn write(&self, settings: BatchSettings, value_bytes: usize) {
        let (mut batch, value) = (BatchBuilder::new(settings), vec![b'v'; value_bytes]);
        for offset in (self.log.log_end_offset().get()..).take(2) {
            batch
                .append(&SimpleRecord::new().value(&value).timestamp(Timestamp::new(offset * 10)))
                .unwrap();
        }
        self.commit(batch.finish().unwrap(), |request| request);
    }

    pub(crate) fn commit(&self, batch: &[u8], adjust: fn(LeaderRequest) -> LeaderRequest) {
        let request = adjust(LeaderRequest::new(self.log.latest_epoch().unwrap_or_default()));
        self.log.append_as_leader(&mut batch.to_vec(), request).unwrap();
        self.log.advance_high_watermark().unwrap();
    }

    pub(crate) fn read(&self, options: ReadOptions) -> Result<Vec<i64>, ReadError> {
        let mut offsets = Vec::new();
        for record in self.tiered.reader(options) {
            let record = record?;
            assert_eq!(record.timestamp.unwrap().get(), record.offset.get() * 10);
            offsets.push(record.offset.get());
        }
        Ok(offsets)
    }

    #[track_caller]
    pub(crate) fn assert_committed(&self, offsets: impl IntoIterator<Item = i64>) {
        let read = self.read(ReadOptions::new().isolation(Isolation::TxnCommitted));
        assert_eq!(read.unwrap(), Vec::from_iter(offsets));
    }

    pub(crate) fn read_error(&self) -> String {
        self.read(ReadOptions::new().isolation(Isolation::LogEnd)).unwrap_err().to_string()
    }

    pub(crate) fn segment(&self, index: usize) -> Arc<RemoteSegment> {
        Arc::clone(&self.tiered.lineage().unwrap().spans()[index].segment)
    }

    pub(crate) fn path(&self, index: usize, kind: ObjectKind) -> PathBuf {
        self.remote.path().join(self.segment(index).key.object(kind))
    }

    pub(crate) fn object_count(&self) -> usize {
        count_objects(&self.bucket)
    }
}

pub(crate) fn count_objects(bucket: &Bucket) -> usize {
    let mut count = 0;
    bucket
        .list("", |_, _| {
            count += 1;
            Ok(())
        })
        .unwrap();
    count
}
