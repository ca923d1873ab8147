//! Parses bucket URLs and opens buckets.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs, io};

use alluvium_segment::Io;
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use object_store::prefix::PrefixStore;
use parking_lot::Mutex;

use super::blocks::BlockCache;
use super::redact::Redactor;
use super::{Bucket, Client, Executor, Shared, WeightedCache, cloud};
use crate::{Result, TieredError};

const MANIFEST_CACHE_BYTES: usize = 4 << 20;

/// The number of recent reads whose continuation is recognized as sequential.
const CURSORS: usize = 1024;

/// Options for opening a [`Bucket`].
#[derive(Clone)]
#[must_use]
pub struct BucketOptions {
    create: bool,
    settings: Vec<(String, String)>,
    key_prefix: String,
    timeout: Duration,
    cache_bytes: usize,
    index_cache_bytes: usize,
}

impl Default for BucketOptions {
    fn default() -> Self {
        Self {
            create: false,
            settings: Vec::new(),
            key_prefix: String::new(),
            timeout: Duration::from_secs(60),
            cache_bytes: 32 << 20,
            index_cache_bytes: 16 << 20,
        }
    }
}

impl BucketOptions {
    /// Sets whether a missing directory is created. Off by default. A cloud bucket must exist.
    pub fn create(self, create: bool) -> Self {
        Self { create, ..self }
    }

    /// Sets an `object_store` config key such as `aws_endpoint`, overriding the environment.
    pub fn set(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.push((key.into(), value.into()));
        self
    }

    /// Sets the plugin's `key.prefix`, which precedes the topic name without a separator.
    pub fn key_prefix(self, prefix: impl Into<String>) -> Self {
        Self { key_prefix: prefix.into().trim_start_matches('/').into(), ..self }
    }

    /// Sets the time limit for one request with its retries. The default is one minute.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: timeout.max(Duration::from_millis(1)), ..self }
    }

    /// Sets the memory for prefetched data, by default 32 MiB. One reader prefetches about half.
    pub fn cache_bytes(self, cache_bytes: usize) -> Self {
        Self { cache_bytes, ..self }
    }

    /// Sets the memory for indexes, by default 16 MiB. Those of one segment are always cached.
    pub fn index_cache_bytes(self, index_cache_bytes: usize) -> Self {
        Self { index_cache_bytes, ..self }
    }

    /// Opens a directory path, `file:///DIR`, `s3://BUCKET/PREFIX`, `gs://…` or `az://…`.
    ///
    /// Credentials and endpoints come from the `AWS_*`, `GOOGLE_*` or `AZURE_*` environment
    /// variables. No request is sent.
    ///
    /// # Errors
    ///
    /// Returns `Url` if the URL is invalid, embeds credentials or needs a disabled feature, and
    /// `Io` if the directory cannot be opened.
    pub fn open(&self, url: &str) -> Result<Bucket> {
        let Some((scheme, rest)) = url.trim().split_once("://") else {
            if url.is_empty() || ["s3:", "gs:", "az:", "file:"].iter().any(|it| url.starts_with(it))
            {
                return Err(invalid("expected a directory or a URL such as s3://BUCKET/PREFIX"));
            }
            return self.open_directory(Path::new(url));
        };
        let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
        // A secret key can contain a slash, so the `@` is not always in the first component.
        if rest.contains(['?', '#'])
            || host.contains(':')
            || (!host.is_empty() && rest.contains('@'))
        {
            return Err(invalid(
                "the URL must not contain credentials, a port or a query; \
                 set credentials and the endpoint in environment variables",
            ));
        }
        let path = ObjectPath::from_url_path(path).map_err(invalid)?;
        match (scheme.to_ascii_lowercase().as_str(), host) {
            ("file", "" | "localhost") if !rest.is_empty() => {
                self.open_directory(&Path::new("/").join(path.as_ref()))
            }
            ("file", _) => Err(invalid("a file URL needs an absolute path: file:///DIR")),
            _ if !is_bucket_name(host) => Err(invalid("the bucket name is missing or invalid")),
            (scheme, _) => {
                let store = cloud::connect(scheme, host, &self.settings, self.timeout)
                    .map_err(|error| invalid(Redactor::new(&self.settings).describe(&*error)))?;
                self.with_store(url.trim(), Arc::new(PrefixStore::new(store, path)))
            }
        }
    }

    /// Wraps any object store, whose writes must be durable. Errors call it `name`.
    ///
    /// # Errors
    ///
    /// Returns `Io` if the runtime cannot start.
    pub fn with_store(&self, name: &str, store: Arc<dyn ObjectStore>) -> Result<Bucket> {
        self.build(name, store, None)
    }

    fn open_directory(&self, path: &Path) -> Result<Bucket> {
        let failed = TieredError::io("open the bucket directory", path);
        let path = self.prepare(path).map_err(&failed)?;
        // The object store resolves symbolic links once, and the availability check must match.
        let root = path.canonicalize().map_err(&failed)?;
        let store = LocalFileSystem::new_with_prefix(&root).map_err(invalid)?.with_fsync(true);
        self.build(&format!("file://{}", path.display()), Arc::new(store), Some(root))
    }

    fn prepare(&self, path: &Path) -> io::Result<PathBuf> {
        let path = std::path::absolute(path)?;
        let missing = path.ancestors().take_while(|dir| !dir.exists()).count();
        if self.create && missing > 0 {
            alluvium_segment::ownership::create_dir_all(&path)?;
            path.ancestors().take(missing + 1).try_for_each(|dir| Io::new().sync_dir(dir))?;
        }
        fs::read_dir(&path).map(|_| path)
    }

    fn build(
        &self,
        name: &str,
        store: Arc<dyn ObjectStore>,
        directory: Option<PathBuf>,
    ) -> Result<Bucket> {
        let redactor = Redactor::new(&self.settings);
        Ok(Bucket(Arc::new(Shared {
            name: name.trim_end_matches('/').into(),
            key_prefix: self.key_prefix.clone(),
            mount: Mutex::new(super::availability::Mount::new(directory.as_deref())),
            #[cfg(feature = "archive")]
            lease: Mutex::default(),
            directory,
            client: Arc::new(Client { store, timeout: self.timeout, redactor }),
            executor: Executor::new()
                .map_err(TieredError::io("start threads for", name.as_ref()))?,
            manifests: Arc::new(WeightedCache::new(MANIFEST_CACHE_BYTES).into()),
            indexes: WeightedCache::new(self.index_cache_bytes).into(),
            cursors: WeightedCache::new(CURSORS).into(),
            blocks: BlockCache::new(self.cache_bytes).into(),
        })))
    }
}

// Omits the settings, which can hold credentials.
impl fmt::Debug for BucketOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BucketOptions")
            .field("timeout", &self.timeout)
            .field("cache_bytes", &self.cache_bytes)
            .finish_non_exhaustive()
    }
}

fn is_bucket_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-._$".contains(&it))
}

fn invalid(reason: impl fmt::Display) -> TieredError {
    TieredError::Url { reason: format!("{reason}") }
}
