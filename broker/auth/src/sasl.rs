//! SASL PLAIN and SCRAM exchanges, for both sides.

mod login;
mod scram;
mod users;

use std::fmt;
use std::sync::Arc;

use rsasl::callback::{Context, SessionCallback, SessionData};
use rsasl::prelude::{Mechname, SASLClient, SASLConfig, SASLServer, Session};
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
    users: Arc<Users>,
    lookup: Option<ScramLookup>,
    /// Set after the first SCRAM message.
    challenge: Option<scram::Challenge>,
}

impl ServerExchange {
    /// Starts an exchange. SCRAM uses `lookup` if it is given, and otherwise `users`.
    #[must_use]
    pub fn start(mechanism: Mechanism, users: Arc<Users>, lookup: Option<ScramLookup>) -> Self {
        Self { mechanism, users, lookup, challenge: None }
    }

    /// Handles a client's message. Returns the response, and the user's name after the last one.
    ///
    /// # Errors
    ///
    /// Fails on wrong credentials or a malformed message. The exchange is then over.
    pub fn step(mut self, message: &[u8]) -> Result<(Vec<u8>, Progress), Failed> {
        if self.mechanism == Mechanism::Plain {
            let config = SASLConfig::builder().with_defaults().with_callback(Verifier(self.users));
            let server = config.map(SASLServer::<UserName>::new).map_err(|_unknown| Failed)?;
            let mut session =
                server.start_suggested(self.mechanism.mechname()?).map_err(|_unknown| Failed)?;
            let (response, _) = step(&mut session, Some(message))?;
            let user = session.validation().flatten().ok_or(Failed)?;
            return Ok((response, Progress::Authenticated(user)));
        }
        let message = str::from_utf8(message).map_err(|_invalid| Failed)?;
        if let Some(challenge) = self.challenge {
            let (response, user) = challenge.verify(self.mechanism, message).ok_or(Failed)?;
            return Ok((response.into(), Progress::Authenticated(user)));
        }
        let keys = |user: &str| match &self.lookup {
            Some(lookup) => lookup(user),
            None => self.users.scram_keys(user),
        };
        let (challenge, response) = scram::Challenge::new(message, keys).ok_or(Failed)?;
        self.challenge = Some(challenge);
        Ok((response.into(), Progress::Running(Box::new(self))))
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
        check_outline(self.mechanism, response)?;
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

/// Checks the outline of a SCRAM response, because `rsasl` panics on a field shorter than `x=`.
fn check_outline(mechanism: Mechanism, message: &[u8]) -> Result<(), Failed> {
    let is_valid = message.split(|byte| *byte == b',').all(|field| match field {
        [b'i', b'=', count @ ..] => str::from_utf8(count)
            .is_ok_and(|it| it.parse().is_ok_and(|it: u32| it <= MAX_ITERATIONS)),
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

/// Checks a PLAIN password.
struct Verifier(Arc<Users>);

impl SessionCallback for Verifier {
    fn validate(
        &self,
        _session: &SessionData,
        context: &Context<'_>,
        validate: &mut Validate<'_>,
    ) -> Result<(), ValidationError> {
        // As in Kafka, a user cannot act for another.
        let is_own = |user: &&str| {
            context.get_ref::<AuthzId>().is_none_or(|it| it.is_empty() || it == *user)
        };
        let user = context.get_ref::<AuthId>().filter(is_own);
        validate.finalize::<UserName>(
            user.and_then(|it| self.0.verify(it, context.get_ref::<Password>()?)),
        );
        Ok(())
    }
}
