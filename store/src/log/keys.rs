//! Reads and conditions by key. The indexes are in `docs/format/key-index.md`.

pub(crate) mod budget;
pub(crate) mod condition;
pub(crate) mod effort;
pub(crate) mod indexes;
pub(crate) mod origin;
pub(crate) mod part;
pub(crate) mod search;
pub(crate) mod summary;
#[cfg(test)]
mod tests;
