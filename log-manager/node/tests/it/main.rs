//! Integration tests for configs and the resolver.

mod kafka_configs;
mod node_config;
mod node_layout;
mod settings;
