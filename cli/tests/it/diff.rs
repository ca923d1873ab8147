//! `diff` between a replica with three segments and variants of it in one segment.

use alluvium_record_format::{
    BatchBuilder, BatchSettings, Codec, LeaderEpoch, Offset, SimpleRecord, Timestamp,
};
use serde_json::{Value, json};

use crate::fixture::{Host, batch, batch_of, patched, transactional};

/// Compares offsets 0 to 8 with `batches`, and checks that swapping the two changes nothing.
fn diff(batches: impl IntoIterator<Item = Vec<u8>>, flags: &str, code: i32) -> Value {
    let host = Host::new();
    let log: Vec<u8> = batches.into_iter().flatten().collect();
    host.write(&format!("e/t-0/{:020}.log", log[7]), log);
    host.exits(code, &format!("diff d/t-0 e/t-0 {flags}"));
    let [found, swapped] = ["d/t-0 e/t-0", "e/t-0 d/t-0"]
        .map(|dirs| host.json(&format!("diff --json {dirs} {flags}")).remove(0));
    assert_eq!((&found["offset"], &found["a"]), (&swapped["offset"], &swapped["b"]));
    found
}

#[test]
fn segment_boundaries_batching_and_compression_are_ignored() {
    assert_eq!(diff((0..9).map(batch), "", 0)["result"], "identical");
    let settings = BatchSettings::new(Offset::new(1)).leader_epoch(LeaderEpoch::new(1));
    let mut builder = BatchBuilder::new(settings.codec(Codec::Gzip));
    for time in 1001..1009 {
        let record = SimpleRecord::new().timestamp(Timestamp::new(time));
        builder.append(&record.key(b"key").value(b"value")).unwrap();
    }
    assert_eq!(diff([batch(0), builder.finish().unwrap().to_vec()], "", 0)["result"], "identical");
}

#[test]
fn only_common_offsets_are_compared() {
    assert_eq!(diff((0..5).map(batch), "", 0)["result"], "consistent");
    assert_eq!(diff((4..12).map(batch), "", 0)["result"], "consistent");
    assert_eq!(diff((20..22).map(batch), "", 1)["result"], "disjoint");
}

#[test]
fn the_first_difference_is_reported_with_both_epochs() {
    for (other, reason, epoch) in [
        (patched(batch(4), 15, &[2]), "epoch", Some(2)),
        (transactional(4), "producer", Some(1)),
        (batch_of(4, b"other", b"value"), "key", Some(1)),
        (batch_of(4, b"key", b"other"), "value", Some(1)),
        (Vec::new(), "missing", None),
    ] {
        let it = diff((0..4).map(batch).chain([other, transactional(5)]), "", 1);
        let found = json!([it["offset"], it["reason"], it["a"]["epoch"], it["b"]["epoch"]]);
        assert_eq!(found, json!([4, reason, 1, epoch]));
    }
}

#[test]
fn compaction_is_not_a_divergence_and_hides_none() {
    let compact = "--set cleanup.policy=compact";
    assert_eq!(diff([0, 5, 8].map(batch), compact, 0)["a"]["uncompacted"], 6);
    assert_eq!(diff([batch(0), transactional(7)], compact, 1)["offset"], 7);
}

#[test]
fn corruption_and_wrong_paths_give_no_result() {
    let host = Host::new();
    host.partition("d/t-1");
    host.edit("d/t-1/00000000000000000003.log", |log| log[70] ^= 1);
    let run = host.exits(1, "diff d/t-0 d/t-1");
    assert!(run.stdout.is_empty() && run.stderr.contains("t-1/00000000000000000003.log"));
    host.refuses("diff d d/t-0", "not a partition");
}
