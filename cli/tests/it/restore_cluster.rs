//! `restore` with the backups of several brokers, with a store's consumers, and unfinished.

use alluvium_metadata::Message;
use alluvium_metadata::schemas::{OFFSET_COMMIT_KEY, OFFSET_COMMIT_VALUE};
use alluvium_record_format::{BatchBuilder, BatchSettings, Offset, SimpleRecord, Uuid};
use alluvium_store::{Record, Store};

use crate::fixture::{Host, KRAFT, STARTS, batch, batch_of, file};
use crate::install::{OLD, topic};

/// Backs up node 1 with the commits and a stale `t-0`, and node 2, to which `t-0` has moved.
fn moved() -> Host {
    let host = Host::with_topic(&[]);
    host.commit(4);
    host.exits(0, "backup d b/1");
    host.write(&file(9, "log"), batch(9));
    host.rename("d/t-0", "e/t-0");
    let unlimited =
        Message::topic_config("", "log.retention.ms", Some("-1")).with("ResourceType", 4_i8);
    let offsets = topic("__consumer_offsets", Uuid::from_bytes([9; 16]), &[1], 1);
    let records = [topic("t", OLD, &[2], 1), offsets, vec![unlimited]].concat();
    host.node("d", &records);
    host.node("e", &records);
    host.write("e/meta.properties", KRAFT.replace("id=1", "id=2"));
    host.write("two", "node.id=2\nlog.segment.bytes=2000000\n");
    host.exits(0, "backup e b/2 --config two");
    host.exits(0, "backup d b/1 --keep 1");
    host
}

#[test]
fn records_commits_and_configs_come_from_whichever_backup_has_them() {
    let host = moved();
    for backups in ["b", "b/1 b/2", "b/2 b/1", "b --run latest", "b --topic t"] {
        host.exits(0, &format!("restore {backups} r"));
        assert_eq!(host.offsets("r/t-0").len(), 10, "{backups}");
        host.remove("r");
        host.exits(0, &format!("restore {backups} --print commits")).assert_stdout("t,0,4");
        let script = host.exits(0, &format!("restore {backups} --print topics"));
        script.assert_stdout("'retention.ms=-1' --config 'segment.bytes=2000000'");
        assert_eq!(script.stderr, "");
    }
    host.exits(0, "restore b --node r --config two");
    assert!(host.text("r/meta.properties").contains("node.id=2"));
}

#[test]
fn a_deleted_topic_keeps_its_commits_when_it_is_restored_with_a_live_one() {
    let (host, live) = (Host::with_topic(&[]), Uuid::from_bytes([3; 16]));
    host.commit(4);
    host.exits(0, "backup d b");
    host.rename("d/t-0", "d/u-0");
    host.write("d/u-0/partition.metadata", format!("version: 0\ntopic_id: {live}"));
    host.node("d", &topic("u", live, &[1], 1));
    let key = |it| Message::new(&OFFSET_COMMIT_KEY).with("group", "it's").with("topic", it);
    let value = Message::new(&OFFSET_COMMIT_VALUE).with("offset", 7_i64).encode().unwrap();
    let mut tombstone = BatchBuilder::new(BatchSettings::new(Offset::new(2)));
    tombstone.append(&SimpleRecord::new().key(&key("t").encode().unwrap())).unwrap();
    let commit = batch_of(1, &key("u").encode().unwrap(), &value);
    let added = [&commit[..], tombstone.finish().unwrap()].concat();
    host.edit(&format!("d/__consumer_offsets-0/{:020}.log", 0), |log| log.extend(&added));
    host.exits(0, "backup d b");
    host.exits(0, "restore b --topic t --topic u --print commits").assert_stdout("t,0,4\nu,0,7");
}

#[test]
fn one_backup_says_what_it_lacks() {
    let host = moved();
    host.exits(1, "restore b/1 r").assert_stderr("t-0: it has moved to nodes [2]");
    host.exits(1, "verify r").assert_stdout("unfinished-restore");
    host.exits(0, "restore b/2 r --skip-existing");
    host.exits(0, "verify r");
    host.exits(1, "restore b/1 old --topic t");
    host.exits(1, "restore b/2 old --skip-existing").assert_stderr("the backup at 10");
    host.exits(0, "restore b/2 --print commits").assert_stderr("__consumer_offsets are left out");
    host.exits(2, "restore b/1 --node n --config two").assert_stderr("node.id");
    host.exits(2, "restore b n --run 1").assert_stderr("pass a time");
    for line in ["restore b/1 b/typo d", "restore b/1 b/typo blank"] {
        host.exits(2, line).assert_stderr("neither a backup nor a log directory");
    }
}

#[test]
fn a_cluster_restore_reports_absent_backups_and_the_losses_of_other_copies() {
    let host = moved();
    host.exits(2, "runs b").assert_stderr("it has the backups 1, 2");
    host.rename("b/1", "away");
    host.exits(1, "restore b --print commits");
    host.remove(&format!("e/t-0/{:020}.log", 0));
    host.exits(1, "backup e b/2");
    host.write("e/meta.properties", KRAFT.replace("id=1", "id=3"));
    host.write("e/t-0/leader-epoch-checkpoint", "0\n1\n1 3\n");
    host.exits(0, "backup e b/3");
    host.exits(1, "restore b r").assert_stderr("lost offsets 0..3");
}

#[test]
fn a_script_that_cannot_be_printed_fails_its_shell() {
    for line in ["restore nowhere --print commits", "restore b --print typo"] {
        assert_eq!(Host::new().exits(2, line).text(), "exit 2\n");
    }
}

#[test]
fn nothing_starts_on_an_unfinished_restore() {
    let host = Host::new();
    host.partition("d/a-0");
    host.write(STARTS, "0\n1\na 0 2\n");
    host.exits(0, "backup d b");
    let flip = || testkit::flip_last(&host.objects("log")[0]);
    flip();
    host.exits(1, "restore b store");
    assert!(
        Store::open(host.path("store")).is_err_and(|it| format!("{it:?}").contains("nfinished"))
    );
    host.exits(2, "restore b --node r").assert_stderr("deleted keys could return");
    host.exits(1, "restore b --node r --accept missing-evidence");
    host.exits(1, "verify r");
    host.exits(1, "doctor r").assert_stdout("Kafka will not start");
    host.refuses("backup r b", "unfinished");
    // A kill leaves the entries in the marker, and a power failure can tear the last one.
    host.remove("r/log-start-offset-checkpoint");
    let entries = "log-start-offset-checkpoint a 0 2;\nlog-start-offset-checkpoint t 0 5";
    host.write("r/alluvium-restore-unfinished/checkpoint-entries", entries);
    flip();
    host.exits(0, "restore b --node r --accept missing-evidence");
    host.exits(0, "verify r");
    assert_eq!([host.offsets("r/a-0")[0], host.offsets("r/t-0")[0]], [2, 0]);
}

#[test]
fn consumer_positions_come_with_their_log_and_spare_the_others() {
    let host = Host(testkit::memory_dir());
    let consume = |dir| {
        let store = Store::open(host.path(dir)).unwrap();
        ["jobs", "mail"].map(|name| {
            let log = store.log(name).unwrap();
            log.append([Record::unkeyed("one"), Record::unkeyed("two")]).unwrap();
            let worker = log.consumer("worker").unwrap();
            let position = worker.position();
            worker.ack(position).map(|()| position).unwrap()
        })
    };
    consume("d");
    host.exits(0, "backup d b --topic jobs");
    consume("d");
    host.exits(0, "restore b new --topic jobs");
    host.exits(0, "restore b d --topic jobs --replace");
    assert_eq!([consume("new"), consume("d")], [[1, 0], [1, 2]]);
    host.exits(0, "restore b d --replace");
    assert_eq!(consume("d"), [1, 3]);
}
