//! Runs the examples in the repository's README as doctests.

#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
struct Readme;
