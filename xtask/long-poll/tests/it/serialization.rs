//! The `serde` and `bytes` features, as the top crate enables them.

use std::fmt::Debug;

use alluvium_cleaner::{CleanReport, CleanerConfig};
use alluvium_log_manager::{BrokerConfig, LogManager};
use alluvium_record_format::{BatchBuilder, BatchHeader, BatchSettings, Offset, OwnedBatch};
use alluvium_zerocopy_net::segment::{OffsetEntry, SegmentConfig};
use serde_json::{Value, from_value, json};

fn round_trip<T: serde::Serialize + serde::de::DeserializeOwned + PartialEq + Debug>(
    value: &T,
) -> Value {
    assert_eq!(&from_value::<T>(json!(value)).unwrap(), value);
    json!(value)
}

#[test]
fn entries_configs_and_reports_round_trip() {
    let entry = OffsetEntry::new(Offset::new(7), 4096.into());
    assert_eq!(round_trip(&entry), json!({"offset": 7, "position": 4096}));
    round_trip(&(CleanerConfig::new(), CleanReport::default()));
    let config = from_value(json!({"index_interval_bytes": 1})).ok();
    assert_eq!(config, Some(SegmentConfig::new().index_interval_bytes(1)));
    assert!(from_value::<SegmentConfig>(json!({"interval": 1})).is_err());
}

#[test]
fn a_header_and_an_owned_batch_are_validated() {
    let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(7)).allow_empty(true));
    let batch = OwnedBatch::split_from(&mut builder.finish().unwrap().to_vec().into()).unwrap();
    assert_eq!(batch.clone().bytes().as_ptr(), batch.bytes().as_ptr());
    let mut header = round_trip(batch.header());
    header["magic"] = json!(1);
    assert!(from_value::<BatchHeader>(header).is_err());
    let mut corrupt = batch.bytes().to_vec();
    corrupt[30] ^= 1;
    assert!(OwnedBatch::split_from(&mut corrupt.into()).is_err());
}

#[test]
fn a_start_report_shows_the_repairs() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("t-0")).unwrap();
    std::fs::write(dir.path().join("t-0/00000000000000000000.log"), "torn").unwrap();
    let config: BrokerConfig = from_value(json!({"log.dirs": dir.path()})).unwrap();
    let (manager, report) = LogManager::options(config).start().unwrap();
    assert_eq!(json!(report)["dirs"][0]["loaded"][0][1]["recovered"][0]["file_bytes"], 4);
    assert_eq!(json!(manager.stop(None).unwrap())["dirs"][0]["is_clean"], true);
}
