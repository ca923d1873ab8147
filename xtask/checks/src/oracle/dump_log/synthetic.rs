//! Builds internal logs with the records that a short workload does not produce: every type and
//! version, every state, tombstones, and unknown types and versions.

use std::fs;
use std::path::Path;

use alluvium_metadata::{Message, Struct, schemas};
use alluvium_record_format::{BatchBuilder, BatchSettings, Offset, SimpleRecord, Timestamp};
use anyhow::{Result, bail};
use xtask::workspace;
use xtask_rig::kafka;

/// Keys and values.
type Records = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// Writes `PARTITION/0.log` into `dir` for each internal log.
pub(super) fn make(dir: &Path) -> Result<()> {
    let frames: [&[u8]; 7] = [&[], &[0], &[2], &[1], &[1, 2], &[1, 99, 0], &[1, 2, 0]];
    let bad_frames: Records = frames.map(|value| (Vec::new(), Some(value.to_vec()))).into();
    let bad_keys = vec![(vec![0], None), (vec![0, 99], None)];
    let logs = [
        ("__consumer_offsets-0", vec![vectors("group")?, vectors("streams_group")?, bad_keys]),
        ("__transaction_state-0", vec![vectors("transaction")?, transaction_states()?]),
        ("__share_group_state-0", vec![vectors("share")?]),
        ("__cluster_metadata-0", vec![vectors("kraft")?, bad_frames.clone()]),
        ("__remote_log_metadata-0", vec![remote_states()?, bad_frames]),
    ];
    for (partition, records) in logs {
        let mut batch = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
        for (key, value) in records.iter().flatten() {
            let mut record = SimpleRecord::new().timestamp(Timestamp::new(1)).key(key);
            if let Some(value) = value {
                record = record.value(value);
            }
            batch.append(&record)?;
        }
        fs::create_dir_all(dir.join(partition))?;
        fs::write(dir.join(partition).join("0.log"), batch.finish()?)?;
    }
    Ok(())
}

/// Reads the test vectors that Kafka's classes encoded. Each value gets the preceding key.
fn vectors(table: &str) -> Result<Records> {
    let path = format!("metadata/tests/golden/{}/{table}.txt", kafka::VERSION);
    let (mut records, mut key) = (Records::new(), Vec::new());
    for line in fs::read_to_string(workspace::root().join(path))?.lines() {
        let [name, _, hex, ..] = line.split(' ').collect::<Vec<_>>()[..] else {
            bail!("invalid test vector `{line}`");
        };
        let bytes = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16));
        let bytes = bytes.collect::<Result<Vec<_>, _>>()?;
        if name.ends_with("Key") {
            key = bytes;
            records.extend([None, Some(vec![0, 99]), Some(vec![0])].map(|it| (key.clone(), it)));
        } else {
            records.push((key.clone(), Some([&bytes[..], b"trailing"].concat())));
            records.push((key.clone(), Some(bytes)));
        }
    }
    Ok(records)
}

fn transaction_states() -> Result<Records> {
    let key = Message::new(&schemas::TRANSACTION_LOG_KEY).encode()?;
    let value =
        |id: i8| Message::new(&schemas::TRANSACTION_LOG_VALUE).with("TransactionStatus", id);
    (0..10).map(|id| Ok((key.clone(), Some(value(id).encode()?)))).collect()
}

fn remote_states() -> Result<Records> {
    let epochs = [7, 2, 7].into_iter().zip(1..4);
    let epochs: Vec<_> =
        epochs.map(|(it, at)| Struct::new().with("LeaderEpoch", it).with("Offset", at)).collect();
    let segment = |schema| {
        let message = Message::new(schema).with("SegmentLeaderEpochs", epochs.clone());
        message.with("EndOffset", 9).with("MaxTimestampMs", 8).with("TxnIndexEmpty", true)
    };
    let mut messages = Vec::new();
    for state in 0..4 {
        let custom = (state % 2 == 1).then_some(&b"bucket"[..]);
        let kinds = [
            segment(&schemas::REMOTE_LOG_SEGMENT_METADATA_RECORD),
            segment(&schemas::REMOTE_LOG_SEGMENT_METADATA_SNAPSHOT_RECORD),
            Message::new(&schemas::REMOTE_LOG_SEGMENT_METADATA_UPDATE_RECORD),
        ];
        let kinds = kinds.map(|it| it.with("RemoteLogSegmentState", state));
        messages.extend(kinds.map(|it| it.with("CustomMetadata", custom)));
        let deletion = Message::new(&schemas::REMOTE_PARTITION_DELETE_METADATA_RECORD);
        messages.push(deletion.with("RemotePartitionDeleteState", state % 3));
    }
    let encode = |it: Message| it.with("BrokerId", 3).with("EventTimestampMs", 5).encode();
    messages.into_iter().map(|it| Ok((Vec::new(), Some(encode(it)?)))).collect()
}
