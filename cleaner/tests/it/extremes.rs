//! Valid offsets and timestamps at the limits of `i64`.

use alluvium_cleaner::CompactionLags;
use alluvium_record_format::{BatchSettings, Offset, Timestamp};

use crate::broker::compacted;
use crate::support::{Fixture, NOW, batch, batch_of, offsets, options, options_at};

#[test]
fn a_log_that_ends_at_the_maximum_offset_is_compacted() {
    let base = i64::MAX - 2;
    let fixture = Fixture::new();
    fixture.sealed(base, &[batch(base, &[("a", Some("1")), ("a", Some("2"))])]);
    let report = fixture.clean(&options(base, i64::MAX).high_watermark(Offset::MAX)).unwrap();
    assert_eq!(report.next_dirty_offset, Offset::MAX);
    assert_eq!(offsets(&fixture.records()), [base + 1]);
}

#[test]
fn the_delete_horizon_saturates() {
    let fixture = Fixture::with_sealed(&[batch(0, &[("a", None)])], 1);
    for now in [NOW, i64::MAX - 1] {
        fixture.clean(&options_at(0, 1, now).delete_retention_ms(i64::MAX)).unwrap();
        assert_eq!(offsets(&fixture.records()), [0]);
    }
}

#[test]
fn extreme_batch_timestamps_are_not_overdue() {
    let config = compacted().max_compaction_lag_ms(1 << 62).build().unwrap();
    for timestamp in [Timestamp::new(i64::MIN), Timestamp::MAX] {
        let fixture = Fixture::new();
        let settings = BatchSettings::new(Offset::new(0)).log_append_time(timestamp);
        let batches = [batch_of(settings, &[("a", Some("1"))])];
        let segments = [fixture.sealed(0, &batches), fixture.sealed(1, &[])];
        let lags = CompactionLags::of(&segments, Offset::new(0), &config, Timestamp::new(NOW));
        assert_eq!(lags.unwrap().overdue_ms, 0);
    }
}
