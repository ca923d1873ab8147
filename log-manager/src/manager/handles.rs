//! The handles for a program that drives a manager's maintenance itself.

use super::LogManager;

/// The calls of a program that decides when logs are loaded, checkpointed and released, as
/// `alluvium-store` does.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct ManagerHosting<'a> {
    pub(super) manager: &'a LogManager,
}

/// The calls of a cleaner for a manager's logs. It compacts each through
/// [`Log::cleaning`](crate::Log::cleaning).
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct ManagerCleaning<'a> {
    pub(super) manager: &'a LogManager,
}

impl LogManager {
    /// Returns the calls for a program that drives the maintenance itself.
    pub const fn hosting(&self) -> ManagerHosting<'_> {
        ManagerHosting { manager: self }
    }

    /// Returns the calls for a cleaner.
    pub const fn cleaning(&self) -> ManagerCleaning<'_> {
        ManagerCleaning { manager: self }
    }
}
