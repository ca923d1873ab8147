//! Arbitrary calls, also wrong ones: each fails and changes nothing, or matches a list of records.

use std::ops::ControlFlow;
use std::sync::Arc;

use alluvium_log::tasks::Inline;
use alluvium_log::{Copies, Isolation, LeaderRequest, Log, ReadOptions};
use alluvium_node::LogConfig;
use alluvium_record_format::{BatchBuilder, BatchSettings, LeaderEpoch, SimpleRecord};
use alluvium_recovery::{LoadConfig, load};
use alluvium_segment::replace::Replacement;
use alluvium_segment::{ActiveSegment, Birth};
use proptest::prelude::*;

const EPOCH: LeaderEpoch = LeaderEpoch::new(0);

/// Returns a batch from 1970, which any retention time deletes.
fn batch(offset: i64, values: &[u8]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchSettings::new(offset.into()).leader_epoch(EPOCH));
    for value in values.chunks(1) {
        builder.append(&SimpleRecord::new().timestamp(1000.into()).value(value)).unwrap();
    }
    builder.finish().unwrap().to_vec()
}

fn make_wrong_call(log: &Log, which: u8) {
    let (end, request) = (log.log_end_offset(), LeaderRequest::new(EPOCH));
    let first = || log.cleaning().view().unwrap().segments[..1].to_vec();
    let replacement = |new, old| Replacement::new(log.dir(), new, old).unwrap();
    let torn = |offset| [batch(offset, b"a"), b"hello".to_vec()].concat();
    let overlap = [batch(end.get(), b"ab"), batch(end.get() + 1, b"cd")].concat();
    assert!(match which % 13 {
        0 => log.append_as_leader(&mut b"hello".to_owned(), request).is_err(),
        1 => log.append_as_leader(&mut torn(0), request).is_err(),
        2 => log.append_as_raft_leader(&torn(end.get()), EPOCH).is_err(),
        3 => log.append_as_follower(&overlap, EPOCH).is_err(),
        4 => log.cleaning().replace_segments(replacement(first(), vec![])).is_err(),
        5 => log.cleaning().replace_segments(replacement(first(), first())).is_err(),
        6 => replacement(vec![], first()).retire().is_err(),
        7 => log.tiering().restart_from_remote(end, end, &[], b"hello").is_err(),
        8 => log.commit_through(end).is_err(),
        10 => ActiveSegment::create(log.dir(), 1.into(), log.config().segment(), Birth::default())
            .is_err(),
        11 => ActiveSegment::reopen(first().remove(0), log.config().segment(), Birth::default())
            .is_err(),
        9 => Log::options().open(log.dir().path()).is_err(),
        _ =>
            load(log.dir(), &LoadConfig::new(0.into()), &mut |_| ControlFlow::Continue(())).is_err(),
    });
}

fn check(calls: Vec<(u8, i64, u8)>) {
    let dir = tempfile::tempdir().unwrap();
    let options = Log::options().copies(Copies::Sole).background(Arc::new(Inline::default()));
    let open = || options.clone().open(dir.path().join("t-0")).unwrap();
    let config =
        |expires: bool| LogConfig::builder().retention_ms(expires.then_some(1)).build().unwrap();
    let (mut log, mut records, mut expires) = (open(), Vec::<(i64, u8)>::new(), false);
    log.alter_config(config(false)).unwrap();
    for (call, step, value) in calls {
        let (end, visible) = (log.log_end_offset().get(), log.high_watermark().get());
        let offset = end + step;
        match call {
            0..4 => {
                log.append_as_leader(&mut batch(0, &[value]), LeaderRequest::new(EPOCH)).unwrap();
                records.push((end, value));
            }
            4 => records.extend(
                log.append_as_follower(&batch(offset, &[value]), EPOCH).map(|_| (offset, value)),
            ),
            5 => drop(log.truncate_to(offset.into()).map(|_| records.retain(|it| it.0 < offset))),
            6 => {
                drop(
                    log.truncate_fully_and_start_at(offset.into(), None).map(|()| records.clear()),
                );
            }
            7 => drop(
                log.increment_log_start_offset(offset.into())
                    .map(|_| records.retain(|it| it.0 >= offset)),
            ),
            8 => drop(log.update_high_watermark(offset.into())),
            9 => drop(log.roll()),
            10 => {
                expires = !expires;
                log.alter_config(config(expires)).unwrap();
            }
            11 => {
                log.delete_old_segments().unwrap();
                records.retain(|it| !expires || it.0 >= visible.min(log.log_start_offset().get()));
            }
            12..15 => make_wrong_call(&log, value),
            _ => {
                if call == 15 { log.commit_all().map(drop) } else { log.close().map(drop) }
                    .unwrap();
                drop(log);
                log = open();
                assert!(records.iter().all(|it| it.0 < log.high_watermark().get()));
            }
        }
        let found = log
            .reader(ReadOptions::new().isolation(Isolation::LogEnd))
            .into_iter()
            .map(Result::unwrap);
        assert_eq!(
            found.map(|it| (it.offset.get(), it.value.unwrap()[0])).collect::<Vec<_>>(),
            records
        );
        assert_eq!(log.config().retention_ms().is_some(), expires);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn a_log_keeps_what_it_accepts(
        calls in prop::collection::vec((0..17_u8, -3..3_i64, any::<u8>()), 0..40),
    ) {
        check(calls);
    }
}
