//! Integration tests of `alluvium-metadata`.

mod broker_logs;
mod image;
mod invalid;
mod vectors;
