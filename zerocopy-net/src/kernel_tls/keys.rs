//! Encodes session keys as the `tls12_crypto_info_*` structs of `linux/tls.h`.

use std::os::fd::AsFd;

use alluvium_platform::socket::{TlsDirection, set_tls_keys};
use rustls::ConnectionTrafficSecrets;

use super::KernelTlsError;

/// The TLS versions that Linux supports.
#[derive(Clone, Copy, Debug)]
pub(super) enum Version {
    V1_2,
    V1_3,
}

/// The `TLS_CIPHER_*` constants.
const AES_GCM_128: u16 = 51;
const AES_GCM_256: u16 = 52;
const CHACHA20_POLY1305: u16 = 54;

/// The length of the IV prefix that the kernel calls the salt.
const SALT_BYTES: usize = 4;

/// Installs the keys for one direction and returns the size of their struct.
pub(super) fn install(
    socket: impl AsFd,
    direction: TlsDirection,
    version: Version,
    (sequence, secrets): &(u64, ConnectionTrafficSecrets),
) -> Result<usize, KernelTlsError> {
    let info = crypto_info(version, *sequence, secrets).ok_or(KernelTlsError::Cipher)?;
    set_tls_keys(socket, direction, &info).map_err(KernelTlsError::Keys)?;
    Ok(info.len())
}

/// Returns an all-zero TLS 1.3 key for each cipher, to test for kernel support.
#[cfg(feature = "tokio")]
pub(super) fn probes() -> [Vec<u8>; 3] {
    [(AES_GCM_128, 16), (AES_GCM_256, 32), (CHACHA20_POLY1305, 32)]
        .map(|(cipher, len)| encode(Version::V1_3, cipher, &[0; 32][..len], &[0; 12], 0))
}

/// Encodes the keys for one direction. Returns `None` for an unsupported cipher.
fn crypto_info(
    version: Version,
    sequence: u64,
    secrets: &ConnectionTrafficSecrets,
) -> Option<Vec<u8>> {
    let (cipher, key, iv) = match secrets {
        ConnectionTrafficSecrets::Aes128Gcm { key, iv } => (AES_GCM_128, key, iv),
        ConnectionTrafficSecrets::Aes256Gcm { key, iv } => (AES_GCM_256, key, iv),
        ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => (CHACHA20_POLY1305, key, iv),
        _ => return None,
    };
    Some(encode(version, cipher, key.as_ref(), iv.as_ref(), sequence))
}

fn encode(version: Version, cipher: u16, key: &[u8], iv: &[u8], sequence: u64) -> Vec<u8> {
    let (salt, iv) = iv.split_at(if cipher == CHACHA20_POLY1305 { 0 } else { SALT_BYTES });
    let version: u16 = match version {
        Version::V1_2 => 0x0303,
        Version::V1_3 => 0x0304,
    };
    #[expect(clippy::host_endian_bytes, reason = "fields of a struct that the kernel reads")]
    let [version, cipher] = [version.to_ne_bytes(), cipher.to_ne_bytes()];
    // The record sequence number is in network byte order.
    [&version, &cipher, iv, key, salt, &sequence.to_be_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use rustls::crypto::cipher::{AeadKey, Iv};

    use super::*;

    fn key() -> AeadKey {
        AeadKey::from([7; 32])
    }

    fn iv() -> Iv {
        Iv::copy(&[1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12])
    }

    #[test]
    fn keys_have_the_layout_of_the_kernels_structs() {
        let aes = ConnectionTrafficSecrets::Aes256Gcm { key: key(), iv: iv() };
        let aes = crypto_info(Version::V1_3, 5, &aes).unwrap();
        assert_eq!(aes.len(), 56);
        assert_eq!(aes[4..12], [5, 6, 7, 8, 9, 10, 11, 12]);
        assert_eq!(aes[12..44], [7; 32]);
        assert_eq!(aes[44..], [1, 2, 3, 4, 0, 0, 0, 0, 0, 0, 0, 5]);
        let chacha = ConnectionTrafficSecrets::Chacha20Poly1305 { key: key(), iv: iv() };
        let chacha = crypto_info(Version::V1_2, 5, &chacha).unwrap();
        assert_eq!(chacha.len(), 56);
        assert_eq!(chacha[4..16], [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12]);
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn version_and_cipher_come_first() {
        let aes = ConnectionTrafficSecrets::Aes256Gcm { key: key(), iv: iv() };
        assert_eq!(crypto_info(Version::V1_3, 0, &aes).unwrap()[..4], [0x04, 0x03, 52, 0]);
    }
}
