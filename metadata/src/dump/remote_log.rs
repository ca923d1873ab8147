//! Formats remote log metadata as the `toString` methods of Kafka's classes do.

use std::collections::BTreeMap;

use alluvium_record_format::Uuid;

use crate::{FieldError, Message, MetadataError, Struct};

const SEGMENT_STATES: &[&str] = &[
    "COPY_SEGMENT_STARTED",
    "COPY_SEGMENT_FINISHED",
    "DELETE_SEGMENT_STARTED",
    "DELETE_SEGMENT_FINISHED",
];

const PARTITION_STATES: &[&str] =
    &["DELETE_PARTITION_MARKED", "DELETE_PARTITION_STARTED", "DELETE_PARTITION_FINISHED"];

pub(super) fn text(record: &Message) -> Result<String, MetadataError> {
    let class = record.schema().name().trim_end_matches("Record");
    let properties = match class {
        "RemoteLogSegmentMetadata" => {
            "remoteLogSegmentId startOffset endOffset brokerId maxTimestampMs eventTimestampMs \
             segmentLeaderEpochs segmentSizeInBytes customMetadata state txnIdxEmpty"
        }
        "RemoteLogSegmentMetadataSnapshot" => {
            "segmentId startOffset endOffset maxTimestampMs segmentLeaderEpochs \
             segmentSizeInBytes customMetadata state txnIdxEmpty"
        }
        "RemotePartitionDeleteMetadata" => "topicPartition state eventTimestampMs brokerId",
        _ => "remoteLogSegmentId customMetadata state eventTimestampMs brokerId",
    };
    let mut pairs = Vec::new();
    for name in properties.split(' ') {
        pairs.push(format!("{name}={}", property(record.body(), name)?));
    }
    Ok(format!("{class}{{{}}}", pairs.join(", ")))
}

fn property(record: &Struct, name: &'static str) -> Result<String, MetadataError> {
    Ok(match name {
        "remoteLogSegmentId" => {
            let segment: &Struct = record.get(name)?;
            let (partition, id) = (partition(segment)?, segment.get::<Uuid>("Id")?);
            format!("RemoteLogSegmentId{{topicIdPartition={partition}, id={id}}}")
        }
        "segmentId" => record.get::<Uuid>(name)?.to_string(),
        "topicPartition" => partition(record)?,
        "segmentLeaderEpochs" => {
            let mut epochs = BTreeMap::new();
            for entry in record.get::<Vec<&Struct>>(name)? {
                let epoch: i32 = entry.get("LeaderEpoch")?;
                epochs.insert(epoch, format!("{epoch}={}", entry.get::<i64>("Offset")?));
            }
            format!("{{{}}}", epochs.into_values().collect::<Vec<_>>().join(", "))
        }
        "customMetadata" => match record.get::<Option<&[u8]>>(name)? {
            Some(bytes) => format!("Optional[CustomMetadata{{{} bytes}}]", bytes.len()),
            None => "Optional.empty".to_owned(),
        },
        "state" => {
            let (field, names) = match record.value("RemoteLogSegmentState") {
                Some(_) => ("RemoteLogSegmentState", SEGMENT_STATES),
                None => ("RemotePartitionDeleteState", PARTITION_STATES),
            };
            let unknown = MetadataError::InvalidField { field, problem: FieldError::OutOfRange };
            names.get(usize::from(record.get::<u16>(field)?)).copied().ok_or(unknown)?.to_owned()
        }
        "txnIdxEmpty" => record.get::<bool>("TxnIndexEmpty")?.to_string(),
        _ => record.get::<i64>(name)?.to_string(),
    })
}

fn partition(parent: &Struct) -> Result<String, MetadataError> {
    let it: &Struct = parent.get("TopicIdPartition")?;
    let (id, topic): (Uuid, &str) = (it.get("Id")?, it.get("Name")?);
    Ok(format!("{id}:{topic}-{}", it.get::<i32>("Partition")?))
}
