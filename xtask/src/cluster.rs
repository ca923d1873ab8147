//! `cluster`: runs Alluvium brokers in a Kafka cluster on loopback.

mod checks;
mod driver;
pub(crate) mod faults;
mod node;
mod nodes;
mod port;
mod topics;
mod wait;

use std::thread;

use anyhow::{Result, ensure};

pub(crate) use self::node::{Kind, Node};
pub(crate) use self::nodes::{CONTROLLER, Cluster, Programs, TEST_PROPERTIES};
pub(crate) use self::port::Port;
pub(crate) use self::wait::{eventually, within};
use crate::{bench, flags};

/// One Java broker and two of ours.
const MIXED: [Kind; 3] = [Kind::Java, Kind::Alluvium, Kind::Alluvium];

/// Runs the checks, the faults or the benchmark, or serves until interrupted.
pub(crate) fn run(flags: &flags::Cluster) -> Result<()> {
    ensure!(
        flags.bench || !flags.smoke && flags.out.is_none(),
        "`--smoke` and `--out` require `--bench`"
    );
    ensure!(
        !flags.serve || !flags.bench && flags.only.is_none(),
        "`--serve` excludes `--bench` and `--only`"
    );
    if flags.faults.is_some() || flags.mutant {
        return faults::run(flags);
    }
    ensure!(
        flags.seed.is_none() && !flags.native && !flags.transactions,
        "`--seed`, `--native` and `--transactions` require `--faults` or `--mutant`"
    );
    if flags.bench {
        return bench::cluster::run(flags);
    }
    if flags.serve {
        return serve(&Programs::ready(flags.broker.as_deref())?);
    }
    checks::run(flags.broker.as_deref(), flags.only.as_deref())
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
