//! The server side of SCRAM (RFC 5802).
//!
//! Kafka's clients send extensions such as `tokenauth=false`, which `rsasl` leaves out of the
//! signed text.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, Mac};
use sha2::{Digest, Sha256, Sha512};
use subtle::ConstantTimeEq;

use super::users::ITERATIONS;
use super::{Mechanism, ScramKeys};

/// An exchange that awaits the client's proof.
pub(super) struct Challenge {
    user: String,
    /// `None` for an unknown user, who fails only at the proof.
    keys: Option<ScramKeys>,
    /// The channel binding and the nonce, with which the client's last message must start.
    ///
    /// The binding repeats the client's header, or the header without its authorization ID. Kafka
    /// accepts the second form, and franz-go sends it.
    expected: [String; 2],
    /// The first two messages, as they are signed.
    transcript: String,
}

impl Challenge {
    /// Handles the client's first message, and also returns the response.
    pub(super) fn new(
        message: &str,
        keys: impl FnOnce(&str) -> Option<ScramKeys>,
    ) -> Option<(Self, String)> {
        // Kafka has no channel binding.
        let (acting, bare) =
            message.strip_prefix(['n', 'y'])?.strip_prefix(',')?.split_once(',')?;
        let mut fields = bare.split(',');
        let mut next = |name| fields.next()?.strip_prefix(name).filter(|it| !it.is_empty());
        let (name, nonce) = (next("n=")?, next("r=")?);
        // With a delegation token, the name is not a user's.
        let is_harmless = |it: &str| it.contains('=') && !it.eq_ignore_ascii_case("tokenauth=true");
        let is_own = acting.is_empty() || acting.strip_prefix("a=") == Some(name);
        if !is_own || !fields.all(is_harmless) {
            return None;
        }
        let user = name.replace("=2C", ",").replace("=3D", "=");
        let (keys, decoy) = (keys(&user), random()?);
        let (salt, count) =
            keys.as_ref().map_or((&decoy[..], ITERATIONS), |it| (&it.salt, it.iterations));
        let nonce = format!("{nonce}{}", STANDARD.encode(&random()?[..24]));
        let response = format!("r={nonce},s={},i={count}", STANDARD.encode(salt));
        let header = message.strip_suffix(bare)?;
        let expected = [header, &header.replace(acting, "")]
            .map(|it| format!("c={},r={nonce},", STANDARD.encode(it)));
        Some((Self { user, keys, expected, transcript: format!("{bare},{response}") }, response))
    }

    /// Checks the client's last message. Returns the response and the user.
    pub(super) fn verify(self, mechanism: Mechanism, message: &str) -> Option<(String, String)> {
        let is_expected = self.expected.iter().any(|it| message.starts_with(it));
        let (last, proof) = message.rsplit_once(",p=").filter(|_| is_expected)?;
        let (signed, proof) = (format!("{},{last}", self.transcript), STANDARD.decode(proof).ok()?);
        let check = if mechanism == Mechanism::ScramSha256 {
            check_proof::<Sha256, Hmac<Sha256>>
        } else {
            check_proof::<Sha512, Hmac<Sha512>>
        };
        Some((format!("v={}", check(&self.keys?, &signed, &proof)?), self.user))
    }
}

/// Returns the server's signature if the proof is valid.
fn check_proof<H: Digest, M: Mac + hmac::digest::KeyInit>(
    keys: &ScramKeys,
    signed: &str,
    proof: &[u8],
) -> Option<String> {
    let sign = |key: &[u8]| {
        Some(<M as Mac>::new_from_slice(key).ok()?.chain_update(signed).finalize().into_bytes())
    };
    let mask = sign(&keys.stored_key).filter(|it| it.len() == proof.len())?;
    let client_key: Vec<_> = proof.iter().zip(mask).map(|(byte, mask)| byte ^ mask).collect();
    let is_valid = bool::from(H::digest(client_key).ct_eq(&keys.stored_key));
    sign(&keys.server_key).filter(|_| is_valid).map(|it| STANDARD.encode(it))
}

#[expect(clippy::allow_attributes, reason = "only rustls 0.23.48 and later warn")]
#[allow(deprecated, reason = "CONTRIBUTING.md explains the choice of `ring`")]
pub(super) fn random() -> Option<[u8; 32]> {
    let mut bytes = [0; 32];
    rustls::crypto::ring::default_provider().secure_random.fill(&mut bytes).ok().map(|()| bytes)
}
