//! Pseudorandom sequences of requests, timeouts and write failures.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use kafka_protocol::ResponseError as Error;

use super::*;

#[test]
fn every_request_is_answered_and_an_abandoned_group_is_removed() {
    let mut assignments = 0;
    for seed in 0..1000 {
        let mut it = Fixture::stable(Some("i"));
        let (mut joins, mut syncs) = (Vec::new(), Vec::new());
        let mut ids = ["a", "b", "c"].map(str::to_owned);
        for step in 0..40 {
            let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, step));
            let [action, slot, variant, ..] = hash.to_le_bytes();
            let id = &mut ids[usize::from(slot % 3)];
            let is_current = |number: &i32| it.beat(id, *number) != Err(Error::IllegalGeneration);
            let generation = (0..100).find(is_current).unwrap();
            match action % 16 {
                0 | 1 => {
                    *id = step.to_string();
                    let new = request().with_group_instance_id((slot % 3 == 0).then(|| text("i")));
                    joins.extend(it.join_in((variant % 10).into(), id, &new));
                }
                2..6 => joins.extend(it.rejoin(id)),
                6..9 => syncs.extend(it.sync(id, generation)),
                9 => drop(it.leave(id, None).ok()),
                10 => drop(it.commit(member(id, generation), "t", 1)),
                11 => drop(it.shard.delete("g")),
                12 | 13 => it.flush(if variant < 60 { Err(Error::NotCoordinator) } else { Ok(()) }),
                _ => it.pass((variant % 8).into()),
            }
        }
        for _ in 0..10 {
            it.pass(15);
            it.flush(Ok(()));
        }
        assert!(joins.iter().all(|join| !join.is_empty()), "seed {seed}");
        assert!(syncs.iter().all(|sync| !sync.is_empty()), "seed {seed}");
        assert_eq!(it.shard.list().count(), 0, "seed {seed}");
        assignments += syncs.into_iter().flat_map(|sync| answer(Ok(sync))).count();
    }
    assert!(assignments > 500, "{assignments}");
}
