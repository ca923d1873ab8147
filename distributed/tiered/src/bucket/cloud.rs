//! Builds the client for a cloud URL. This sends no request.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStore;

/// The settings that become part of a request. `object_store` panics if they make it invalid.
#[cfg(any(feature = "s3", feature = "gcs", feature = "azure"))]
const REQUEST_KEYS: [&str; 8] = [
    "access_key_id",
    "secret_access_key",
    "session_token",
    "region",
    "account_name",
    "account_key",
    "sas_token",
    "bearer_token",
];

#[cfg_attr(
    not(any(feature = "s3", feature = "gcs", feature = "azure")),
    expect(unused_variables, unused_macros, reason = "no cloud is enabled")
)]
#[expect(clippy::allow_attributes, reason = "only rustls 0.23.48 and later warn")]
#[allow(deprecated, reason = "CONTRIBUTING.md explains the choice of `ring`")]
pub(super) fn connect(
    scheme: &str,
    bucket: &str,
    settings: &[(String, String)],
    timeout: Duration,
) -> Result<Arc<dyn ObjectStore>, Box<dyn Error>> {
    // The three builders have the same methods but no common trait.
    macro_rules! build {
        ($builder:expr, $with_name:ident) => {{
            // `object_store` cannot pass a provider to reqwest, which panics without a default.
            // This fails only if a default is installed already.
            drop(rustls::crypto::ring::default_provider().install_default());
            // Stop retrying early enough to report the cause instead of a timeout.
            let mut retry = object_store::RetryConfig::default();
            (retry.retry_timeout, retry.backoff.max_backoff) = (timeout / 2, timeout / 16);
            retry.backoff.init_backoff = retry.backoff.init_backoff.min(timeout / 16);
            // Only the time limit ends the retries.
            retry.max_retries = usize::MAX;
            let mut builder = $builder.$with_name(bucket).with_retry(retry);
            let endpoints =
                ["aws_endpoint_url_s3", "endpoint", "base_url"].map(|key| key.parse().ok());
            for (key, value) in settings.iter().filter(|it| !disables_checksum(it)) {
                let key = key.to_ascii_lowercase().parse()?;
                // `AWS_ENDPOINT_URL_S3` would otherwise override an explicit endpoint.
                let specific = endpoints[0].filter(|_| endpoints[1] == Some(key));
                builder = builder.with_config(specific.unwrap_or(key), value);
            }
            for name in REQUEST_KEYS {
                if let Ok(key) = name.parse()
                    && let Some(value) = builder.get_config_value(&key)
                {
                    builder = builder.with_config(key, checked_value(name, &value)?);
                }
            }
            // The GCS client ignores this setting for writes, and would fetch and send a token.
            let unsigned = "google_skip_signature".parse().ok();
            let unsigned = unsigned.and_then(|key| builder.get_config_value(&key));
            if matches!(
                &*unsigned.unwrap_or_default().to_lowercase(),
                "true" | "1" | "on" | "yes" | "y"
            ) {
                builder = builder.with_config("bearer_token".parse()?, "");
            }
            let mut keys = endpoints.into_iter().flatten();
            if let Some((key, url)) = keys.find_map(|it| Some((it, builder.get_config_value(&it)?)))
            {
                let url = checked_endpoint(&url)?;
                // As in the providers' own tools, an explicit `http://` endpoint is enough.
                if url.starts_with("http://") {
                    builder = builder.with_config("allow_http".parse()?, "true");
                }
                builder = builder.with_config(key, url);
            }
            builder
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
        "s3" => Ok(Arc::new(build!(s3_from_env(settings), with_bucket_name).build()?)),
        #[cfg(feature = "gcs")]
        "gcs" => {
            let builder = build!(gcs_from_env(), with_bucket_name);
            Ok(Arc::new(super::federation::configure(builder)?.build()?))
        }
        #[cfg(feature = "azure")]
        "azure" => {
            let builder = object_store::azure::MicrosoftAzureBuilder::from_env();
            Ok(Arc::new(build!(builder, with_container_name).build()?))
        }
        _ => Err(format!("`{scheme}:` URLs require a build with `--features {feature}`").into()),
    }
}

/// Returns the environment variables with `prefix`, under their lowercase names.
#[cfg(any(feature = "s3", feature = "gcs"))]
fn environment(prefix: &str) -> impl Iterator<Item = (String, String)> {
    let pairs =
        std::env::vars_os().filter_map(|it| it.0.into_string().ok().zip(it.1.into_string().ok()));
    pairs.filter(move |it| it.0.starts_with(prefix)).map(|it| (it.0.to_ascii_lowercase(), it.1))
}

#[cfg(any(feature = "s3", feature = "gcs", feature = "azure"))]
fn disables_checksum((key, value): &(String, String)) -> bool {
    key.to_ascii_lowercase().ends_with("checksum_algorithm")
        && value.trim().eq_ignore_ascii_case("none")
}

/// Sends a checksum header by default, because Object Lock requires one.
#[cfg(feature = "s3")]
fn s3_from_env(settings: &[(String, String)]) -> object_store::aws::AmazonS3Builder {
    let mut builder = object_store::aws::AmazonS3Builder::new();
    if !environment("AWS_").chain(settings.iter().cloned()).any(|it| disables_checksum(&it)) {
        builder = builder.with_checksum_algorithm(object_store::aws::Checksum::SHA256);
    }
    let pairs = environment("AWS_").filter(|it| !disables_checksum(it));
    let known = pairs.filter_map(|(key, value)| Some((key.parse().ok()?, value)));
    known.fold(builder, |builder, (key, value)| builder.with_config(key, value))
}

/// Takes `SERVICE_ACCOUNT` for a key file only if it is one. Deployments also use it for a name.
#[cfg(feature = "gcs")]
fn gcs_from_env() -> object_store::gcp::GoogleCloudStorageBuilder {
    let file = environment("SERVICE_ACCOUNT")
        .filter(|it| it.0 == "service_account" && std::path::Path::new(&it.1).is_file());
    let known =
        file.chain(environment("GOOGLE_")).filter_map(|it| Some((it.0.parse().ok()?, it.1)));
    let builder = object_store::gcp::GoogleCloudStorageBuilder::new();
    known.fold(builder, |builder, (key, value)| builder.with_config(key, value))
}

/// Trims a setting, because a secret that comes from a file often ends with a line break.
#[cfg(any(feature = "s3", feature = "gcs", feature = "azure"))]
fn checked_value<'a>(name: &str, value: &'a str) -> Result<&'a str, String> {
    let is_valid = |it: char| match name {
        "region" => it.is_ascii_alphanumeric() || "-_.".contains(it),
        _ => !it.is_control(),
    };
    let valid = Some(value.trim()).filter(|value| value.chars().all(is_valid));
    valid.ok_or_else(|| format!("the `{name}` setting contains an invalid character"))
}

/// Normalizes an endpoint. The error omits it, because it may hold credentials.
#[cfg(any(feature = "s3", feature = "gcs", feature = "azure"))]
fn checked_endpoint(text: &str) -> Result<String, &'static str> {
    let is_http = |url: &reqwest::Url| {
        matches!(url.scheme(), "http" | "https") && !url.as_str().contains(['"', '`', '{', '}'])
    };
    let url = reqwest::Url::parse(text).ok().filter(is_http);
    let url = url.ok_or("the endpoint must be a valid URL that starts with https:// or http://")?;
    Ok(url.as_str().trim_end_matches('/').into())
}
