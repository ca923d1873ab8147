//! A backup location has one node and one writer. `prop_backup` has the killed and paused runs.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::sync::Barrier;
use std::time::Duration;

use alluvium_log_manager::node::Node;
use alluvium_tiered::Bucket;
use alluvium_tiered::archive::{ArchiveError, Lease};

use crate::fixture::{Host, KRAFT, requires};

fn acquire(host: &Host) -> Result<Lease, ArchiveError> {
    let bucket = Bucket::options().create(true).open(&host.url()).unwrap();
    Lease::acquire(
        &bucket,
        &Node::options().open(host.path("d")).unwrap(),
        Duration::from_hours(1),
        false,
    )
}

#[test]
fn exactly_one_of_several_writers_gets_the_lease() {
    let (host, barrier) = (Host::new(), Barrier::new(8));
    host.exits(0, "backup d b");
    let compete = || {
        barrier.wait();
        acquire(&host)
    };
    let leases: Vec<_> = std::thread::scope(|scope| {
        [(); 8]
            .map(|()| scope.spawn(compete))
            .into_iter()
            .flat_map(|it| it.join().unwrap())
            .collect()
    });
    assert_eq!(leases.len(), 1);
    let before = host.state("b");
    host.refuses("backup d b --keep 1", "another backup is running");
    host.exits(0, "backup d b --dry-run");
    assert!(host.state("b") == before);
    drop(leases);
    host.exits(0, "backup d b");
}

#[test]
fn another_node_is_refused_by_the_lease_or_by_the_runs_of_a_release() {
    for absent in ["b/alluvium-lease", "b/alluvium-runs"] {
        let host = Host::new();
        host.exits(0, "backup d b");
        host.remove(absent);
        host.write("d/meta.properties", KRAFT.replace("id=1", "id=2"));
        let before = host.state("b");
        for flags in ["--keep 1", "--accept-loss", "--dry-run", "--topic t"] {
            host.refuses(&format!("backup d b {flags}"), "backups of node 1");
        }
        assert!(host.state("b") == before);
    }
}

#[test]
fn a_run_as_root_leaves_the_bucket_to_its_owner() {
    let host = Host::with_topic(&[]);
    fs::create_dir(host.path("b")).unwrap();
    if requires("root", chown(host.path("b"), Some(4321), Some(4321)).is_ok()) {
        host.exits(0, "backup d b/node-1");
        for path in
            testkit::files_below(&host.path("b")).iter().flat_map(|it| it.ancestors().take(4))
        {
            assert_eq!(path.metadata().unwrap().uid(), 4321, "{}", path.display());
        }
    }
}
