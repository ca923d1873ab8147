//! Validates `--config` as Kafka does at startup.

use std::fs;

use alluvium_log_manager::config::config_def::Validator;
use alluvium_log_manager::node::{NodeKind, ServerProperties};
use alluvium_recovery::Properties;

use super::Finding;
use super::pitfall::Pitfall;

/// The part of a config that Kafka's rules apply to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// The config is not a KRaft node's.
    Nothing,
    /// The file is an excerpt, so a missing key is no error.
    Values,
    Everything,
}

impl Scope {
    pub(super) fn of(server: &ServerProperties, kind: NodeKind) -> Self {
        let has = |key| server.get(key).is_some();
        let has_roles = has("process.roles");
        let quorum = [
            "controller.listener.names",
            "controller.quorum.bootstrap.servers",
            "controller.quorum.voters",
            "zookeeper.connect",
        ];
        if kind != NodeKind::Kraft && !has_roles {
            Self::Nothing
        } else if quorum.into_iter().any(has) || (has_roles && has("listeners")) {
            Self::Everything
        } else {
            Self::Values
        }
    }
}

/// Returns the reasons for which Kafka refuses the config.
pub(super) fn check(server: &ServerProperties, kind: NodeKind) -> Vec<Finding> {
    let scope = Scope::of(server, kind);
    let Some(path) = server.path().filter(|_| scope != Scope::Nothing) else { return Vec::new() };
    // Unlike `ServerProperties`, Kafka reads every file as Latin-1. A pipe cannot be read again.
    let bytes = path.is_file().then(|| fs::read(path).ok()).flatten();
    let literal = bytes.as_ref().and_then(|it| Properties::parse(it).ok());
    let validator = match &literal {
        Some(file) if scope == Scope::Everything => Validator::new(file.iter()),
        _ => Validator::new(server.iter()),
    };
    let mut errors = validator.check_values();
    if scope == Scope::Everything {
        errors.extend(validator.check_topology());
    }
    let has_mark = bytes.is_some_and(|it| matches!(it.first(), Some(0xef | 0xfe | 0xff)));
    let hint = if has_mark { "; the file has a byte order mark, so save it as ASCII" } else { "" };
    errors.into_iter().map(|it| Finding::new(Pitfall::StartupFailure, path, it + hint)).collect()
}
