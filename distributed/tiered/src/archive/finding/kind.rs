//! The table of finding kinds, each with its name and severity.

use super::Severity;

macro_rules! kinds {
    ($(#[$doc:meta] $kind:ident = $name:literal, $severity:ident;)*) => {
        /// The rule behind a [`Finding`](super::Finding).
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum FindingKind {
            $(#[$doc] $kind,)*
        }

        impl FindingKind {
            /// Returns the stable name, as in JSON output.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)*
                }
            }

            /// Returns the severity of a finding that the operator has not accepted.
            #[must_use]
            pub const fn severity(self) -> Severity {
                match self {
                    $(Self::$kind => Severity::$severity,)*
                }
            }
        }
    };
}

kinds! {
    /// A request or a system call failed, or a step was impossible.
    Failed = "failed", Failure;
    /// An object or a file is missing or corrupt.
    Corrupt = "corrupt", Loss;
    /// The source had lost records when it was backed up.
    SourceLoss = "source-loss", Loss;
    /// A topic's config is unknown, or the sources disagree.
    UnknownConfig = "unknown-config", Warning;

    // Backups.

    // Restores.
}

impl FindingKind {
    /// The kinds that the operator can [accept](super::Findings::accept).
    pub const CHOICES: &[Self] = &[];
}
