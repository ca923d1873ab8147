//! Tests of the formats and exchanges.

mod jaas;
mod principal;
mod sasl;
mod tls;
