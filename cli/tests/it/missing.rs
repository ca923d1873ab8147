//! Lost segments in `verify`, `doctor`, `backup` and `salvage`, and gaps that are valid.

use alluvium_log_manager::read::MissingOffsets;
use alluvium_log_manager::{Isolation, Log, LogConfig, Offset, ReadOptions};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, LeaderEpoch, ProducerEpoch, ProducerId, Sequence, SimpleRecord,
};
use alluvium_recovery::{DurableOffset, Io};

use crate::fixture::{Host, POINTS, batch, batch_of, file};

fn remove_segment(host: &Host, base: i64) {
    for extension in ["log", "index", "timeindex", "snapshot"] {
        drop(std::fs::remove_file(host.path(&file(base, extension))));
    }
}

/// Returns the details of the losses that `verify` finds, after checking that `doctor` agrees.
fn losses(host: &Host, dir: &str) -> Vec<String> {
    let texts = |line: String, id: &str, text: &str| -> Vec<String> {
        let lines = host.json(&line).into_iter();
        let found = lines.filter(|it| it.as_object().unwrap().values().any(|value| value == id));
        found.map(|it| it[text].as_str().unwrap().to_owned()).collect()
    };
    let found = texts(format!("verify --json {dir}"), "offsets-missing", "detail");
    assert_eq!(
        found,
        texts(format!("doctor --json --root none {dir}"), "missing-offsets", "finding")
    );
    found
}

#[test]
fn every_tool_reports_a_lost_segment_until_it_is_salvaged() {
    type Harm = fn(&Host);
    let cases: [(Harm, &str, usize); 4] = [
        (|host| remove_segment(host, 3), "3..6", 6),
        (|host| host.write(&file(3, "log"), batch(3)), "4..6", 7),
        (|host| remove_segment(host, 0), "0..3", 6),
        (
            |host| {
                remove_segment(host, 6);
                host.write(&file(9, "log"), "");
            },
            "6..9",
            6,
        ),
    ];
    for (harm, range, kept) in cases {
        let host = Host::new();
        host.metadata("d", &[("retention.ms", "-1")]);
        harm(&host);
        // The evidence survives a startup.
        for _ in 0..2 {
            let found = losses(&host, "d");
            assert!(matches!(&found[..], [it] if it.contains(range)), "{range}: {found:?}");
            host.exits(1, "verify d");
            assert!(host.exits(1, "backup d/t-0 b").stderr.contains(range));
            host.run("recover --all d/t-0");
        }
        assert!(host.exits(1, "salvage d/t-0 out/t-0").text().contains("no segment has"));
        host.remove("d/t-0");
        host.rename("out/t-0", "d/t-0");
        for line in ["recover d/t-0", "verify d", "backup d/t-0 b", "restore b r", "verify r"] {
            host.exits(0, line);
        }
        assert_eq!(host.offsets("r/t-0").len(), kept);
    }
}

/// Returns a killed store that has synced nine records.
fn killed_store() -> Host {
    let host = Host::new();
    host.remove("d/meta.properties");
    let log = Log::open(host.path("d/t-0"), LogConfig::default()).unwrap();
    log.hosting().track_start();
    log.close().unwrap();
    drop(log);
    host.write(POINTS, "0\n1\nt 0 3\n");
    DurableOffset::write(&Io::new(), &host.path("d/t-0"), Offset::new(9)).unwrap();
    host
}

#[test]
fn recover_and_salvage_never_rewind_a_store() {
    let end = |host: &Host, dir| {
        Log::open(host.path(dir), LogConfig::default()).unwrap().log_end_offset().get()
    };
    let corrupt = |host: &Host, base, position: fn(usize) -> usize| {
        let mut bytes = std::fs::read(host.path(&file(base, "log"))).unwrap();
        let position = position(bytes.len());
        bytes[position] ^= 1;
        host.write(&file(base, "log"), bytes);
    };
    let host = killed_store();
    corrupt(&host, 3, |_| 65);
    host.exits(1, "recover d");
    assert_eq!(std::fs::read(host.path(&file(6, "log"))).unwrap().len(), 3 * batch(6).len());

    let host = killed_store();
    remove_segment(&host, 6);
    host.exits(1, "recover d");
    assert!(matches!(&losses(&host, "d")[..], [it] if it.contains("6..9")));
    assert_eq!(end(&host, "d/t-0"), 9);

    let host = killed_store();
    corrupt(&host, 6, |len| len - 1);
    host.exits(1, "salvage d/t-0 out/t-0");
    assert_eq!(end(&host, "out/t-0"), 9);
}

#[test]
fn an_explicit_truncation_of_a_store_stays_in_effect() {
    let host = killed_store();
    host.exits(0, "recover d");
    host.exits(0, "truncate d/t-0 --to 4");
    host.exits(0, "recover d");
    assert_eq!(host.offsets("d/t-0").len(), 4);
    assert_eq!(losses(&host, "d"), [""; 0]);
}
#[test]
fn the_lost_last_segment_of_a_killed_store_is_reported_and_its_offsets_are_not_reused() {
    let host = killed_store();
    remove_segment(&host, 6);
    assert!(matches!(&losses(&host, "d")[..], [it] if it.contains("6..9")));
    host.exits(1, "backup d/t-0 b");
    assert!(host.exits(1, "salvage d/t-0 out/t-0").text().contains("up to offset 9"));
}

#[test]
fn a_gap_between_segments_is_valid_if_kafka_may_have_compacted_the_topic() {
    let evidence: [fn(&Host); 3] = [
        |host| host.metadata("d", &[("cleanup.policy", "compact")]),
        |host| host.write("d/cleaner-offset-checkpoint", "0\n1\nt 0 6\n"),
        |host| host.write(&file(0, "log"), [batch(0), batch(2)].concat()),
    ];
    for add in evidence {
        let host = Host::new();
        remove_segment(&host, 3);
        assert_eq!(losses(&host, "d").len(), 1);
        add(&host);
        assert_eq!(losses(&host, "d"), [""; 0]);
        for line in ["backup d/t-0 b", "restore b r", "verify r"] {
            host.exits(0, line);
        }
    }
}

#[test]
fn a_long_run_of_segments_that_compaction_emptied_is_valid() {
    let host = Host::new();
    for base in 0..30 {
        host.write(&format!("s/t-0/{base:020}.log"), "");
    }
    host.write(&format!("s/t-0/{:020}.log", 30), batch(30));
    assert!(matches!(&losses(&host, "s")[..], [it] if it.contains("0..30")));
    host.write(&format!("s/t-0/{:020}.log", 30), batch(31));
    assert_eq!(losses(&host, "s"), [""; 0]);
}

#[test]
fn a_truncation_inside_a_batch_is_distinguished_from_a_lost_batch_without_the_ledger() {
    for is_truncated in [true, false] {
        let host = Host::new();
        let log = Log::open(host.path("s/t-0"), LogConfig::default()).unwrap();
        let append = |offset: i32, count| {
            let settings = BatchSettings::new(Offset::new(offset.into()));
            let (id, sequence) = (ProducerId::new(7), Some(Sequence::new(offset)));
            let mut batch =
                BatchBuilder::new(settings.producer(id, ProducerEpoch::default(), sequence));
            for _ in 0..count {
                batch.append(&SimpleRecord::new()).unwrap();
            }
            log.append_as_follower(batch.finish().unwrap(), LeaderEpoch::new(1)).unwrap();
        };
        append(0, 3);
        let size = log.size_bytes();
        append(3, 2);
        if is_truncated {
            log.truncate_to(Offset::new(4)).unwrap();
        }
        log.roll().unwrap();
        log.close().unwrap();
        host.edit(&format!("s/t-0/{:020}.log", 0), |log| log.truncate(size.try_into().unwrap()));
        drop(std::fs::remove_file(host.path("s/t-0").join(MissingOffsets::FILE_NAMES[0])));
        assert_eq!(losses(&host, "s").is_empty(), is_truncated);
    }
}

#[test]
fn gaps_from_a_follower_append_or_a_truncation_are_valid_and_hide_no_loss() {
    let host = Host::new();
    let config = LogConfig::builder().properties([("internal.segment.bytes", "1024")]).unwrap();
    let log = Log::open(host.path("s/t-0"), config.build().unwrap()).unwrap();
    // Each of these fills a segment.
    let append = |offset| {
        log.append_as_follower(&batch_of(offset, b"key", &[0; 900]), LeaderEpoch::new(1)).unwrap();
    };
    for offset in [0, 5, 6, 7, 10] {
        append(offset);
    }
    log.truncate_to(Offset::new(9)).unwrap();
    append(9);
    let read = log
        .reader(ReadOptions::new().isolation(Isolation::LogEnd))
        .into_iter()
        .map(|it| it.unwrap().offset.get());
    assert!(read.eq([0, 5, 6, 7, 9]));
    log.close().unwrap();
    drop(log);
    assert_eq!(losses(&host, "s"), [""; 0]);
    host.write(&format!("s/t-0/{:020}.log", 6), "");
    assert!(matches!(&losses(&host, "s")[..], [it] if it.contains("6..7")));
    host.exits(0, &format!("dump s/t-0/{}", MissingOffsets::FILE_NAMES[0]));
}
