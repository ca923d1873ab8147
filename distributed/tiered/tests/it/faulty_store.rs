//! A directory store that counts requests, and delays or breaks them.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::stream::{self, BoxStream, StreamExt};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload,
    PutResult, Result, UploadPart,
};
use parking_lot::Mutex;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Fault {
    Refuse,
    /// The request takes effect, but reports an error.
    LoseReply,
    Delay(Duration),
    ShortRead,
}

#[derive(Debug, Default)]
struct Plan {
    requests: usize,
    fault: Option<(Fault, Range<usize>)>,
}

#[derive(Clone, Debug)]
pub(crate) struct FaultyStore(Arc<LocalFileSystem>, Arc<Mutex<Plan>>);

impl FaultyStore {
    pub(crate) fn new(dir: &std::path::Path, fsync: bool) -> Self {
        Self(
            Arc::new(LocalFileSystem::new_with_prefix(dir).unwrap().with_fsync(fsync)),
            Arc::default(),
        )
    }

    /// Restarts the count, and applies `fault` to the requests with the given numbers.
    pub(crate) fn inject(&self, fault: Fault, requests: Range<usize>) {
        *self.1.lock() = Plan { requests: 0, fault: Some((fault, requests)) };
    }

    pub(crate) fn reset(&self) {
        *self.1.lock() = Plan::default();
    }

    pub(crate) fn requests(&self) -> usize {
        self.1.lock().requests
    }

    pub(crate) fn next_fault(&self) -> Option<Fault> {
        let mut plan = self.1.lock();
        plan.requests += 1;
        plan.fault.as_ref().filter(|(_, at)| at.contains(&(plan.requests - 1))).map(|it| it.0)
    }
}

async fn apply<T>(fault: Option<Fault>, request: impl Future<Output = Result<T>>) -> Result<T> {
    let error = || Error::Generic { store: "test", source: "injected".into() };
    match fault {
        Some(Fault::Refuse) => return Err(error()),
        Some(Fault::LoseReply) => return request.await.and(Err(error())),
        Some(Fault::Delay(delay)) => tokio::time::sleep(delay).await,
        _ => {}
    }
    request.await
}

impl fmt::Display for FaultyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for FaultyStore {
    async fn put_opts(&self, path: &Path, data: PutPayload, opts: PutOptions) -> Result<PutResult> {
        apply(self.next_fault(), self.0.put_opts(path, data, opts)).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        opts: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let upload = apply(self.next_fault(), self.0.put_multipart_opts(path, opts)).await?;
        Ok(Box::new(Upload(upload, self.clone())))
    }

    async fn get_opts(&self, path: &Path, opts: GetOptions) -> Result<GetResult> {
        let fault = self.next_fault();
        let mut result = apply(fault, self.0.get_opts(path, opts)).await?;
        if fault == Some(Fault::ShortRead) {
            let short = self.0.get_range(path, result.range.start..result.range.end - 1).await;
            result.payload = GetResultPayload::Stream(stream::iter([short]).boxed());
        }
        Ok(result)
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let (fault, mut deleted) = (self.next_fault(), self.0.delete_stream(paths));
        stream::once(apply(fault, async move { deleted.next().await.unwrap() })).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.0.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.0.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, opts: CopyOptions) -> Result<()> {
        self.0.copy_opts(from, to, opts).await
    }
}

#[derive(Debug)]
struct Upload(Box<dyn MultipartUpload>, FaultyStore);

#[async_trait]
impl MultipartUpload for Upload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        Box::pin(apply(self.1.next_fault(), self.0.put_part(data)))
    }

    async fn complete(&mut self) -> Result<PutResult> {
        apply(self.1.next_fault(), self.0.complete()).await
    }

    async fn abort(&mut self) -> Result<()> {
        apply(self.1.next_fault(), self.0.abort()).await
    }
}
