//! Fixed programs in which a new default or a dropped limit must delete no record.

use crate::program::{HOUR_MS, Keys, Owner, POLICY, Program, Run, SIZE, TIME};

pub fn all() -> [Program; 4] {
    let import = || log(&[(SIZE, "900000000")]);
    let serve = || manager("a-0", &[(TIME, "3600000")]);
    [
        program("a shorter default", 2, vec![import(), serve(), import(), serve()]),
        program(
            "a compacting default",
            2,
            vec![log(&[(TIME, "-1")]), manager("a-0", &[(POLICY, "compact")])],
        ),
        program("a purge", 2, vec![log(&[(TIME, "1000")]), log(&[])]),
        program("a setup run", 240, vec![manager("a-0", &[(TIME, "-1")]), manager("b-0", &[])]),
    ]
}

fn program(name: &str, age_hours: i64, runs: Vec<Run>) -> Program {
    let upgrades_at = vec![0, runs.len() / 2];
    Program { name: name.into(), age_ms: age_hours * HOUR_MS, runs, upgrades_at }
}

fn log(config: &[(&str, &str)]) -> Run {
    Run { owner: Owner::Log(Some(keys(config))), partition: "a-0".into(), change: None }
}

fn manager(partition: &str, defaults: &[(&str, &str)]) -> Run {
    let owner = Owner::Manager { defaults: keys(defaults), declared: Keys::new() };
    Run { owner, partition: partition.into(), change: None }
}

fn keys(pairs: &[(&str, &str)]) -> Keys {
    pairs.iter().map(|&(key, value)| (key.into(), value.into())).collect()
}
