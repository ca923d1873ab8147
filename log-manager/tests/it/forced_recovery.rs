//! Deleting the recovery points forces a full scan, as in Kafka.

use std::fs;

use alluvium_log_manager::{Copies, Log, NewLog};

use crate::cluster::{Cluster, t};
use crate::disk::append_records;

const POINTS: &str = "d1/recovery-point-offset-checkpoint";

/// Returns a directory whose manager was killed before its first periodic checkpoint.
fn crashed(copies: Copies) -> Cluster {
    let cluster = Cluster::new(1);
    let (manager, _) = cluster.options().copies(copies).start().unwrap();
    for number in 0..2 {
        let log = manager.get_or_create(&t(number), &NewLog::new()).unwrap();
        append_records(&log, 3);
        assert!(log.hosting().advance_resume_point().unwrap());
    }
    cluster
}

fn has_resumed(log: &Log) -> bool {
    log.load_report().recovered.iter().any(|it| it.skipped_bytes > 0)
}

fn resumed(cluster: &Cluster, copies: Copies) -> [bool; 2] {
    let (manager, _) = cluster.options().copies(copies).start().unwrap();
    [0, 1].map(|it| has_resumed(&manager.log(&t(it)).unwrap()))
}

#[test]
fn a_crash_resumes_unless_the_checkpoint_is_deleted() {
    for copies in [Copies::Replicated, Copies::Sole] {
        assert_eq!(resumed(&crashed(copies), copies), [true; 2]);
        let [managed, alone] = [crashed(copies), crashed(copies)];
        for cluster in [&managed, &alone] {
            fs::remove_file(cluster.path(POINTS)).unwrap();
        }
        assert_eq!(resumed(&managed, copies), [false; 2]);
        assert!(!has_resumed(&Log::options().open(alone.path("d1/t-0")).unwrap()));
    }
}

#[test]
fn a_missing_or_zero_entry_forces_the_scan_of_one_replica() {
    for entries in ["0\n1\nt 1 3\n", "0\n2\nt 0 0\nt 1 3\n"] {
        let cluster = crashed(Copies::Replicated);
        fs::write(cluster.path(POINTS), entries).unwrap();
        assert_eq!(resumed(&cluster, Copies::Replicated), [false, true]);
    }
}
