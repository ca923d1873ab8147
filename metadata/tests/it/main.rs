//! Integration tests of `alluvium-metadata`.

mod authorizer;
mod broker_logs;
mod groups;
mod image;
mod invalid;
mod vectors;
