//! Parses the alerts and handshake messages that a server receives after the handshake.

use rustls::{AlertDescription, ContentType};

use super::keys::Version;

/// A `KeyUpdate` message with `update_not_requested` (RFC 8446, section 4.6.3).
pub(super) const KEY_UPDATE: [u8; 5] = [24, 0, 0, 1, 0];
/// Alert levels.
pub(super) const WARNING: u8 = 1;
pub(super) const FATAL: u8 = 2;

/// The meaning of the control bytes received so far.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Control {
    Incomplete,
    Warning,
    CloseNotify,
    Fatal(AlertDescription),
    KeyUpdate {
        is_requested: bool,
    },
    /// A protocol violation, with the alert to send.
    Invalid(AlertDescription),
}

impl Control {
    pub(super) fn parse(version: Version, content_type: ContentType, bytes: &[u8]) -> Self {
        let is_v1_3 = matches!(version, Version::V1_3);
        match (content_type, bytes) {
            (ContentType::Alert, [_]) => Self::Incomplete,
            (ContentType::Alert, &[level, description, ..]) => match description.into() {
                // Anything after `close_notify` is ignored.
                AlertDescription::CloseNotify => Self::CloseNotify,
                _ if bytes.len() > 2 => Self::Invalid(AlertDescription::DecodeError),
                AlertDescription::UserCanceled if level == WARNING => Self::Warning,
                _ if level == WARNING && !is_v1_3 => Self::Warning,
                description => Self::Fatal(description),
            },
            (ContentType::Handshake, [24, rest @ ..]) if is_v1_3 => match rest {
                [] | [0] | [0, 0] | [0, 0, 1] => Self::Incomplete,
                [0, 0, 1, request @ (0 | 1)] => Self::KeyUpdate { is_requested: *request == 1 },
                [0, 0, 1, _] => Self::Invalid(AlertDescription::IllegalParameter),
                // A key change must end its record.
                [0, 0, 1, ..] => Self::Invalid(AlertDescription::UnexpectedMessage),
                _ => Self::Invalid(AlertDescription::DecodeError),
            },
            _ => Self::Invalid(AlertDescription::UnexpectedMessage),
        }
    }
}

#[cfg(test)]
mod tests {
    use AlertDescription::{DecodeError, IllegalParameter, NoRenegotiation, UnexpectedMessage};
    use ContentType::{Alert, ChangeCipherSpec, Handshake};
    use Version::{V1_2, V1_3};

    use super::*;

    #[test]
    fn unusual_messages_follow_the_rules_of_their_version() {
        for (version, content_type, bytes, expected) in [
            (V1_3, Alert, &[1, 90][..], Control::Warning),
            (V1_2, Alert, &[1, 100], Control::Warning),
            (V1_3, Alert, &[1, 100], Control::Fatal(NoRenegotiation)),
            (V1_3, Alert, &[], Control::Invalid(UnexpectedMessage)),
            (V1_3, Handshake, &KEY_UPDATE, Control::KeyUpdate { is_requested: false }),
            (V1_2, Handshake, &KEY_UPDATE, Control::Invalid(UnexpectedMessage)),
            (V1_3, Handshake, &[24, 0, 0, 1, 2], Control::Invalid(IllegalParameter)),
            (V1_3, Handshake, &[24, 0, 0, 1, 0, 24], Control::Invalid(UnexpectedMessage)),
            (V1_3, Handshake, &[24, 255], Control::Invalid(DecodeError)),
            (V1_3, ChangeCipherSpec, &[1], Control::Invalid(UnexpectedMessage)),
        ] {
            assert_eq!(Control::parse(version, content_type, bytes), expected, "{bytes:?}");
        }
    }
}
