//! Compares the config validator with Kafka's verdicts, which `cargo xtask schemas` records.

use std::collections::BTreeMap;

use alluvium_node::config_def::Validator;

fn errors(settings: &str) -> Vec<String> {
    let mut values = BTreeMap::new();
    for setting in settings.split(';') {
        match setting.split_once('=') {
            Some((key, value)) => values.insert(key, value),
            None => values.remove(setting),
        };
    }
    let validator = Validator::new(values);
    [validator.check_values(), validator.check_topology()].concat()
}

#[test]
fn the_validator_refuses_the_configs_that_kafka_refuses() {
    let (mut header, mut wrong, mut count) = (Vec::new(), Vec::new(), 0);
    for line in include_str!("../golden/4.4.0/server-configs.tsv").lines() {
        let (cells, row) = line.split_once('\t').unwrap();
        if cells == "grid" {
            header = row.split('\t').collect();
            continue;
        }
        count += cells.len();
        for (cell, column) in cells.chars().zip(&header[1..]) {
            let errors = errors(&[header[0], row, column].concat());
            if errors.is_empty() != (cell == '+') {
                wrong.push(format!("{} {row}{column}: {errors:?}", header[0]));
            }
        }
    }
    assert!(count > 10_000 && wrong.is_empty(), "of {count} configs:\n{}", wrong.join("\n"));
}

#[test]
fn a_reference_is_valid_only_if_its_provider_is_declared() {
    let config = "process.roles=broker;node.id=${v:id};listeners=${v:a:b};\
                  controller.listener.names=C;controller.quorum.voters=1@h:${v:port}";
    assert_eq!(errors(config).len(), 3);
    assert_eq!(errors(&format!("{config};config.providers=file, v")), [""; 0]);
}
