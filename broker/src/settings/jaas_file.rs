//! The login configuration file that `--jaas-config` names.

use std::path::Path;

use alluvium_auth::jaas::{self, LoginModule, Sections};
use alluvium_auth::sasl::{self, Mechanism};
use alluvium_auth::{Config, ConfigError, text};

use super::Channel;

const FLAG: &str = "--jaas-config";

/// A parsed file. The default has no sections.
#[derive(Clone, Debug, Default)]
pub(super) struct JaasFile {
    path: String,
    sections: Sections,
}

impl JaasFile {
    pub(super) fn read(path: &Path) -> Result<Self, ConfigError> {
        let path = path.to_string_lossy().into_owned();
        let sections = jaas::parse_file(&text::read(FLAG, &path)?)
            .map_err(|error| ConfigError::new(FLAG, format!("{path}: {error}")))?;
        Ok(Self { path, sections })
    }

    /// Returns a channel's login modules for a mechanism, from `config` or else from this file.
    pub(super) fn login_modules(
        &self,
        channel: &Channel,
        config: &Config,
        mechanism: Mechanism,
    ) -> Result<Vec<LoginModule>, ConfigError> {
        let modules = sasl::login_modules((&channel.name, config), mechanism, &self.sections);
        modules.map_err(|error| match &*error.key {
            FLAG => ConfigError::new(FLAG, format!("{}: {}", self.path, error.reason)),
            _ => error,
        })
    }
}
