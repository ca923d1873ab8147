//! Removes credentials from the messages of cloud clients, which quote URLs and response bodies.

use std::cmp::Reverse;
use std::error::Error;
use std::iter;

const MAX_MESSAGE_BYTES: usize = 1000;

pub(super) struct Redactor {
    /// Longest first, because one secret can contain another.
    secrets: Vec<String>,
}

impl Redactor {
    /// Collects the secrets in `settings` and in the environment.
    pub(super) fn new(settings: &[(String, String)]) -> Self {
        let environment = std::env::vars_os()
            .filter_map(|(key, value)| key.into_string().ok().zip(value.into_string().ok()))
            .filter(|(key, _)| ["AWS_", "AZURE_", "GOOGLE_"].iter().any(|it| key.starts_with(it)));
        let mut secrets = Vec::new();
        for (key, value) in environment.chain(settings.iter().cloned()) {
            let (key, value) = (key.to_ascii_lowercase(), value.trim());
            if ["key", "secret", "token"].iter().any(|it| key.contains(it)) && !value.is_empty() {
                secrets.push(value.to_owned());
            }
        }
        secrets.sort_by_key(|secret| Reverse(secret.len()));
        Self { secrets }
    }

    /// Returns the error and its root cause on one line.
    pub(super) fn describe(&self, error: &dyn Error) -> String {
        let text = error.to_string();
        let root = iter::successors(error.source(), |&cause| cause.source()).last();
        match root.map(ToString::to_string).filter(|root| !text.contains(root)) {
            Some(root) => self.clean(&format!("{text}: {root}")),
            None => self.clean(&text),
        }
    }

    fn clean(&self, text: &str) -> String {
        // An XML or JSON body can echo temporary credentials, so keep only its error code.
        let (head, body) = text.split_at(text.find(['<', '{']).unwrap_or(text.len()));
        let code = body.split_once("<Code>").and_then(|(_, rest)| rest.split('<').next());
        let mut text = format!("{head}{}", code.unwrap_or_default());
        for secret in &self.secrets {
            text = text.replace(secret, "***");
        }
        let mut text = text.split_whitespace().map(strip_url).collect::<Vec<_>>().join(" ");
        text.truncate((0..=MAX_MESSAGE_BYTES).rfind(|it| text.is_char_boundary(*it)).unwrap_or(0));
        text
    }
}

/// Removes the user information and the query from a word that is a URL.
fn strip_url(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else { return word.into() };
    let rest = rest.split_once('?').map_or(rest, |(path, _)| path);
    format!("{scheme}://{}", rest.rsplit_once('@').map_or(rest, |(_, host)| host))
}

#[cfg(test)]
mod tests {
    #[test]
    fn secrets_queries_and_bodies_are_removed() {
        let redactor = super::Redactor::new(&[("aws_secret_access_key".into(), "hunter2".into())]);
        let text =
            "GET http://me:pw@host/a?sig=x as hunter2: <E><Code>Denied</Code><Key>AKIA</Key>";
        assert_eq!(redactor.clean(text), "GET http://host/a as ***: Denied");
    }
}
