//! Integration tests of `alluvium-metadata`.

mod broker_logs;
mod groups;
mod image;
mod invalid;
mod vectors;
