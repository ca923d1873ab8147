//! Tiered storage, or a stand-in with the same methods if the feature is disabled.

#[cfg(feature = "tiered")]
pub(crate) mod catalogs;
#[cfg(not(feature = "tiered"))]
pub(crate) mod disabled;
#[cfg(feature = "tiered")]
pub(crate) mod download;
#[cfg(feature = "tiered")]
pub(crate) mod enabled;
pub(crate) mod uploaded;
#[cfg(feature = "tiered")]
pub(crate) mod worker;

use std::sync::Arc;

use alluvium_log_manager::config::TieringConfig;
use alluvium_log_manager::{Log as RawLog, LogConfig, LogManager};
use alluvium_platform::Shortage;

use crate::values::error::{Error, Result};
use crate::values::options::Options;

#[cfg(not(feature = "tiered"))]
pub(crate) use disabled::Tiering;
#[cfg(feature = "tiered")]
pub(crate) use enabled::Tiering;

/// A deletion by a tiering pass. It returns the shortage that made it fail, if any.
pub(crate) type Delete<'a> = &'a mut dyn FnMut() -> Option<Shortage>;

/// Runs a deletion while it holds the permit of the log with this name.
pub(crate) type WithPermit = dyn Fn(&str, Delete<'_>) + Send + Sync;

const ADVICE: &str = "pass the bucket's URL to `Options::tiered_storage` (feature `tiered`)";

impl std::fmt::Debug for Tiering {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tiering").finish_non_exhaustive()
    }
}

/// Starts tiering if `options` has a URL. Otherwise fails if a log needs one.
#[cfg_attr(not(feature = "tiered"), expect(unused_variables, reason = "there is no URL"))]
pub(crate) fn start(
    path: &std::path::Path,
    manager: &LogManager,
    options: &Options,
    with_permit: &Arc<WithPermit>,
) -> Result<Option<Tiering>> {
    let partitions = manager.hosting().active_partitions();
    let tiered = partitions.iter().find(|it| manager.log(it).is_ok_and(|log| is_tiered(&log)));
    #[cfg(feature = "tiered")]
    if let Some(url) = &options.bucket {
        // If logs are already tiered, a missing directory is a wrong URL or a missing mount.
        let bucket = alluvium_tiered::Bucket::options().create(tiered.is_none()).open(&url.0)?;
        return Tiering::start(path, manager, bucket, options, with_permit).map(Some);
    }
    tiered.map_or(Ok(None), |it| {
        Err(Error::invalid(format!("log `{}` uses tiered storage; {ADVICE}", it.topic())))
    })
}

fn is_tiered(log: &RawLog) -> bool {
    log.config().remote_storage()
}

/// Enables tiering in the config of a log that is not compacted, if the store has a bucket.
pub(crate) fn configure(
    config: LogConfig,
    has_bucket: bool,
    log: Option<&RawLog>,
) -> Result<LogConfig> {
    let mut tiering = config.tiering();
    let is_default = tiering == TieringConfig::default();
    if !has_bucket && !is_default {
        return Err(Error::invalid(format!("local retention has no effect unless you {ADVICE}")));
    }
    if !has_bucket
        || (config.cleanup_policy().compacts() && is_default && !log.is_some_and(is_tiered))
    {
        return Ok(config);
    }
    if is_default && config.retention_bytes().is_none_or(|bytes| bytes > 1 << 30) {
        tiering.local_retention_bytes = 1 << 30;
    }
    let config = config.to_builder().remote_storage(true).tiering(tiering).build()?;
    config.check_tiering()?;
    Ok(config)
}
