//! Async tailing. All file I/O runs on tokio's blocking pool.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_core::Stream;

use super::consumer::Consumer;
use super::log::Log;
use super::tail::Tail;
use super::unblocked::call::{OnDrop, unblock};
use crate::log::consumers::delivery::Delivery;
use crate::values::error::Result;
use crate::values::stored_record::StoredRecord;

type Item = Option<Result<StoredRecord>>;
type Fetch = Pin<Box<dyn Future<Output = Result<(Tail, Item)>> + Send>>;

impl Log {
    /// Follows the log from `offset`, like [`tail`](Self::tail). Requires the `tokio` feature.
    pub fn stream(&self, offset: u64) -> RecordStream {
        self.tail(offset).into_stream()
    }
}

impl Consumer {
    /// Follows the log from the position, like [`tail`](Self::tail). Requires the `tokio` feature.
    pub fn stream(&self) -> RecordStream {
        self.tail().into_stream()
    }
}

impl Tail {
    /// Converts the tail to its async form. Requires the `tokio` feature.
    ///
    /// The stream of a read-only log occupies a thread of the blocking pool while it waits.
    pub const fn into_stream(self) -> RecordStream {
        RecordStream { idle: Some(self), fetch: None }
    }
}

/// The async form of [`Tail`]. It occupies no thread while it waits.
///
/// # Examples
///
/// ```
/// use alluvium_store::{Record, Result, Store};
///
/// #[tokio::main(flavor = "current_thread")]
/// async fn main() -> Result<()> {
///     let dir = tempfile::tempdir()?;
///     let jobs = Store::open(&dir)?.log("jobs")?;
///     let offset = jobs.append_async([Record::unkeyed("resize")]).await?;
///     assert_eq!(jobs.stream(offset).next().await.unwrap()?.value_str(), Some("resize"));
///     Ok(())
/// }
/// ```
#[must_use = "streams do nothing unless polled"]
pub struct RecordStream {
    /// The tail, unless `fetch` owns it.
    idle: Option<Tail>,
    fetch: Option<Fetch>,
}

impl RecordStream {
    /// Waits for the next record. Cancel safe: dropping the future loses no record.
    pub async fn next(&mut self) -> Option<Result<StoredRecord>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }
}

impl Stream for RecordStream {
    type Item = Result<StoredRecord>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Item> {
        if let Some(tail) = &mut self.idle
            && tail.cursor.is_ready()
            && let Poll::Ready(item) = tail.read()
        {
            return Poll::Ready(item);
        }
        if let Some(tail) = self.idle.take() {
            self.fetch = Some(Box::pin(fetch(tail)));
        }
        let Some(fetch) = &mut self.fetch else { return Poll::Ready(None) };
        let fetched = ready!(fetch.as_mut().poll(context));
        self.fetch = None;
        let (mut tail, item) = fetched?;
        tail.cursor.delivered.iter_mut().for_each(Delivery::claim);
        self.idle = Some(tail);
        Poll::Ready(item)
    }
}

impl fmt::Debug for RecordStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordStream").finish_non_exhaustive()
    }
}

async fn fetch(mut tail: Tail) -> Result<(Tail, Item)> {
    loop {
        let changed = tail.cursor.source.raw().map(|log| log.changed(log.version()));
        let store = tail.store.as_ref().map(|it| it.path.clone()).unwrap_or_default();
        let polled;
        (polled, tail) =
            unblock(store, OnDrop::Cancel, move || (tail.read_or_pause(), tail)).await?;
        if let Poll::Ready(item) = polled {
            return Ok((tail, item));
        }
        if let Some(changed) = changed {
            changed.await;
        }
    }
}
