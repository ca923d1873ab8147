//! `doctor` says whether Kafka will start. `cargo xtask drills --doctor` asks Kafka itself.

use crate::fixture::{Host, KRAFT, MARKER};
use crate::install::{OLD, topic};

type Change = fn(&Host);

const FATAL: &str = "Kafka will not start";
const PARTLY: &str = "will not serve every record";

#[test]
fn each_layout_gets_its_answer() {
    let cases: [(i32, &str, Change); 18] = [
        (0, "start and serve every partition", |_| {}),
        (0, "run `alluvium verify` before startup", |host| host.remove(MARKER)),
        (1, FATAL, |host| host.write("broker", "node.id=7\nlog.dirs=d,e")),
        (1, FATAL, |host| host.write("broker", "node.id=1\nlog.dirs=e,d")),
        (1, FATAL, |host| host.write("e/meta.properties", KRAFT.replace("test", "other"))),
        (1, FATAL, |host| host.remove("e/meta.properties")),
        (1, FATAL, |host| host.remove("e")),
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
