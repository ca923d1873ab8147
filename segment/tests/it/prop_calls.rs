//! Arbitrary calls, also wrong ones: each fails and changes nothing, or matches a list of batches.

use std::collections::BTreeMap;

use alluvium_segment::replace::Replacement;
use alluvium_segment::{ActiveSegment, Offset, SegmentConfig, Suffix, Timestamp};
use proptest::prelude::*;

use crate::support::{Fixture, base_at, batch_at, birth, ranges, recover};

struct Model {
    fixture: Fixture,
    config: SegmentConfig,
    active: Option<ActiveSegment>,
    /// The first offset and the timestamp of each batch of two records, by segment.
    segments: BTreeMap<i64, Vec<(i64, i64)>>,
}

impl Model {
    fn call(&mut self, (call, step, time): (u8, i64, i64)) {
        let (dir, mut active) = (&self.fixture.dir, self.active.take().unwrap());
        let (base, offset) = (active.segment().base_offset(), active.next_offset().get() + step);
        let other = *self.segments.keys().cycle().nth(time.try_into().unwrap()).unwrap();
        let is_last = self.segments.keys().all(|it| *it <= base.get());
        let batches = self.segments.get_mut(&base.get()).unwrap();
        match call {
            0..8 => {
                let mut bytes = batch_at(offset, &[time, time], 10);
                match call {
                    0 => bytes[70] ^= 1,
                    1 => bytes.truncate(70),
                    2 => bytes.extend(batch_at(offset + 1, &[time, time], 10)),
                    _ => {}
                }
                let is_accepted = active.append(&bytes).is_ok();
                assert!(is_accepted || !(call > 2 && step >= 0 && is_last));
                batches.extend(is_accepted.then_some((offset, time)));
            }
            8 => {
                active.truncate_to(offset.into(), Timestamp::new(0)).unwrap();
                batches.retain(|it| it.0 + 1 < offset);
            }
            9 => active.prepare_seal().unwrap(),
            10 => {
                if let Ok(next) = ActiveSegment::create(dir, offset.into(), self.config, birth()) {
                    self.segments.entry(offset).or_default();
                    std::mem::replace(&mut active, next).seal().unwrap();
                }
            }
            11 => assert!(active.segment().recover().is_err()),
            12 => self.try_to_overwrite(&active),
            _ => {
                active.flush().unwrap();
                drop(active);
                let segment = self.fixture.open_with(other, self.config);
                if call == 14 {
                    assert_eq!(recover(&segment).0, 0);
                }
                active = ActiveSegment::reopen(segment, self.config, birth()).unwrap();
            }
        }
        self.active = Some(active);
    }

    fn try_to_overwrite(&self, active: &ActiveSegment) {
        let (dir, live) = (&self.fixture.dir, active.segment());
        let new = ActiveSegment::create_suffixed(
            dir,
            live.base_offset(),
            Suffix::Cleaned,
            self.config,
            birth(),
        );
        let new = new.unwrap().seal().unwrap();
        assert!(new.rename(Suffix::None).is_err());
        for old in [vec![], vec![live.clone()], vec![new.clone()]] {
            assert!(Replacement::new(dir, vec![new.clone()], old).unwrap().retire().is_err());
        }
        new.delete_files().unwrap();
    }

    fn check(&self) {
        let mut end = 0;
        for (&base, batches) in &self.segments {
            let segment = self.fixture.open_with(base, self.config);
            assert!(base >= end, "segment {base} hides offsets below {end}");
            assert_eq!(
                ranges(&segment),
                batches.iter().map(|it| (it.0, it.0 + 1)).collect::<Vec<_>>()
            );
            for &(first, time) in batches {
                assert_eq!(base_at(&segment, first), Some(first));
                let found =
                    segment.find_by_timestamp(time.into(), Offset::new(0), 1 << 20).unwrap();
                assert_eq!(
                    found.map(|it| it.offset.get()),
                    batches.iter().find(|it| it.1 >= time).map(|it| it.0)
                );
                end = first + 2;
            }
            let newest = segment.max_timestamp().unwrap().map(|it| it.timestamp.get());
            assert_eq!(newest, batches.iter().map(|it| it.1).max());
            let mut walker = segment.walk(0.into()).unwrap().verifying();
            while walker.next_entry().unwrap().is_some() {}
            assert_eq!(walker.tail(), None);
        }
    }
}

proptest! {
    #[test]
    fn segments_keep_what_they_accept(
        interval in 0..300_u32,
        index_bytes in prop_oneof![Just(36), Just(4096)],
        calls in prop::collection::vec((0..17_u8, -3..4_i64, 0..50_i64), 0..60),
    ) {
        let config = SegmentConfig::new().index_interval_bytes(interval);
        let (fixture, config) = (Fixture::new(), config.max_index_bytes(index_bytes));
        let (active, segments) = (Some(fixture.create(10, config)), [(10, vec![])].into());
        let mut model = Model { fixture, config, active, segments };
        for call in calls {
            model.call(call);
            model.check();
        }
    }
}
