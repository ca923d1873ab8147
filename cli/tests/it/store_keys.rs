//! The commands on a store that has key indexes and many logs.

use alluvium_store::{Record, Store};

use crate::fixture::Host;

#[test]
fn an_indexed_log_is_verified_backed_up_and_restored() {
    let host = Host::new();
    let store = Store::open(host.path("store")).unwrap();
    let logs: Vec<_> = (0..20).map(|it| store.log(&format!("t{it}")).unwrap()).collect();
    for keys in [["a", "b", "c"], ["d", "c", "e"]] {
        logs[0].append(keys.map(|it| Record::new(it, "value"))).unwrap();
        logs[0].raw().roll().unwrap();
    }
    assert_eq!(logs[0].key_records("c").count(), 2);
    (1..=2).for_each(|it| logs[0].trim(it).unwrap());
    let check = |name| {
        host.exits(0, "verify store");
        host.exits(0, &format!("backup store {name}.bucket"));
        host.exits(0, &format!("restore {name}.bucket {name}"));
        let log = Store::open(host.path(name)).unwrap().log("t0").unwrap();
        assert_eq!(["b", "c"].map(|it| log.key_records(it).map(Result::unwrap).count()), [0, 2]);
    };
    check("live");
    drop((store, logs));
    check("closed");
}
