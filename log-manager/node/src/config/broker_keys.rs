//! Selects the broker keys that the log layer does not read from Kafka's key table.

use super::BrokerConfig;
use super::synonyms::SYNONYMS;
use crate::config_def::{DYNAMIC_ONLY, TABLE};

/// The keys, sorted. They are selected at compile time, because the list is a public constant.
pub(super) const OTHER: &[&str] = SELECTED.0.split_at(SELECTED.1).0;

const SELECTED: &([&str; 400], usize) = &{
    let (mut keys, mut count, mut rows) = ([""; 400], 0, TABLE);
    while !rows.is_empty() {
        let (resource, rest) = split(split(rows, b'\t').1, b'\t');
        let (name, rest) = split(rest, b'\t');
        let is_read = contains(BrokerConfig::KEYS, name) || is_synonym(name);
        if contains(&["broker"], resource) && !is_read && !contains(DYNAMIC_ONLY, name) {
            keys[count] = name;
            count += 1;
        }
        rows = split(rest, b'\n').1;
    }
    (keys, count)
};

const fn split(text: &str, separator: u8) -> (&str, &str) {
    let (bytes, mut at) = (text.as_bytes(), 0);
    while bytes[at] != separator {
        at += 1;
    }
    (text.split_at(at).0, text.split_at(at + 1).1)
}

const fn contains(mut keys: &[&str], name: &str) -> bool {
    while let [key, rest @ ..] = keys {
        if key.eq_ignore_ascii_case(name) {
            return true;
        }
        keys = rest;
    }
    false
}

const fn is_synonym(name: &str) -> bool {
    let mut row = 0;
    while row < SYNONYMS.len() {
        let mut keys = SYNONYMS[row].0;
        while let [(key, _), rest @ ..] = keys {
            if key.eq_ignore_ascii_case(name) {
                return true;
            }
            keys = rest;
        }
        row += 1;
    }
    false
}
