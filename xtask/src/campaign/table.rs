//! The campaigns: their stages, and the code whose change makes each one due.

use xtask::tools::Tool::{
    self, Cxx, FileSystems, Go, Hack, Java, Kcat, LoopDisks, MacosTarget, Maven, Npm, Promtool,
    Python, Root, Strace,
};

use super::Campaign;
use super::inputs::Input::{self, Crates, CratesAndBelow, Interfaces, Paths, Tests};
use crate::stage::stage;

const KAFKA: &[Tool] = &[Java, Maven];
const CLIENTS: &[Tool] = &[Java, Maven, Python, Go, Npm, Kcat];
/// The tools without which some tests of `cargo test` skip themselves.
const ALL_TESTS: &[Tool] = &[Root, Strace, Java];

const RUNNER: &str = "xtask/src";
const CHECKS: &str = "xtask/checks/src";
const RIG: Input = Paths("xtask", &["rig", "java"]);

pub(crate) const CAMPAIGNS: &[Campaign] = &[
    Campaign {
        name: "durability",
        stages: &[
            stage("shortages", "shortages --seed {n}", &[]),
            stage("crash", "crash --budget 30 --kafka 80 --seed {n}", &[Strace, Java, Maven]),
            stage(
                "crash",
                "crash --shared --budget 40 --kafka 20 --seed {n}",
                &[Strace, Java, Maven],
            ),
            stage("crash", "crash --defaults --seed {n}", &[Strace, Java, Maven]),
            stage("crash", "crash --only-copy --traces 8 --seed {n}", &[Strace]),
            // This seed evicts files and raises checkpoint entries, as many logs do.
            stage("crash", "crash --budget 20 --seed 9", &[Strace]),
            stage("crash", "crash --store --budget 25 --seed {n}", &[Strace]),
            // These seeds start with concurrent transfers, synced and buffered.
            stage("crash", "crash --store --budget 10 --seed 3", &[Strace]),
            stage("crash", "crash --store --budget 10 --seed 7", &[Strace]),
            // These seeds select a `LogManager`, standalone logs and evictions.
            stage("inject", "inject --budget 30 --seed {3n+1}", &[Strace, Root]),
            stage("inject", "inject --budget 30 --seed {3n+2}", &[Strace, Root]),
            stage("inject", "inject --budget 15 --seed 9", &[Strace, Root]),
            stage("damage", "damage --seed {n}", &[]),
            stage("kill", "kill --budget 15 --seed {n}", &[]),
            stage("power-cut", "power-cut --seed {n}", &[LoopDisks, Java, Maven]),
            stage("file-systems", "file-systems", &[FileSystems]),
            stage("schedules", "schedules --seed {n}", &[]),
            stage("raft-example", "raft-example --seed {n}", &[]),
        ],
        inputs: &[
            CratesAndBelow(&["store"]),
            Paths(
                "",
                &["store/tests/shortages", "store/examples-raft", "log-manager/log/schedules"],
            ),
            Paths(CHECKS, &["crash", "inject", "kill", "power_cut", "store_calls", "test_data"]),
            Paths(CHECKS, &["damage", "file_systems"]),
            Paths("xtask/histories/src", &["clock", "setup", "tables"]),
            Paths(RUNNER, &["raft_example", "schedules.rs", "schedules/rustc.sh", "shortages"]),
            RIG,
        ],
    },
    Campaign {
        name: "consistency",
        stages: &[
            stage("load", "load", &[]),
            stage("partitions", "many-partitions", &[]),
            stage("histories", "histories --seed {n}", &[]),
            stage("years", "years --count 10 --seed {n}", &[]),
        ],
        inputs: &[
            Crates(&["store", "log-manager/log", "cleaner", "distributed/tiered"]),
            Crates(&["log-manager", "distributed/replication"]),
            Paths("xtask", &["histories", "src/histories", "years", "src/years"]),
            Paths("xtask", &["checks/src/load", "bench/src/many_partitions"]),
        ],
    },
    Campaign {
        name: "kafka",
        stages: &[
            stage("schemas", "schemas --check", KAFKA),
            stage("live", "live", KAFKA),
            stage("oracle", "oracle --seed {n}", &[Java, Maven, Root]),
        ],
        inputs: &[
            CratesAndBelow(&["cli"]),
            Paths("", &["metadata/tests", "log-manager/node/tests/golden", "broker/tests/golden"]),
            Paths(CHECKS, &["conformance", "golden", "live", "oracle", "schemas"]),
            RIG,
        ],
    },
    Campaign {
        name: "broker",
        stages: &[
            stage("alerts", "alerts", &[Promtool]),
            stage("faults", "cluster --faults 5 --seed {n}", KAFKA),
            stage("faults", "cluster --faults 3 --native --seed {n}", KAFKA),
            stage("clients", "clients", CLIENTS),
            stage("soak", "clients --soak 20", CLIENTS),
            stage("cluster", "cluster --seed {n}", CLIENTS),
            stage(
                "cluster",
                "cluster --oldest --only replication,admin,configs,disks,native,quorum",
                KAFKA,
            ),
            stage("stall", "file-systems --stall", &[FileSystems, Java, Maven]),
            stage("strace", "strace", &[Strace]),
        ],
        inputs: &[
            Crates(&[
                "broker",
                "broker/auth",
                "distributed/replication",
                "metadata",
                "zerocopy-net",
            ]),
            Crates(&["log-manager", "log-manager/log", "log-manager/node"]),
            Crates(&["log-manager/tasks", "log-manager/validation"]),
            Paths("broker", &["clients", "tests/it/zero_copy"]),
            Paths("", &["docs/alerts", "zerocopy-net/tests/it/strace", "xtask/testkit/src/strace"]),
            Paths(CHECKS, &["clients", "cluster", "file_systems/stall", "tiered/interop"]),
            Paths(RUNNER, &["alerts", "strace"]),
            RIG,
        ],
    },
    Campaign {
        name: "backup",
        stages: &[
            stage("test-cloud", "test cloud", &[]),
            stage("tiered", "tiered", KAFKA),
            stage("drills", "drills", KAFKA),
            stage("doctor", "drills --doctor", KAFKA),
            stage("model", "backups --seed {n}", &[]),
        ],
        inputs: &[
            Crates(&["cli", "distributed/tiered", "log-manager/repair"]),
            Paths("", &["broker/src/tiered", "store/src/disk/tiering", "docs/guides/backup.md"]),
            Paths("", &["broker/src/settings/tiered", "broker/src/cluster/copy"]),
            Paths("store", &["src/services/backup", "src/log/backup_copy", "examples/tiered_log"]),
            Paths(CHECKS, &["drills", "tiered"]),
            Paths("", &["cli/tests/it/prop_backup", "xtask/src/backups"]),
            Paths("", &["cli/tests/cloud", "distributed/tiered/tests/cloud", "xtask/src/test"]),
            RIG,
        ],
    },
    Campaign {
        name: "fuzz",
        stages: &[stage("fuzz", "fuzz --budget 1800 --seed {n}", &[Cxx])],
        inputs: &[
            CratesAndBelow(&["log-manager", "key-index", "broker/auth"]),
            Paths("xtask", &["fuzz", "checks/src/fuzz"]),
        ],
    },
    Campaign {
        name: "properties",
        stages: &[
            stage("test-random", "test random --seed {n}", &[]),
            stage("handover", "handover --seed {n}", &[]),
        ],
        inputs: &[
            CratesAndBelow(&["cli", "store", "distributed/replication", "zerocopy-net"]),
            Tests,
            Paths("xtask", &["src/handover", "src/release", "src/test", "testkit", "upgrades"]),
        ],
    },
    Campaign {
        name: "packaging",
        stages: &[
            stage("docs", "docs", &[]),
            stage("macos", "macos", &[MacosTarget]),
            stage("msrv", "msrv", &[Tool::OldestRust]),
            stage("targets", "targets", &[Tool::CrossRust, Tool::Aarch64]),
            stage("minimal", "minimal", &[]),
            stage("features", "features", &[Hack]),
            stage("packaged", "packaged", &[]),
            stage("git", "git-dependency", &[]),
            stage("test-all", "test all-features", ALL_TESTS),
            stage("fallbacks", "fallbacks", ALL_TESTS),
        ],
        inputs: &[
            Interfaces,
            Crates(&["platform"]),
            Paths("store/guides", &["embedding.md", "durability.md"]),
            Paths("xtask", &["no-codecs", "no-std", "outside"]),
            Paths(RUNNER, &["git_dependency", "minimal"]),
            Paths(RUNNER, &["docs", "features", "packaged", "portable", "targets", "test"]),
        ],
    },
    Campaign {
        name: "checkers",
        // A short search does not catch every mutant with every seed, so these seeds are fixed.
        stages: &[
            stage("mutants", "crash --mutants", &[Strace]),
            stage("mutants", "schedules --mutants", &[]),
            stage("mutants", "simulate --mutants", &[]),
            stage("mutants", "cluster --mutant", KAFKA),
            stage("mutants", "model-mutants", &[]),
        ],
        // These stages test the checkers, so no product source is an input. The gate's `patches`
        // stage fails if a mutant no longer applies.
        inputs: &[
            Paths("", &["distributed/replication/tests", "log-manager/log/schedules"]),
            Paths("", &["cli/tests/it/prop_backup", "xtask/histories"]),
            Paths("", &["cleaner/tests/it/prop_handover", "xtask/years"]),
            Paths("", &["log-manager/tests/it/prop_handover", "xtask/upgrades"]),
            Paths(CHECKS, &["cluster/faults", "crash", "store_calls", "test_data"]),
            Paths(RUNNER, &["model_mutants", "patch", "schedules", "simulate"]),
            RIG,
        ],
    },
];
