//! The typed results of a backup or a restore, and the exit code that follows from them.

mod kind;

use std::fmt::{self, Display};

use alluvium_log_manager::node::with_causes;

pub use self::kind::FindingKind;
use super::{ArchiveError, Result};

/// What a finding means for the operation, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Severity {
    /// The operation did this, and it needs no attention.
    Detail,
    /// The operation left something out, because that is the safe action.
    Omission,
    /// The operation could not check something, or the operator has accepted a risk.
    Warning,
    /// There is evidence of missing or corrupt records. The rest was done.
    Loss,
    /// Part of the operation failed.
    Failure,
    /// The operation writes nothing until the operator makes a choice.
    Refusal,
}

impl Severity {
    /// Returns the exit code of a command whose worst finding has this severity.
    #[must_use]
    pub const fn exit_code(self) -> u8 {
        match self {
            Self::Detail | Self::Omission | Self::Warning => 0,
            Self::Loss => 1,
            Self::Failure | Self::Refusal => 2,
        }
    }
}

/// One fact that a backup or a restore has established.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// The rule that applies.
    pub kind: FindingKind,
    /// The severity of the kind, or `Warning` if the operator has accepted it.
    pub severity: Severity,
    /// The partition, path or URL. Empty if the text names it.
    pub subject: String,
    /// The evidence, and the next step if there is one.
    pub text: String,
}

impl Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.subject.is_empty() { "" } else { ": " };
        write!(f, "{}{separator}{}", self.subject, self.text)
    }
}

/// The findings of an operation, in the order of their discovery.
#[derive(Clone, Debug, Default)]
pub struct Findings(Vec<Finding>);

impl Findings {
    /// Adds a finding.
    pub fn add(&mut self, kind: FindingKind, subject: impl Display, text: impl Display) {
        let (subject, text) = (subject.to_string(), text.to_string());
        self.0.push(Finding { kind, severity: kind.severity(), subject, text });
    }

    /// Adds an error after which the operation continues.
    pub(super) fn add_error(&mut self, error: &ArchiveError) {
        let is_corrupt = error.damaged().is_some();
        let kind = if is_corrupt { FindingKind::Corrupt } else { FindingKind::Failed };
        self.add(kind, "", with_causes(error));
    }

    /// Adds missing or corrupt data as a finding and returns `None`. Passes other errors on.
    pub(super) fn tolerate<T>(&mut self, result: Result<T>) -> Result<Option<T>> {
        match result {
            Err(error) if error.damaged().is_some() => {
                self.add_error(&error);
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Runs a step of a restore, and adds its new losses and failures without its advice.
    pub(super) fn keep_problems<T>(&mut self, step: impl FnOnce(&mut Self) -> T) -> T {
        let mut found = Self::default();
        let result = step(&mut found);
        for it in found.0 {
            if it.severity >= Severity::Loss && !self.0.contains(&it) {
                self.0.push(it);
            }
        }
        result
    }

    /// Adds the findings of another step.
    pub fn append(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Turns findings of these kinds into warnings, if they are [choices](FindingKind::CHOICES).
    pub fn accept(&mut self, kinds: &[FindingKind]) {
        for it in &mut self.0 {
            if kinds.contains(&it.kind) && FindingKind::CHOICES.contains(&it.kind) {
                it.severity = it.severity.min(Severity::Warning);
            }
        }
    }

    /// Returns the findings.
    #[must_use]
    pub fn all(&self) -> &[Finding] {
        &self.0
    }

    /// Returns whether there is a finding of this kind.
    #[must_use]
    pub fn has(&self, kind: FindingKind) -> bool {
        self.0.iter().any(|it| it.kind == kind)
    }

    /// Returns the highest severity, which decides the [exit code](Severity::exit_code).
    #[must_use]
    pub fn severity(&self) -> Severity {
        self.0.iter().map(|it| it.severity).max().unwrap_or(Severity::Detail)
    }
}

/// Joins the first few names for the text of a finding, and counts the others.
pub fn some_of(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let mut names = names.into_iter();
    let first: Vec<_> = names.by_ref().take(6).map(|it| it.as_ref().to_owned()).collect();
    match names.count() {
        0 => first.join(", "),
        rest => format!("{} and {rest} more", first.join(", ")),
    }
}
