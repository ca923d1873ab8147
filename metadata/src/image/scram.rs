//! A user's SCRAM credential.

use std::fmt;

use crate::{Message, MetadataError};

/// The values with which a server verifies a password (RFC 5802). `Debug` omits the secrets.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScramCredential {
    /// The salt of the password hash.
    pub salt: Vec<u8>,
    /// The hash of the client key.
    pub stored_key: Vec<u8>,
    /// The key with which the server proves its identity.
    pub server_key: Vec<u8>,
    /// The iteration count of the password hash.
    pub iterations: i32,
}

impl ScramCredential {
    pub(super) fn new(record: &Message) -> Result<Self, MetadataError> {
        let bytes = |name| record.get::<&[u8]>(name).map(<[u8]>::to_vec);
        Ok(Self {
            salt: bytes("Salt")?,
            stored_key: bytes("StoredKey")?,
            server_key: bytes("ServerKey")?,
            iterations: record.get("Iterations")?,
        })
    }
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramCredential")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}
