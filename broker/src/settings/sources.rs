//! Merges the config file, `--set` and `--data` into the static config.

use std::io;
use std::path::Path;

use alluvium_log_manager::ServerProperties;
use alluvium_recovery::{FileError, Properties};

use super::{Args, SettingsError, providers};

/// Returns the static config with lower-case keys, and the keys that were written with capitals.
pub(super) fn read(args: &Args) -> Result<(ServerProperties, Vec<String>), SettingsError> {
    let file = args.config.as_deref().map(read_file).transpose()?.unwrap_or_default();
    let mut pairs: Vec<_> = file.iter().collect();
    for pair in &args.set {
        let split = pair.split_once('=');
        pairs.push(split.ok_or_else(|| SettingsError::value("--set", pair, "KEY=VALUE"))?);
    }
    let data = args.data.as_deref().map(Path::to_string_lossy);
    pairs.extend(data.as_deref().map(|dir| ("log.dirs", dir)));
    let keys = pairs.iter().map(|it| it.0.trim().to_owned());
    let capitalized = keys.filter(|key| key.bytes().any(|it| it.is_ascii_uppercase())).collect();
    let pairs = pairs.into_iter().map(|(key, value)| (key.to_ascii_lowercase(), value));
    let config = providers::resolve_static(&pairs.collect());
    match config.get("log.dirs").or_else(|| config.get("log.dir")) {
        None => Err(SettingsError::value("--data", "missing", "a log directory")),
        Some(dirs) if data.is_none() && dirs.contains("${") => {
            Err(SettingsError::value("log.dirs", dirs, "no unresolved `${...}` reference"))
        }
        Some(_) => Ok((config, capitalized)),
    }
}

fn read_file(path: &Path) -> Result<Properties, SettingsError> {
    Properties::read(path).map_err(|error| match error {
        FileError::Corrupt { path, source, .. } => SettingsError::Damaged { path, source },
        FileError::Io { path, source, .. } => SettingsError::Read { path, source },
        other => SettingsError::Read { path: path.into(), source: io::Error::other(other) },
    })
}
