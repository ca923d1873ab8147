//! Checks Java's private keys, and repackages them for `ring` and `p12-keystore`.

use pkcs8::der::asn1::{AnyRef, ObjectIdentifier};
use pkcs8::der::{Decode, Encode, Tag, TagNumber, Tagged};
use rustls::pki_types::PrivateKeyDer;
use x509_parser::prelude::{FromDer, X509Certificate};

const EC_KEY: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
const JKS_SCHEME: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.42.2.17.1.1");
const PKCS12_SCHEMES: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.1");
const SHROUDED_KEY: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.10.1.2");

/// Adds the certificate's public key to an EC key that omits it, as Java's do (RFC 5915).
///
/// `ring` requires that field, and checks that it belongs to the private key.
pub(super) fn with_public_key(
    key: &PrivateKeyDer<'_>,
    certificate: &[u8],
) -> Option<PrivateKeyDer<'static>> {
    let sec1 = match key {
        PrivateKeyDer::Sec1(_) => key.secret_der(),
        _ => match fields(key.secret_der())?[..] {
            [_, algorithm, inner, ..] if identifier(algorithm)? == EC_KEY => inner.value(),
            _ => return None,
        },
    };
    if fields(sec1)?.iter().any(|it| it.tag() == explicit(1)) {
        return None;
    }
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let public = fields(certificate.public_key().raw)?.get(1)?.to_der().ok()?;
    let given = AnyRef::from_der(sec1).ok()?.value();
    let complete = encode(Tag::Sequence, &[given, &encode(explicit(1), &[&public])?])?;
    Some(PrivateKeyDer::Sec1(complete.into()))
}

/// Returns a store with only this key, if the key is encrypted with a PKCS12 scheme (RFC 7292).
pub(super) fn as_pkcs12(encrypted_key: &[u8]) -> Option<Vec<u8>> {
    identifier(*fields(encrypted_key)?.first()?)?.parent().filter(|it| *it == PKCS12_SCHEMES)?;
    let typed = |kind: ObjectIdentifier, content: &[u8]| {
        encode(Tag::Sequence, &[&kind.to_der().ok()?, &encode(explicit(0), &[content])?])
    };
    let list_of =
        |item: &[u8]| typed(DATA, &encode(Tag::OctetString, &[&encode(Tag::Sequence, &[item])?])?);
    let safe = list_of(&list_of(&typed(SHROUDED_KEY, encrypted_key)?)?)?;
    encode(Tag::Sequence, &[&3_u8.to_der().ok()?, &safe])
}

/// Returns whether this is an encrypted JKS key whose fields all fit. The `jks` crate panics on
/// others.
pub(super) fn is_jks_key(encrypted_key: &[u8]) -> bool {
    let Some(&[scheme, data]) = fields(encrypted_key).as_deref() else { return false };
    identifier(scheme) == Some(JKS_SCHEME) && data.tag() == Tag::OctetString
}

fn fields(sequence: &[u8]) -> Option<Vec<AnyRef<'_>>> {
    Decode::from_der(sequence).ok()
}

fn identifier(algorithm: AnyRef<'_>) -> Option<ObjectIdentifier> {
    fields(&algorithm.to_der().ok()?)?.first()?.decode_as().ok()
}

const fn explicit(number: u32) -> Tag {
    Tag::ContextSpecific { constructed: true, number: TagNumber(number) }
}

fn encode(tag: Tag, parts: &[&[u8]]) -> Option<Vec<u8>> {
    AnyRef::new(tag, &parts.concat()).ok()?.to_der().ok()
}
