//! Key stores and trust stores in the formats PEM, PKCS12 and JKS.

mod der;

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use p12_keystore::{KeyStoreEntry, Pkcs12Archive, Pkcs12ImportPolicy};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const JKS_MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const JKS_DIGEST_BYTES: usize = 20;
const DER_SEQUENCE: u8 = 0x30;
const TO_PKCS12: &str = "convert it with `keytool -importkeystore -srckeystore OLD -destkeystore \
                         NEW.p12 -deststoretype PKCS12`";

/// The reason that a store cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The store has no bytes.
    #[error("the file is empty")]
    Empty,
    /// The content has an unknown format.
    #[error(
        "the format is not PKCS12, JKS, or PEM in UTF-8 or in UTF-16 with a byte order mark; save \
         a PEM file as UTF-8, and for another store, {TO_PKCS12}"
    )]
    Format,
    /// The store ends early or has an invalid structure.
    #[error("the store is incomplete or corrupt")]
    Corrupt,
    /// The integrity check failed.
    #[error("the store's password is wrong or missing, or the store is corrupt")]
    Password,
    /// The private key cannot be decrypted.
    #[error("the private key cannot be decrypted; check `ssl.key.password`")]
    KeyPassword,
    /// The private key has an obsolete encryption.
    #[error(
        "the private key's encryption is not supported; convert it with `openssl pkcs8 -topk8 \
         -v1 PBE-SHA1-3DES -provider default -provider legacy -in OLD.pem -out NEW.pem`, and \
         append the certificates: `sed -n '/BEGIN CERT/,/END CERT/p' OLD.pem >>NEW.pem`"
    )]
    KeyEncryption,
    /// The `jks` crate supports only Latin-1 passwords.
    #[error("a JKS password must be Latin-1; {TO_PKCS12}")]
    WidePassword,
    /// A PKCS12 store cannot be decoded.
    #[error("{0}; if Java reads this store, {TO_PKCS12}")]
    Pkcs12(p12_keystore::error::Error),
}

/// The passwords of a store.
#[derive(Clone, Copy, Default)]
#[expect(clippy::exhaustive_structs, reason = "the formats have no other password")]
pub struct Passwords<'a> {
    /// Protects the store. Without it, a JKS store's integrity is not checked, as in Java.
    pub store: Option<&'a str>,
    /// Protects a PEM or JKS private key. Defaults to the store's password.
    pub key: Option<&'a str>,
}

impl fmt::Debug for Passwords<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Passwords").finish_non_exhaustive()
    }
}

/// The content of a store.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Store {
    /// The private key with the first alias, unless only certificates were requested.
    pub key: Option<PrivateKeyDer<'static>>,
    /// That key's certificate, followed by its issuers.
    pub chain: Vec<CertificateDer<'static>>,
    /// The certificates that Java trusts when this is a trust store.
    pub trusted: Vec<CertificateDer<'static>>,
}

impl Store {
    /// Parses a store. Like Java, this detects the format from the content.
    ///
    /// # Errors
    ///
    /// Fails on an unknown format, corruption or a wrong password.
    pub fn parse(
        bytes: &[u8],
        passwords: Passwords<'_>,
        with_key: bool,
    ) -> Result<Self, StoreError> {
        let mut store = Self::default();
        let text = crate::text::decode(bytes);
        if bytes.starts_with(&JKS_MAGIC) {
            store.read_jks(bytes, passwords, with_key)?;
        } else if text.contains("-----BEGIN ") {
            store.read_pem(&text, passwords, with_key)?;
        } else if bytes.first() == Some(&DER_SEQUENCE) {
            store.read_pkcs12(bytes, passwords, with_key)?;
        } else if bytes.is_empty() {
            return Err(StoreError::Empty);
        } else {
            return Err(StoreError::Format);
        }
        if let (Some(key), Some(certificate)) = (&mut store.key, store.chain.first())
            && let Some(complete) = der::with_public_key(key, certificate)
        {
            *key = complete;
        }
        Ok(store)
    }

    /// Reads PEM blocks. A properties file joins their lines, which other parsers reject.
    fn read_pem(
        &mut self,
        text: &str,
        passwords: Passwords<'_>,
        with_key: bool,
    ) -> Result<(), StoreError> {
        for block in text.split("-----BEGIN ").skip(1) {
            let (label, rest) = block.split_once("-----").ok_or(StoreError::Corrupt)?;
            let (body, _) = rest.split_once("-----END ").ok_or(StoreError::Corrupt)?;
            let is_key = label.ends_with("PRIVATE KEY") && with_key && self.key.is_none();
            if is_key && body.contains("Proc-Type:") {
                return Err(StoreError::KeyEncryption);
            }
            let body: String = body.split_whitespace().collect();
            let der = || STANDARD.decode(&body).map_err(|_quotes_input| StoreError::Corrupt);
            match label {
                "CERTIFICATE" => self.chain.push(der()?.into()),
                "ENCRYPTED PRIVATE KEY" if is_key => {
                    let password = passwords.key.or(passwords.store).unwrap_or_default();
                    self.decrypt_key(&der()?, password)?;
                }
                _ if is_key => self.set_key(&der()?)?,
                _ => {}
            }
        }
        self.trusted.clone_from(&self.chain);
        Ok(())
    }

    fn decrypt_key(&mut self, encrypted: &[u8], password: &str) -> Result<(), StoreError> {
        use p12_keystore::error::Error::UnsupportedEncryptionScheme;

        if let Ok(info) = pkcs8::EncryptedPrivateKeyInfoRef::try_from(encrypted)
            && info.encryption_algorithm.pbes2().is_some()
        {
            let key = info.decrypt(password).map_err(|_failed| StoreError::KeyPassword)?;
            return self.set_key(key.as_bytes());
        }
        // Java reads only the schemes of PKCS12, which `pkcs8` lacks.
        let store = der::as_pkcs12(encrypted).ok_or(StoreError::KeyEncryption)?;
        let keys = Pkcs12Archive::from_pkcs12(&store, password).map_err(|error| match error {
            UnsupportedEncryptionScheme => StoreError::KeyEncryption,
            _ => StoreError::KeyPassword,
        })?;
        self.set_key(keys.keys.first().ok_or(StoreError::KeyPassword)?.key.as_der())
    }

    fn read_pkcs12(
        &mut self,
        bytes: &[u8],
        passwords: Passwords<'_>,
        with_key: bool,
    ) -> Result<(), StoreError> {
        let password = passwords.store.unwrap_or_default();
        let store =
            p12_keystore::KeyStore::from_pkcs12(bytes, password, Pkcs12ImportPolicy::Strict);
        let store = store.map_err(|error| match error {
            p12_keystore::error::Error::MacError(_) => StoreError::Password,
            other => StoreError::Pkcs12(other),
        })?;
        let convert = |it: &p12_keystore::Certificate| CertificateDer::from(it.as_der().to_vec());
        for (_, entry) in store.entries() {
            match entry {
                KeyStoreEntry::Certificate(certificate) => self.trusted.push(convert(certificate)),
                KeyStoreEntry::PrivateKeyChain(it) => {
                    self.trusted.extend(it.certs().first().map(convert));
                }
                KeyStoreEntry::Secret(_) => {}
            }
        }
        if let Some((_, entry)) = store.private_key_chain().filter(|_| with_key) {
            self.chain = entry.certs().iter().map(convert).collect();
            self.set_key(entry.key().as_der())?;
        }
        Ok(())
    }

    fn read_jks(
        &mut self,
        bytes: &[u8],
        passwords: Passwords<'_>,
        with_key: bool,
    ) -> Result<(), StoreError> {
        let latin1 = |password: Option<&str>| {
            let bytes = password.unwrap_or_default().chars().map(u8::try_from);
            bytes.collect::<Result<Vec<_>, _>>().map_err(|_wide| StoreError::WidePassword)
        };
        check_jks_lengths(bytes).ok_or(StoreError::Corrupt)?;
        let options = jks::KeyStoreOptions {
            ordered_aliases: true,
            case_exact_aliases: true,
            ..Default::default()
        };
        let mut store = jks::KeyStore::with_options(options);
        match store.load(bytes, &latin1(passwords.store)?) {
            Err(jks::KeyStoreError::InvalidDigest) if passwords.store.is_some() => {
                return Err(StoreError::Password);
            }
            // The entries are loaded before the digest is checked.
            Ok(()) | Err(jks::KeyStoreError::InvalidDigest) => {}
            Err(_) => return Err(StoreError::Corrupt),
        }
        for alias in store.aliases() {
            let trusted = store.get_trusted_certificate_entry(&alias);
            self.trusted.extend(trusted.map(|it| it.certificate.content.into()));
            let Ok(chain) = store.get_private_key_entry_certificate_chain(&alias) else { continue };
            let chain: Vec<_> =
                chain.into_iter().map(|it| CertificateDer::from(it.content)).collect();
            self.trusted.extend(chain.first().cloned());
            if with_key && self.key.is_none() {
                let encrypted = store.get_raw_private_key_entry(&alias);
                if !encrypted.is_ok_and(|it| der::is_jks_key(&it.private_key)) {
                    return Err(StoreError::Corrupt);
                }
                let entry = store
                    .get_private_key_entry(&alias, &latin1(passwords.key.or(passwords.store))?);
                self.set_key(&entry.map_err(|_failed| StoreError::KeyPassword)?.private_key)?;
                self.chain = chain;
            }
        }
        Ok(())
    }

    fn set_key(&mut self, der: &[u8]) -> Result<(), StoreError> {
        self.key =
            Some(PrivateKeyDer::try_from(der).map_err(|_unknown| StoreError::Corrupt)?.clone_key());
        Ok(())
    }
}

/// Checks that every length fits the store, because the `jks` crate allocates before it reads.
fn check_jks_lengths(mut rest: &[u8]) -> Option<()> {
    fn number(rest: &mut &[u8], width: usize) -> Option<usize> {
        Some(rest.split_off(..width)?.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)))
    }
    fn skip_field(rest: &mut &[u8], width: usize) -> Option<()> {
        let len = number(rest, width)?;
        rest.split_off(..len).map(drop)
    }
    let rest = &mut rest;
    rest.split_off(..JKS_MAGIC.len())?;
    let has_types = number(rest, 4)? == 2;
    for _ in 0..number(rest, 4)? {
        let has_key = number(rest, 4)? == 1;
        skip_field(rest, 2)?; // alias
        rest.split_off(..8)?; // creation time
        let certificates =
            if has_key { skip_field(rest, 4).and_then(|()| number(rest, 4))? } else { 1 };
        for _ in 0..certificates {
            if has_types {
                skip_field(rest, 2)?;
            }
            skip_field(rest, 4)?;
        }
    }
    (rest.len() >= JKS_DIGEST_BYTES).then_some(())
}
