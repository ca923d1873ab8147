//! The API reference shows every call that the manager, the cleaner and the broker need.

use std::fs;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Returns the source of each file below `dir`, without its unit tests.
fn sources(dir: &str) -> Vec<String> {
    let files = testkit::files_below(&root().join(dir)).into_iter();
    let sources = files.map(|it| fs::read_to_string(it).unwrap());
    sources.map(|it| it.split("#[cfg(test)]\nmod tests {").next().unwrap().to_owned()).collect()
}

/// Returns the methods below `dir` that are hidden.
fn hidden_methods(dir: &str) -> Vec<String> {
    let sources = sources(dir);
    let items = sources.iter().flat_map(|it| it.split("    #[doc(hidden)]\n").skip(1));
    let methods = items.filter_map(|it| it.split_once("fn "));
    let methods = methods.filter(|(before, _)| !before.contains([';', '{']));
    methods.map(|(_, rest)| rest.split(['(', '<']).next().unwrap().to_owned()).collect()
}

#[test]
fn no_host_calls_a_hidden_method_of_a_log_or_a_manager() {
    let hosts = ["log-manager/src", "cleaner/src", "distributed/replication/src", "broker/src"];
    for (api, hosts) in [("log-manager/log/src", &hosts[..]), ("log-manager/src", &hosts[1..])] {
        let hidden = hidden_methods(api);
        assert!(hidden.len() > 3, "{api}: {hidden:?}");
        for host in hosts {
            let source = sources(host).concat();
            let is_called = |name: &&String| {
                source.contains(&format!(".{name}(")) || source.contains(&format!("Log::{name}"))
            };
            let called: Vec<_> = hidden.iter().filter(is_called).collect();
            assert!(called.is_empty(), "{host} needs {called:?}; list them in `hosting`");
        }
    }
}
