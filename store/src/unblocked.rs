//! The async forms of the calls that block, which run on tokio's blocking pool.

use std::ops::Range;
use std::panic;

use crate::atomic::AtomicWrite;
use crate::consumer::Consumer;
use crate::error::{Error, ErrorKind, Result};
use crate::log::Log;
use crate::stored_record::StoredRecord;

/// These methods require the `tokio` feature. Once polled, a call proceeds even if its future is
/// dropped. It does not wait for async appends that are still queued.
#[expect(clippy::missing_errors_doc, reason = "each fails like its blocking form")]
impl Log {
    /// The async form of [`trim`](Self::trim).
    pub async fn trim_async(&self, offset: u64) -> Result<()> {
        with_clone(self, move |log| log.trim(offset)).await
    }

    /// The async form of [`truncate`](Self::truncate).
    pub async fn truncate_async(&self, offset: u64) -> Result<()> {
        with_clone(self, move |log| log.truncate(offset)).await
    }

    /// The async form of [`restart_at`](Self::restart_at).
    pub async fn restart_at_async(&self, offset: u64) -> Result<()> {
        with_clone(self, move |log| log.restart_at(offset)).await
    }

    /// The async form of [`consumer`](Self::consumer).
    pub async fn consumer_async(&self, name: &str) -> Result<Consumer> {
        let name = name.to_owned();
        with_clone(self, move |log| log.consumer(&name)).await
    }

    /// The async form of [`delete_consumer`](Self::delete_consumer).
    pub async fn delete_consumer_async(&self, name: &str) -> Result<()> {
        let name = name.to_owned();
        with_clone(self, move |log| log.delete_consumer(&name)).await
    }

    /// The async form of [`last`](Self::last).
    pub async fn last_async(&self, count: usize) -> Result<Vec<StoredRecord>> {
        with_clone(self, move |log| log.last(count)).await
    }

    /// The async form of [`latest`](Self::latest).
    pub async fn latest_async(&self, key: impl Into<Vec<u8>>) -> Result<Option<StoredRecord>> {
        let key = key.into();
        with_clone(self, move |log| log.latest(key)).await
    }

    /// The async form of [`verify`](Self::verify).
    pub async fn verify_async(&self) -> Result<Vec<Range<u64>>> {
        with_clone(self, Self::verify).await
    }
}

impl Consumer {
    /// The async form of [`seek`](Self::seek). Requires the `tokio` feature.
    ///
    /// # Errors
    ///
    /// Fails like `seek`.
    pub async fn seek_async(&self, offset: u64) -> Result<()> {
        with_clone(self, move |consumer| consumer.seek(offset)).await
    }
}

impl AtomicWrite {
    /// The async form of [`commit`](Self::commit). Requires the `tokio` feature. Once polled, the
    /// commit proceeds even if the future is dropped.
    ///
    /// # Errors
    ///
    /// Fails like `commit`.
    pub async fn commit_async(self) -> Result<Vec<u64>> {
        unblock(move || self.commit()).await?
    }
}

async fn with_clone<H: Clone + Send + 'static, T: Send + 'static>(
    handle: &H,
    work: impl FnOnce(&H) -> Result<T> + Send + 'static,
) -> Result<T> {
    let handle = handle.clone();
    unblock(move || work(&handle)).await?
}

pub(crate) async fn unblock<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let runtime = tokio::runtime::Handle::try_current()
        .map_err(|error| Error::new(ErrorKind::InvalidInput, error))?;
    runtime.spawn_blocking(work).await.map_err(|error| match error.try_into_panic() {
        Ok(payload) => panic::resume_unwind(payload),
        Err(_) => Error::new(ErrorKind::Closed, "the tokio runtime is shutting down"),
    })
}
