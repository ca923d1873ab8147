//! Authentication for the broker: TLS and SASL, set up from Kafka's configs.
//!
//! This crate reads the formats that Kafka uses for key stores, JAAS configs and principal mapping
//! rules. It leaves cryptography to `rustls` and `rsasl`, and sockets to the caller. No error and
//! no `Debug` output contains a secret.
#![forbid(unsafe_code)]

mod config;
pub mod jaas;
pub mod principal;
pub mod sasl;
pub mod stores;
pub mod text;
pub mod tls;

pub use config::{Config, ConfigError};
