//! Reduces a response to the part that two brokers can have in common.

use std::collections::BTreeSet;

use serde_json::{Value, json};

pub(super) const TOPIC_AUTHORIZATION_FAILED: i64 = 29;
const GROUP_AUTHORIZATION_FAILED: i64 = 30;
const NOT_LEADER_OR_FOLLOWER: i64 = 6;

/// The authorization errors for topics, groups, the cluster and transactional IDs.
const DENIALS: [i64; 4] = [TOPIC_AUTHORIZATION_FAILED, GROUP_AUTHORIZATION_FAILED, 31, 53];

/// The other errors that Kafka returns before it looks for the coordinator:
/// `UNKNOWN_TOPIC_OR_PARTITION`, `OPERATION_NOT_ATTEMPTED` and `UNKNOWN_TOPIC_ID`.
const EARLY_ERRORS: [i64; 3] = [3, 55, 100];

/// The part of a response that is compared. Order and error messages are never compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// Everything except for these fields.
    Except(&'static [&'static str]),
    /// Everything except for a partition's index, and its state after it passed authorization.
    Partitions,
    /// The errors that precede the coordinator, or a result that is specific to one broker.
    Denials,
    /// The group's denial. Kafka reports the topics' denials only on the coordinator.
    GroupDenial,
}

impl Scope {
    pub(super) const ALL: Self = Self::Except(&[]);

    /// Returns the compared part of a response. A closed connection stays null.
    pub(super) fn reduce(self, response: &Value) -> Value {
        let kept = match self {
            _ if response.is_null() => return Value::Null,
            Self::Denials => [&DENIALS[..], &EARLY_ERRORS].concat(),
            Self::GroupDenial => vec![GROUP_AUTHORIZATION_FAILED],
            Self::Except(_) | Self::Partitions => return self.normalize(response),
        };
        json!(errors(response).into_iter().filter(|it| kept.contains(&it.1)).collect::<Vec<_>>())
    }

    fn normalize(self, value: &Value) -> Value {
        const INDEXES: [&str; 3] = ["index", "partition", "partitionIndex"];
        let ignored = match self {
            Self::Except(fields) => fields,
            _ => &["index", "partition", "partitionIndex", "nodeEndpoints"],
        };
        match value {
            Value::Array(items) => {
                let mut items: Vec<_> = items.iter().map(|it| self.normalize(it)).collect();
                items.sort_by_cached_key(Value::to_string);
                items.into()
            }
            Value::Object(fields) => {
                let is_partition = INDEXES.iter().any(|it| fields.contains_key(*it));
                let has_passed = matches!(code(value), Some(0 | NOT_LEADER_OR_FOLLOWER));
                if self == Self::Partitions && is_partition && has_passed {
                    return "passed authorization".into();
                }
                let is_compared = |key| key != "errorMessage" && !ignored.contains(&key);
                let compared = fields.iter().filter(|(key, _)| is_compared(key.as_str()));
                compared.map(|(key, field)| (key.clone(), self.normalize(field))).collect()
            }
            _ => value.clone(),
        }
    }
}

/// Returns whether a response has an authorization error.
pub(super) fn is_denied(response: &Value) -> bool {
    errors(response).iter().any(|it| DENIALS.contains(&it.1))
}

/// Returns each error code with the names of the resources that enclose it.
pub(super) fn errors(response: &Value) -> BTreeSet<(String, i64)> {
    let mut found = BTreeSet::new();
    collect_errors(response, "", &mut found);
    found
}

fn collect_errors(value: &Value, path: &str, found: &mut BTreeSet<(String, i64)>) {
    let keys = ["name", "groupId", "key", "transactionalId"];
    let name = keys.iter().find_map(|it| value[it].as_str());
    let path = name.map_or_else(|| path.to_owned(), |name| format!("{path}/{name}"));
    found.extend(code(value).filter(|it| *it != 0).map(|it| (path.clone(), it)));
    let fields = value.as_object().into_iter().flat_map(|it| it.values());
    for child in fields.chain(value.as_array().into_iter().flatten()) {
        collect_errors(child, &path, found);
    }
}

fn code(value: &Value) -> Option<i64> {
    value["errorCode"].as_i64().or_else(|| value["partitionErrorCode"].as_i64())
}
