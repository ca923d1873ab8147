//! Builds the client for a cloud URL. This sends no request.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStore;

#[cfg_attr(
    not(any(feature = "s3", feature = "gcs", feature = "azure")),
    expect(unused_variables, unused_macros, reason = "no cloud is enabled")
)]
pub(super) fn connect(
    scheme: &str,
    bucket: &str,
    settings: &[(String, String)],
    timeout: Duration,
) -> Result<Arc<dyn ObjectStore>, Box<dyn Error>> {
    // The three builders have the same methods but no common trait.
    macro_rules! build {
        ($builder:ty, $with_name:ident) => {{
            // Fails only if the application has installed its own provider.
            drop(rustls::crypto::ring::default_provider().install_default());
            // Stop retrying early enough to report the cause instead of a timeout.
            let mut retry = object_store::RetryConfig::default();
            (retry.retry_timeout, retry.backoff.max_backoff) = (timeout / 2, timeout / 16);
            retry.backoff.init_backoff = retry.backoff.init_backoff.min(timeout / 16);
            let mut builder = <$builder>::from_env().$with_name(bucket).with_retry(retry);
            let endpoints = ["aws_endpoint_url_s3", "endpoint"].map(|key| key.parse().ok());
            for (key, value) in settings {
                let key = key.to_ascii_lowercase().parse()?;
                // `AWS_ENDPOINT_URL_S3` would otherwise override an explicit endpoint.
                let specific = endpoints[0].filter(|_| endpoints[1] == Some(key));
                builder = builder.with_config(specific.unwrap_or(key), value);
            }
            // As in the providers' own tools, an explicit `http://` endpoint is enough.
            let endpoint = endpoints.iter().flatten().find_map(|key| builder.get_config_value(key));
            if endpoint.is_some_and(|url| url.starts_with("http://")) {
                builder = builder.with_config("allow_http".parse()?, "true");
            }
            Ok(Arc::new(builder.build()?))
        }};
    }
    let feature = match scheme {
        "s3" => "s3",
        "gs" => "gcs",
        "az" => "azure",
        _ => {
            return Err(
                "the URL must be a path or start with file://, s3://, gs:// or az://".into()
            );
        }
    };
    match feature {
        #[cfg(feature = "s3")]
        "s3" => build!(object_store::aws::AmazonS3Builder, with_bucket_name),
        #[cfg(feature = "gcs")]
        "gcs" => build!(object_store::gcp::GoogleCloudStorageBuilder, with_bucket_name),
        #[cfg(feature = "azure")]
        "azure" => build!(object_store::azure::MicrosoftAzureBuilder, with_container_name),
        _ => Err(format!("`{scheme}:` URLs require a build with `--features {feature}`").into()),
    }
}
