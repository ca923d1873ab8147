//! The users that a JAAS config lists as `user_NAME="PASSWORD"`.

use std::collections::BTreeMap;
use std::fmt;

use rsasl::mechanisms::scram::tools::{derive_keys, hash_password};
use sha2::{Digest, Sha256, Sha512};
use subtle::ConstantTimeEq;

use super::Mechanism;
use crate::ConfigError;
use crate::jaas::LoginModule;

/// Kafka's default.
pub(super) const ITERATIONS: u32 = 4096;

const PROHIBITED: &str = "has a name or password with a character that RFC 4013 prohibits, such as a \
                          tab or an emoji; change it, or use SCRAM";

/// The values with which a server verifies a SCRAM client.
#[derive(Clone, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "RFC 5802 fixes the fields")]
pub struct ScramKeys {
    /// The iteration count of the password hash.
    pub iterations: u32,
    /// The salt of the password hash.
    pub salt: Vec<u8>,
    /// The hash of the client key.
    pub stored_key: Vec<u8>,
    /// The key with which the server proves its identity.
    pub server_key: Vec<u8>,
}

/// The users of one mechanism.
#[derive(Default)]
pub struct Users {
    /// The name and the password's digest, by normalized name. `rsasl` normalizes both (RFC 4013).
    plain: BTreeMap<String, (String, Vec<u8>)>,
    scram: BTreeMap<String, ScramKeys>,
}

impl Users {
    /// Collects the users of `modules`. For SCRAM, this hashes each password with a new salt.
    ///
    /// # Errors
    ///
    /// Fails if a PLAIN user cannot be normalized, or the system has no random numbers.
    pub fn new(mechanism: Mechanism, modules: &[LoginModule]) -> Result<Self, ConfigError> {
        let mut users = Self::default();
        // As in Kafka, the first module that has a user counts.
        for (key, password) in modules.iter().rev().flat_map(|it| &it.options) {
            let Some(name) = key.strip_prefix("user_") else { continue };
            let error = |reason| {
                ConfigError::new(
                    "sasl.jaas.config or --jaas-config",
                    format!("user {name:?} {reason}"),
                )
            };
            if mechanism == Mechanism::Plain {
                let prepared =
                    stringprep::saslprep(name).ok().zip(stringprep::saslprep(password).ok());
                let (key, password) = prepared.ok_or_else(|| error(PROHIBITED))?;
                users
                    .plain
                    .insert(key.into(), (name.to_owned(), Sha256::digest(&*password).to_vec()));
            } else {
                let keys = ScramKeys::new(mechanism, password)
                    .ok_or_else(|| error("got no random salt"))?;
                users.scram.insert(name.to_owned(), keys);
            }
        }
        Ok(users)
    }

    /// Returns the user's name as configured, if the password is right.
    pub(super) fn verify(&self, user: &str, password: &[u8]) -> Option<String> {
        let digest = Sha256::digest(password);
        let (name, expected) = self.plain.get(user)?;
        bool::from(digest.ct_eq(expected)).then(|| name.clone())
    }

    pub(super) fn scram_keys(&self, user: &str) -> Option<ScramKeys> {
        self.scram.get(user).cloned()
    }
}

impl ScramKeys {
    fn new(mechanism: Mechanism, password: &str) -> Option<Self> {
        let salt = super::scram::random()?.to_vec();
        macro_rules! derive {
            ($hash:ty) => {{
                let mut salted = Default::default();
                hash_password::<$hash>(password.as_bytes(), ITERATIONS, &salt, &mut salted);
                let (client_key, server_key) = derive_keys::<$hash>(&salted);
                (<$hash>::digest(client_key).to_vec(), server_key.to_vec())
            }};
        }
        let (stored_key, server_key) =
            if mechanism == Mechanism::ScramSha256 { derive!(Sha256) } else { derive!(Sha512) };
        Some(Self { iterations: ITERATIONS, salt, stored_key, server_key })
    }
}

impl fmt::Debug for ScramKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramKeys").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Users").finish_non_exhaustive()
    }
}
