//! Single requests, with a timeout, size checks and redacted errors.

use std::error::Error;
use std::io::{self, Read, Seek, SeekFrom};
use std::iter;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use alluvium_segment::platform::Shortage;
use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::path::Path;
use object_store::{GetOptions, GetResult, GetResultPayload, ObjectStore, ObjectStoreExt};

use super::redact::Redactor;
use crate::error::Fault;

pub(super) struct Client {
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) timeout: Duration,
    pub(super) redactor: Redactor,
}

/// Converts a key, escaping it only if it is not a valid path.
pub(super) fn path(key: &str) -> Path {
    Path::parse(key).unwrap_or_else(|_| Path::from(key))
}

impl Client {
    pub(super) async fn call<T>(
        &self,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, Fault> {
        match tokio::time::timeout(self.timeout, request).await {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(object_store::Error::NotFound { .. })) => Err(Fault::Missing),
            Ok(Err(error)) => Err(shortage_errno(&error).map_or_else(
                || Fault::Request(explain(self.redactor.describe(&error))),
                Fault::Shortage,
            )),
            Err(_) => Err(Fault::Timeout(self.timeout)),
        }
    }

    /// Reads a whole object of at most `limit` bytes.
    pub(super) async fn get(&self, path: &Path, limit: u64) -> Result<Bytes, Fault> {
        let response = self.call(self.store.get(path)).await?;
        let size = response.meta.size;
        if size > limit {
            return Err(Fault::Corrupt(format!("it has {size} bytes, expected at most {limit}")));
        }
        self.body(response, 0..size, Vec::new()).await
    }

    /// Reads part of an object that must have `size` bytes.
    pub(super) async fn get_range(
        &self,
        path: &Path,
        range: Range<u64>,
        size: u64,
    ) -> Result<Bytes, Fault> {
        self.get_range_into(path, range, size, Vec::new()).await
    }

    /// Like [`get_range`](Self::get_range), but reuses `buffer` if it has the right capacity.
    pub(super) async fn get_range_into(
        &self,
        path: &Path,
        range: Range<u64>,
        size: u64,
        buffer: Vec<u8>,
    ) -> Result<Bytes, Fault> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let options = GetOptions::new().with_range(Some(range.clone()));
        let response = self.call(self.store.get_opts(path, options)).await;
        // A range past the end of a truncated object fails like any other request.
        if matches!(&response, Err(Fault::Request(reason)) if reason.to_lowercase().contains("range"))
            && let Err(corrupt @ Fault::Corrupt(_)) = self.check_size(path, size).await
        {
            return Err(corrupt);
        }
        let response = response?;
        compare_size(response.meta.size, size)?;
        self.body(response, range, buffer).await
    }

    /// Checks that an object has `size` bytes.
    pub(super) async fn check_size(&self, path: &Path, size: u64) -> Result<(), Fault> {
        compare_size(self.call(self.store.head(path)).await?.size, size)
    }

    async fn body(
        &self,
        response: GetResult,
        range: Range<u64>,
        mut buffer: Vec<u8>,
    ) -> Result<Bytes, Fault> {
        if response.range != range {
            return Err(Fault::Request(format!(
                "received bytes {:?}, not {range:?}",
                response.range
            )));
        }
        let expected = usize::try_from(range.end - range.start).map_err(Fault::corrupt)?;
        buffer.clear();
        // The cache accounts for a block by its length, so a larger buffer would exceed its limit.
        if buffer.capacity() != expected {
            buffer = Vec::with_capacity(expected);
        }
        let bytes = self.call(collect(response, expected, buffer)).await?;
        if bytes.len() != expected {
            return Err(Fault::Request(format!("received {} of {expected} bytes", bytes.len())));
        }
        Ok(bytes)
    }
}

/// Replaces the message for an archived object, in which the client blames missing privileges.
fn explain(message: String) -> String {
    let code = ["InvalidObjectState", "BlobArchived"].into_iter().find(|it| message.contains(it));
    code.map_or(message, |code| {
        format!(
            "it is in an archive storage class ({code}); restore it with the provider's tools, \
             and exclude the prefix from the lifecycle rule"
        )
    })
}

fn compare_size(found: u64, size: u64) -> Result<(), Fault> {
    let differs = || Fault::Corrupt(format!("it has {found} bytes, but its manifest says {size}"));
    (found == size).then_some(()).ok_or_else(differs)
}

/// Returns the error number if a shortage on this host caused `error`.
fn shortage_errno(error: &(dyn Error + 'static)) -> Option<i32> {
    let causes = iter::successors(Some(error), |&cause| cause.source());
    let mut calls = causes.filter_map(<dyn Error>::downcast_ref::<io::Error>);
    calls.find(|&call| Shortage::of(call).is_some())?.raw_os_error()
}

/// Runs an operation on a directory bucket's files outside the runtime's workers.
pub(super) async fn unblock<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> object_store::Result<T> {
    let result = tokio::task::spawn_blocking(work).await?;
    result.map_err(|it| object_store::Error::Generic { store: "directory", source: it.into() })
}

/// Collects a body, and stops as soon as it is too long.
async fn collect(
    response: GetResult,
    expected: usize,
    mut bytes: Vec<u8>,
) -> object_store::Result<Bytes> {
    let range = response.range;
    let mut stream = match response.payload {
        GetResultPayload::Stream(stream) => stream,
        // Unlike `GetResult::bytes`, this does not zero the buffer first.
        GetResultPayload::File(mut file, _) => {
            let read = move || {
                file.seek(SeekFrom::Start(range.start))?;
                file.take(range.end - range.start).read_to_end(&mut bytes)?;
                Ok(bytes.into())
            };
            return unblock(read).await;
        }
    };
    while bytes.len() <= expected
        && let Some(piece) = stream.try_next().await?
    {
        bytes.extend_from_slice(&piece);
    }
    Ok(bytes.into())
}
