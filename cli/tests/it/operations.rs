//! `docs/reference/operations.md` and the alert rules against the code: pitfalls and metric names.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use testkit::files_below;

use crate::doctor::pitfall_ids;

fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn page() -> String {
    fs::read_to_string(workspace().join("docs/reference/operations.md")).unwrap()
}

/// The part of the page below a heading of the second level.
fn part(heading: &str) -> String {
    let page = page();
    let (_, rest) = page.split_once(&format!("\n## {heading}\n")).unwrap();
    rest.split("\n## ").next().unwrap().to_owned()
}

#[test]
fn every_pitfall_of_the_doctor_has_an_entry_and_every_entry_a_pitfall() {
    let known: Vec<String> = pitfall_ids();
    let part = part("Pitfalls");
    let entries: Vec<&str> = part.split("\n### ").skip(1).collect();
    let headings: Vec<&str> = entries.iter().map(|entry| entry.lines().next().unwrap()).collect();
    assert_eq!(headings, known, "in the doctor's order");
    for entry in entries {
        for word in ["Check:", "Remedy:"] {
            assert!(entry.contains(word), "{word} is missing in {entry}");
        }
    }
}

/// Names that the crates give their metrics: constants in modules called `metrics`.
fn emitted() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for folder in ["log-manager", "log-manager/log", "cleaner", "zerocopy-net"] {
        for file in files_below(&workspace().join(folder).join("src")) {
            if file.file_name().unwrap() != "metrics.rs" {
                continue;
            }
            for line in fs::read_to_string(file).unwrap().lines() {
                let Some((_, rest)) = line.split_once(": &str = \"") else { continue };
                names.insert(rest.split('"').next().unwrap().to_owned());
            }
        }
    }
    names
}

fn rules() -> String {
    fs::read_to_string(workspace().join("docs/alerts/rules.yml")).unwrap()
}

/// The values of a key in the rules.
fn values(rules: &str, key: &str) -> Vec<String> {
    let lines = rules.lines().map(|line| line.trim_start().trim_start_matches("- "));
    lines.filter_map(|line| Some(line.strip_prefix(key)?.trim().to_owned())).collect()
}

#[test]
fn every_metric_has_an_alert_and_every_alert_a_metric_that_is_emitted() {
    let emitted = emitted();
    assert!(emitted.contains("log_offline_dirs"), "{emitted:?}");
    let rules = rules();
    let used: BTreeSet<String> = rules
        .lines()
        .filter(|line| !line.contains('#') && !line.contains("annotations:"))
        .flat_map(|expr| expr.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'))
        .filter(|word| word.starts_with("log_") || word.starts_with("net_"))
        .map(str::to_owned)
        .collect();
    let missing: Vec<_> = emitted.difference(&used).collect();
    assert!(missing.is_empty(), "no alert for {missing:?}");
    let unknown: Vec<_> = used.difference(&emitted).collect();
    assert!(unknown.is_empty(), "the rules use {unknown:?}, which no crate emits");
}

#[test]
fn every_rule_has_all_its_parts_and_a_name_of_its_own() {
    let rules = rules();
    let alerts = values(&rules, "alert:");
    let names: BTreeSet<_> = alerts.iter().collect();
    assert_eq!(names.len(), alerts.len());
    for key in ["expr:", "for:", "labels:", "annotations:"] {
        assert_eq!(values(&rules, key).len(), alerts.len(), "{key}");
    }
}
