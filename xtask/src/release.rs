//! The commits that count as released.

/// A baseline for the API and for the data.
#[derive(Debug)]
pub struct Release {
    pub commit: &'static str,
    /// The data format that the release writes. See CONTRIBUTING.md.
    pub format: u8,
    /// The directory in `xtask/golden`.
    pub fixture: &'static str,
}

/// The releases, oldest first.
pub const RELEASES: [Release; 2] = [
    Release { commit: "5075ebe", format: 1, fixture: "alluvium-0.1.0" },
    Release { commit: "c1e464c", format: 2, fixture: "alluvium-format-2" },
];
