//! The node model finds log directories and partitions in the layouts that operators use.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use alluvium_node::{DirKind, LogDir, Node, PartitionPath, ServerProperties};
use tempfile::TempDir;

/// Creates empty files, and directories for the paths that end in a slash.
fn tree(paths: &[&str]) -> (TempDir, PathBuf) {
    let disk = tempfile::tempdir().unwrap();
    let root = disk.path().canonicalize().unwrap();
    for path in paths {
        let (dir, file) = path.rsplit_once('/').unwrap();
        fs::create_dir_all(root.join(dir)).unwrap();
        if !file.is_empty() {
            fs::write(root.join(path), "").unwrap();
        }
    }
    (disk, root)
}

#[test]
fn contents_decide_the_kind_of_a_directory() {
    let (_disk, root) = tree(&[
        "data-0/kafka-log0/meta.properties",
        "data-0/kafka-log0/00000000000000000000.log",
        "data-0/kafka-log0/t-0/00000000000000000000.log",
        "data-0/kafka-log0/empty-0/",
        "data-1/logs-1/t-1/00000000000000000000.log",
        "data-2/lost+found/",
    ]);
    for (path, kind) in [
        ("data-0", DirKind::Volume),
        ("data-0/kafka-log0", DirKind::LogDir),
        ("data-0/kafka-log0/t-0", DirKind::Partition),
        ("data-0/kafka-log0/empty-0", DirKind::Partition),
        ("data-1", DirKind::Volume),
        ("data-1/logs-1", DirKind::LogDir),
        ("data-2", DirKind::Other),
    ] {
        assert_eq!(DirKind::of(&root.join(path)).unwrap(), kind, "{path}");
    }
    let both = ["data-0/kafka-log0", "data-1/logs-1"].map(|dir| LogDir::new(root.join(dir)));
    assert_eq!(LogDir::find(&root).unwrap(), both);
    assert!(LogDir::find(&root.join("data-2")).is_err());
}

#[test]
fn a_symlinked_partition_belongs_to_the_log_directory_that_lists_it() {
    let (_disk, root) = tree(&["d/meta.properties", "disk2/moved/00000000000000000000.log"]);
    symlink("../disk2/moved", root.join("d/t-0")).unwrap();
    symlink("d/t-0", root.join("shortcut-1")).unwrap();
    symlink("d", root.join("alias")).unwrap();
    for path in ["d/t-0", "d/t-0/", "d/t-0/.", "shortcut-1", "alias/t-0"] {
        let partition = PartitionPath::resolve(&root.join(path)).unwrap();
        assert_eq!(partition.path(), root.join("d/t-0"), "{path}");
    }
    let server = ServerProperties::from_iter([("log.dirs", root.join("d").to_str().unwrap())]);
    let target = root.join("disk2/moved");
    let node = Node::options().server_properties(server).open(&target).unwrap();
    assert_eq!(node.partition(&target).unwrap().path(), root.join("d/t-0"));
}

#[test]
fn a_dangling_or_circular_symlink_is_listed_as_a_partition() {
    let (_disk, root) = tree(&["d/meta.properties", "d/file-1"]);
    symlink("../unmounted/t-0", root.join("d/t-0")).unwrap();
    symlink("t-1", root.join("d/t-1")).unwrap();
    let expected = ["d/t-0", "d/t-1"].map(|path| PartitionPath::resolve(&root.join(path)).unwrap());
    assert_eq!(LogDir::new(root.join("d")).partitions().unwrap(), expected);
}

#[test]
fn server_properties_are_read_as_editors_save_them() {
    let (_disk, root) = tree(&[]);
    let text = "\u{feff}log.retention.hours = -1 \r\nlog.dirs=/données\r\n";
    let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<_>>();
    for bytes in [text.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
        fs::write(root.join("server.properties"), bytes).unwrap();
        let read = ServerProperties::read(&root.join("server.properties")).unwrap();
        let pairs: Vec<_> = read.iter().collect();
        assert_eq!(pairs, [("log.dirs", "/données"), ("log.retention.hours", "-1")]);
    }
    assert!(ServerProperties::read(Path::new("/dev/zero")).is_err());
}

#[test]
fn a_line_in_another_syntax_is_reported_and_sets_nothing() {
    let (_disk, root) = tree(&["d/t-0/"]);
    let open = |text: &str| {
        fs::write(root.join("server.properties"), text).unwrap();
        let server = ServerProperties::read(&root.join("server.properties")).unwrap();
        Node::options().server_properties(server).open(root.join("d")).unwrap()
    };
    let unset = open("").topic_config("t").deletion_config();
    for (text, key) in [
        ("export log.retention.hours=720", "export"),
        ("export\t\"log.retention.hours=720\"", "export"),
        ("export retention.ms=-1", "export"),
        ("export num.partitions=3", "export"),
        ("export KAFKA_LOG_RETENTION_HOURS=720", "export"),
        ("declare -x log.retention.hours=720", "declare"),
        ("SET log.retention.hours=720", "set"),
        ("--override log.retention.hours=720", "--override"),
        ("  - log.retention.hours: 720", "-"),
        ("\"num.partitions\": 3,", "\"num.partitions\""),
        ("KAFKA_CFG_LOG_ROLL_MS=5", "kafka_cfg_log_roll_ms"),
        // The second line replaces the value of the first.
        ("export log.retention.hours=720\nexport JAVA_HOME=/opt", "export"),
        ("log:\n  num.partitions: 3", "log"),
        ("// log.retention.hours=720", "//"),
    ] {
        let node = open(text);
        let found: Vec<_> =
            node.unknown_keys().iter().map(|it| (&*it.key, it.may_belong_to_plugin())).collect();
        assert_eq!(found, [(key, false)], "{text}");
        assert_eq!(node.topic_config("t").deletion_config(), unset, "{text}");
    }
    for text in ["log.retention.hours 720", "# export log.retention.hours=720"] {
        assert_eq!(open(text).unknown_keys(), [], "{text}");
    }
    assert!(
        open("plugin.watched.key=log.retention.hours").unknown_keys()[0].may_belong_to_plugin()
    );
}

#[test]
fn only_environment_references_are_expanded() {
    let read = ServerProperties::from_iter([("a", "<${env:PATH}>"), ("b", "${file:PATH} ${x")]);
    assert_eq!(read.get("a").unwrap(), format!("<{}>", std::env::var("PATH").unwrap()));
    assert_eq!(read.get("b"), Some("${file:PATH} ${x"));
}
