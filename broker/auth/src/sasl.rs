//! SASL PLAIN and SCRAM exchanges, for both sides.

mod login;
mod users;

use std::fmt;
use std::sync::Arc;

use rsasl::callback::{Context, Request, SessionCallback, SessionData};
use rsasl::mechanisms::scram::properties::ScramStoredPassword;
use rsasl::prelude::{Mechname, SASLClient, SASLConfig, SASLServer, Session, SessionError};
use rsasl::property::{AuthId, AuthzId, Password};
use rsasl::validate::{NoValidation, Validate, Validation, ValidationError};

pub use self::login::{Login, login_modules};
pub use self::users::{ScramKeys, Users};

/// Kafka's limit on a credential's iterations. It bounds the work that a server can demand.
const MAX_ITERATIONS: u32 = 16_384;

/// A supported mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mechanism {
    /// `PLAIN` (RFC 4616).
    Plain,
    /// `SCRAM-SHA-256` (RFC 7677).
    ScramSha256,
    /// `SCRAM-SHA-512`.
    ScramSha512,
}

impl Mechanism {
    /// All supported mechanisms.
    pub const ALL: [Self; 3] = [Self::Plain, Self::ScramSha256, Self::ScramSha512];

    /// Returns the name in configs and in `SaslHandshake`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }

    /// Returns the mechanism's code in SCRAM credential records.
    #[must_use]
    pub const fn scram_code(self) -> Option<i8> {
        match self {
            Self::Plain => None,
            Self::ScramSha256 => Some(1),
            Self::ScramSha512 => Some(2),
        }
    }

    /// Parses the value of the config `key`.
    ///
    /// # Errors
    ///
    /// Fails for any other mechanism, such as Kafka's default, `GSSAPI`.
    pub fn parse(key: &str, name: &str) -> Result<Self, crate::ConfigError> {
        Self::ALL.into_iter().find(|it| it.name().eq_ignore_ascii_case(name)).ok_or_else(|| {
            let reason = format!("SASL mechanism {name} is not implemented; use PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512");
            crate::ConfigError::new(key, reason)
        })
    }

    fn mechname(self) -> Result<&'static Mechname, Failed> {
        Mechname::parse(self.name().as_bytes()).map_err(|_invalid| Failed)
    }
}

/// A failed exchange. It has no details, so that it tells nothing about users or passwords.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid credentials or a malformed SASL message")]
#[non_exhaustive]
pub struct Failed;

/// Returns a user's keys, or `None` for an unknown user.
pub type ScramLookup = Arc<dyn Fn(&str) -> Option<ScramKeys> + Send + Sync>;

/// The server side of one exchange.
pub struct ServerExchange {
    mechanism: Mechanism,
    session: Session<UserName>,
    is_first_message: bool,
}

impl ServerExchange {
    /// Starts an exchange. SCRAM uses `lookup` if it is given, and otherwise `users`.
    ///
    /// # Errors
    ///
    /// Fails only if `rsasl` lacks the mechanism.
    pub fn start(
        mechanism: Mechanism,
        users: Arc<Users>,
        lookup: Option<ScramLookup>,
    ) -> Result<Self, Failed> {
        let config = SASLConfig::builder().with_defaults().with_callback(Verifier {
            mechanism,
            users,
            lookup,
        });
        let session = config.map(SASLServer::new).map_err(|_unknown| Failed)?;
        let session = session.start_suggested(mechanism.mechname()?).map_err(|_unknown| Failed)?;
        Ok(Self { mechanism, session, is_first_message: true })
    }

    /// Handles a client's message. Returns the response, and the user's name after the last one.
    ///
    /// # Errors
    ///
    /// Fails on wrong credentials or a malformed message. The exchange is then over.
    pub fn step(mut self, message: &[u8]) -> Result<(Vec<u8>, Progress), Failed> {
        check_outline(self.mechanism, message, std::mem::take(&mut self.is_first_message))?;
        let (response, is_finished) = step(&mut self.session, Some(message))?;
        if is_finished {
            return Ok((
                response,
                Progress::Authenticated(self.session.validation().flatten().ok_or(Failed)?),
            ));
        }
        Ok((response, Progress::Running(Box::new(self))))
    }
}

/// The state of a [`ServerExchange`] after a message.
#[derive(Debug)]
#[expect(clippy::exhaustive_enums, reason = "an exchange has no other state")]
pub enum Progress {
    /// The client must send another message.
    Running(Box<ServerExchange>),
    /// The client is this user.
    Authenticated(String),
}

/// The client side of one exchange.
pub struct ClientExchange {
    mechanism: Mechanism,
    session: Session<NoValidation>,
    is_finished: bool,
}

impl ClientExchange {
    /// Starts an exchange, and returns it with the first message.
    ///
    /// # Errors
    ///
    /// Fails if the user name or the password is empty or contains NUL.
    pub fn start(login: &Login) -> Result<(Self, Vec<u8>), Failed> {
        let mechanism = login.mechanism;
        let config = SASLConfig::with_credentials(None, login.user.clone(), login.password.clone());
        let client = SASLClient::new(config.map_err(|_unknown| Failed)?);
        let mut session =
            client.start_suggested(&[mechanism.mechname()?]).map_err(|_unknown| Failed)?;
        let (message, is_finished) = step(&mut session, None)?;
        Ok((Self { mechanism, session, is_finished }, message))
    }

    /// Handles the server's response, and returns the next message unless the exchange is complete.
    ///
    /// # Errors
    ///
    /// Fails if the response is malformed, or does not prove that the server knows the credential.
    pub fn step(mut self, response: &[u8]) -> Result<Option<(Self, Vec<u8>)>, Failed> {
        if self.is_finished {
            return Ok(None);
        }
        check_outline(self.mechanism, response, false)?;
        let (message, is_finished) = step(&mut self.session, Some(response))?;
        Ok((!is_finished).then_some((self, message)))
    }
}

macro_rules! debug_without_session {
    ($($name:ident),*) => {$(
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($name)).field("mechanism", &self.mechanism).finish_non_exhaustive()
            }
        }
    )*};
}

debug_without_session!(ServerExchange, ClientExchange);

fn step<V: Validation>(
    session: &mut Session<V>,
    input: Option<&[u8]>,
) -> Result<(Vec<u8>, bool), Failed> {
    let mut output = Vec::new();
    let state = session.step(input, &mut output).map_err(|_may_quote_input| Failed)?;
    Ok((output, state.is_finished()))
}

/// Returns whether a SCRAM client's first message has fields after the nonce.
///
/// Such an exchange fails, because `rsasl` leaves them out of the signed text.
#[must_use]
pub fn has_scram_extensions(message: &[u8]) -> bool {
    matches!(message, [b'n' | b'y', b',', ..]) && message.split(|it| *it == b',').count() > 4
}

/// Checks the outline of a SCRAM message, because `rsasl` panics on a field shorter than `x=`.
/// Only the client's first message has a GS2 header.
fn check_outline(mechanism: Mechanism, message: &[u8], has_header: bool) -> Result<(), Failed> {
    let header =
        [&b"n,,"[..], b"y,,", b"n,", b"y,"].into_iter().find_map(|it| message.strip_prefix(it));
    let mut fields = header.filter(|_| has_header).unwrap_or(message).split(|byte| *byte == b',');
    let is_valid = fields.all(|field| match field {
        [b'i', b'=', count @ ..] => str::from_utf8(count)
            .is_ok_and(|it| it.parse().is_ok_and(|it: u32| it <= MAX_ITERATIONS)),
        // A `p` in the first field requests channel binding, which Kafka lacks.
        [b'p', ..] if message.starts_with(b"p") => false,
        [_, b'=', _, ..] => true,
        _ => false,
    });
    if is_valid || mechanism == Mechanism::Plain { Ok(()) } else { Err(Failed) }
}

/// The outcome of an exchange: the user, if the credentials are valid.
struct UserName;

impl Validation for UserName {
    type Value = Option<String>;
}

struct Verifier {
    mechanism: Mechanism,
    users: Arc<Users>,
    lookup: Option<ScramLookup>,
}

impl Verifier {
    /// Returns the user that the client claims to be. As in Kafka, it cannot act for another.
    fn claimed(&self, context: &Context<'_>) -> Option<String> {
        let user = context.get_ref::<AuthId>()?;
        context.get_ref::<AuthzId>().is_none_or(|it| it.is_empty() || it == user).then(
            || match self.mechanism {
                Mechanism::Plain => user.to_owned(),
                _ => user.replace("=2C", ",").replace("=3D", "="),
            },
        )
    }
}

impl SessionCallback for Verifier {
    fn callback(
        &self,
        _session: &SessionData,
        context: &Context<'_>,
        request: &mut Request<'_>,
    ) -> Result<(), SessionError> {
        let keys = self.claimed(context).and_then(|user| match &self.lookup {
            Some(lookup) => lookup(&user),
            None => self.users.scram_keys(&user),
        });
        if let Some(ScramKeys { iterations, salt, stored_key, server_key }) = &keys {
            request.satisfy::<ScramStoredPassword<'_>>(&ScramStoredPassword::new(
                *iterations,
                salt,
                stored_key,
                server_key,
            ))?;
        }
        Ok(())
    }

    /// `rsasl` calls this for SCRAM only after it has verified the client's proof.
    fn validate(
        &self,
        _session: &SessionData,
        context: &Context<'_>,
        validate: &mut Validate<'_>,
    ) -> Result<(), ValidationError> {
        let user = self.claimed(context).and_then(|user| match self.mechanism {
            Mechanism::Plain => self.users.verify(&user, context.get_ref::<Password>()?),
            _ => Some(user),
        });
        validate.finalize::<UserName>(user);
        Ok(())
    }
}
