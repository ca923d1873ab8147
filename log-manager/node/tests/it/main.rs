//! Integration tests for configs and the resolver.

mod node_config;
mod node_layout;
mod settings;
