//! `cluster`: runs Alluvium brokers in a Kafka cluster on loopback.

mod checks;
mod controller;
mod faults;
mod image;

use std::thread;

use anyhow::Result;
use xtask::flags;
use xtask_rig::cluster::{CONTROLLER, Cluster, Kind, Programs, TEST_PROPERTIES};
use xtask_rig::wait::eventually;

/// One Java broker and two of ours.
const MIXED: [Kind; 3] = [Kind::Java, Kind::Alluvium, Kind::Alluvium];

/// Runs the checks or the faults, or serves until interrupted.
pub(crate) fn run(flags: &flags::Cluster) -> Result<()> {
    if flags.faults.is_some() || flags.mutant {
        return faults::run(flags);
    }
    if flags.serve {
        return serve(&Programs::ready(flags.broker.as_deref())?);
    }
    checks::run(flags)
}

fn serve(programs: &Programs) -> Result<()> {
    let mut cluster = Cluster::new(programs, "serve", 1, &MIXED, TEST_PROPERTIES)?;
    cluster.start_all()?;
    for node in cluster.nodes.values() {
        print!("node {}: {:?} on {}, process {}", node.id, node.kind, node.port, node.pid()?);
        if node.kind == Kind::Alluvium {
            print!(", http://{}/metrics", node.metrics_port);
        }
        println!();
    }
    println!("Properties, output and data are in {} until the next run.", cluster.dir.display());
    println!("Press Ctrl-C to stop the cluster.\nbootstrap.servers={}", cluster.bootstrap());
    loop {
        thread::park();
    }
}
