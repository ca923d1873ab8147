//! Merges the config file, `--set` and `--data` into the static config.

use std::io;
use std::path::Path;

use alluvium_log_manager::node::ServerProperties;
use alluvium_recovery::{FileError, Properties};

use super::unsupported::refusal;
use super::{Args, SettingsError, list, providers};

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
    check_latin1_directories(&config)?;
    match config.get("log.dirs").or_else(|| config.get("log.dir")) {
        None => Err(SettingsError::value("--data", "missing", "a log directory")),
        Some(dirs) if data.is_none() && dirs.contains("${") => {
            Err(SettingsError::value("log.dirs", dirs, "no unresolved `${...}` reference"))
        }
        // Quotes are part of a value, so the broker would create a directory named `"`.
        Some(dirs) if dirs.starts_with(['"', '\'']) && !list(dirs).any(is_directory) => {
            Err(SettingsError::value("log.dirs", dirs, "paths without quotes"))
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

/// Fails if a directory exists under the name that a path has when its bytes are read as Latin-1.
///
/// Kafka reads its config as Latin-1, so with `log.dirs=/données` in UTF-8 it stores the logs in
/// `/donnÃ©es`. Starting on `/données` would serve none of them.
fn check_latin1_directories(config: &ServerProperties) -> Result<(), SettingsError> {
    for (key, value) in config.iter() {
        // The objects of a directory bucket are in the subdirectory that the prefix names.
        let root = config.get("rsm.config.storage.root").filter(|_| key == "rsm.config.key.prefix");
        for name in list(value).filter(|it| !it.is_ascii()) {
            let latin1: String = name.bytes().map(char::from).collect();
            let path = |name: &str| Path::new(root.unwrap_or_default()).join(name);
            // A value is trimmed, and the last byte of `à` is a no-break space in Latin-1.
            if let Some(found) = [&*latin1, latin1.trim()].into_iter().find(|it| path(it).is_dir())
            {
                let escaped: String = found.chars().map(java_escape).collect();
                let reason = format!(
                    "the directory {found:?} exists, which is {name:?} read as Latin-1; to keep \
                     using it, write {escaped} in the config file"
                );
                return Err(refusal(key, &reason));
            }
        }
    }
    Ok(())
}

/// Returns a Latin-1 character as a properties file spells it in any encoding.
fn java_escape(letter: char) -> String {
    if letter.is_ascii() { letter.into() } else { format!("\\u{:04x}", u32::from(letter)) }
}

fn is_directory(path: &str) -> bool {
    Path::new(path).is_dir()
}
