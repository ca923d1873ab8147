//! `doctor` finds startup failures. `cargo xtask drills --doctor` asks Kafka itself.

use crate::fixture::{Host, KRAFT, MARKER, file};
use crate::install::{OLD, topic};

type Change = fn(&Host);

const METADATA_LOG: &str = "d/__cluster_metadata-0/00000000000000000000.log";
const FATAL: &str = "Kafka will not start";
const PARTLY: &str = "will not serve every record";

#[test]
fn each_layout_gets_its_answer() {
    let cases: [(i32, &str, Change); 24] = [
        (0, "found no startup failure", |_| {}),
        (0, "run `alluvium verify` before startup", |host| host.remove(MARKER)),
        (1, FATAL, |host| host.write("broker", "node.id=7\nlog.dirs=d,e")),
        (1, FATAL, |host| host.write("broker", "node.id=1\nlog.dirs=e,d")),
        (1, FATAL, |host| host.write("e/meta.properties", KRAFT.replace("test", "other"))),
        (1, FATAL, |host| host.remove("e/meta.properties")),
        (1, FATAL, |host| host.remove("e")),
        (0, "left out: roles, listeners and voters", |_| {}),
        (1, FATAL, |host| host.write("broker", "log.dirs=d,e\nnum.io.threads=0")),
        (1, FATAL, |host| host.edit(&file(6, "log"), |it| it.extend([0; 4096]))),
        (1, PARTLY, |host| host.edit(&file(6, "log"), |it| it.extend([0; 5]))),
        (1, PARTLY, |host| host.edit(METADATA_LOG, |it| it.extend([0; 4096]))),
        (0, "found no startup failure", |host| {
            host.remove(MARKER);
            host.edit(&file(6, "log"), |it| it.extend([0; 4096]));
            host.edit(METADATA_LOG, |it| it.extend([0; 4096]));
        }),
        (1, FATAL, |host| host.partition("e/t-0")),
        (1, FATAL, |host| host.write("e/lost+found/file", "")),
        (1, FATAL, |host| host.write("d/__cluster_metadata-0/quorum-state", "")),
        (1, PARTLY, |host| host.remove("d/t-0/partition.metadata")),
        (1, PARTLY, |host| host.remove("d/t-0")),
        (1, FATAL, |host| host.write("d/__cluster_metadata-0/leader-epoch-checkpoint", "junk")),
        (1, FATAL, |host| host.write("d/bootstrap.checkpoint", "junk")),
        (1, FATAL, |host| host.write("d/t-0/copy.log.swap", "")),
        (1, FATAL, |host| host.write("d/log-start-offset-checkpoint", "junk")),
        (1, PARTLY, |host| host.write("e/recovery-point-offset-checkpoint", "junk")),
        (1, PARTLY, |host| host.node("d", &topic("t", OLD, &[2], 1))),
    ];
    for (code, answer, change) in cases {
        let host = Host::with_topic(&[]);
        host.write("e/meta.properties", KRAFT);
        host.write("broker", "node.id=1\nlog.dirs=d,e");
        change(&host);
        for dirs in ["d", "e d"] {
            let line = format!("doctor {dirs} --config broker --root none --ignore free-space");
            host.exits(code, &line).assert_stdout(answer);
        }
    }
}

#[test]
fn a_whole_config_is_validated_as_kafka_reads_it() {
    let config = "process.roles=broker\nnode.id=1\nlog.dirs=d\ncontroller.listener.names=C\n\
                  controller.quorum.voters=2@localhost:9093\n";
    let host = Host::with_topic(&[]);
    for (code, before, after, answer) in [
        (0, "", "plugin.key=x", "config values; roles, listeners and voters\nleft out"),
        (0, "config.providers=v\n", "log.retention.hours=${v:hours}", "found no startup failure"),
        (0, "\u{feff}# A comment\n", "", "found no startup failure"),
        (1, "\u{feff}", "", "`process.roles` is required; the file has a byte order mark"),
        (1, "", "num.io.threads=8\u{a0}", "expected a 32-bit integer"),
        (1, "", "broker.id=0", "`broker.id` is 0, expected the value of `node.id` (1)"),
        (1, "", "listeners=PLAINTEXT://0.0.0.0:9092", "set a routable host"),
        (2, "", "log.retention.hours=1w", FATAL),
    ] {
        host.write("broker", [before, config, after].concat());
        host.exits(code, "doctor d --config broker --root none --ignore free-space")
            .assert_stdout(answer);
    }
}

#[test]
fn a_key_that_a_plugin_may_read_gets_a_note_and_no_finding() {
    let host = Host::with_topic(&[]);
    host.write("broker", "log.dirs=d\nmy.plugin.setting=x\n");
    host.exits(0, "doctor d --config broker --root none --ignore free-space")
        .assert_stderr("unknown key `my.plugin.setting`");
}
