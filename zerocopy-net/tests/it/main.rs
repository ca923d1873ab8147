//! One binary for all integration tests of the crate.

mod bare;
#[cfg(feature = "tokio")]
mod cancel;
mod coalescing;
#[cfg(feature = "tokio")]
mod cold;
mod disk_waits;
mod fallback;
mod fetches;
#[cfg(feature = "tls")]
mod kernel_tls;
#[cfg(all(feature = "tls", feature = "tokio"))]
mod kernel_tls_stream;
mod loading;
#[cfg(feature = "tokio")]
mod prop_mixes;
mod prop_responses;
mod read_ahead;
mod recorder;
#[cfg(feature = "tokio")]
mod runtime;
mod short_files;
#[cfg(feature = "tls")]
mod strace;
mod support;
#[cfg(feature = "tls")]
mod tls;
mod truncation;
