//! Translates the config of Aiven's plugin into a bucket URL and `object_store` settings.

use alluvium_tiered::{Bucket, BucketOptions};

use super::SettingsError;
use super::tiered::{ENABLE, Scope};

const BACKEND: &str = "storage.backend.class";
const PACKAGE: &str = "io.aiven.kafka.tieredstorage.storage.";
const CHUNK_CACHE: &str = "fetch.chunk.cache.size";
const INDEX_CACHE: &str = "fetch.indexes.cache.size";
const CONNECTION_STRING: &str = "storage.azure.connection.string";
const PATH_STYLE: &str = "storage.s3.path.style.access.enabled";
const GCS_DEFAULT: &str = "storage.gcs.credentials.default";
const BOOLEAN: &str = "true or false";

/// The plugin's keys under `storage.`, and their `object_store` names.
type Keys = &'static [(&'static str, &'static str)];

const S3: Keys = &[
    ("s3.region", "aws_region"),
    ("s3.endpoint.url", "aws_endpoint_url_s3"),
    ("aws.access.key.id", "aws_access_key_id"),
    ("aws.secret.access.key", "aws_secret_access_key"),
    ("aws.session.token", "aws_session_token"),
];
const GCS: Keys = &[
    ("gcs.endpoint.url", "google_base_url"),
    ("gcs.credentials.json", "google_service_account_key"),
    ("gcs.credentials.path", "google_application_credentials"),
];
const AZURE: Keys = &[
    ("azure.endpoint.url", "azure_storage_endpoint"),
    ("azure.account.name", "azure_storage_account_name"),
    ("azure.account.key", "azure_storage_account_key"),
    ("azure.sas.token", "azure_storage_sas_key"),
];

/// The translation in progress.
pub(super) struct Plugin<'a> {
    scope: &'a Scope<'a>,
    settings: Vec<(&'static str, String)>,
}

impl<'a> Plugin<'a> {
    pub(super) fn read(scope: &'a Scope<'a>) -> Result<(String, BucketOptions), SettingsError> {
        for (key, value) in scope.iter() {
            check(key, value).map_err(|reason| scope.refuse(key, reason))?;
        }
        let mut plugin = Self { scope, settings: Vec::new() };
        let url = plugin.backend()?;
        let mut options = Bucket::options().key_prefix(scope.get("key.prefix").unwrap_or_default());
        for (key, value) in plugin.settings {
            if value.starts_with("http://") {
                options = options.set("allow_http", "true");
            }
            options = options.set(key, value);
        }
        // An unbounded size (-1) keeps the default, and the size of a disk cache is not for memory.
        let size = |key| Ok(scope.parse::<i64>(key, "bytes")?.and_then(|it| it.try_into().ok()));
        let is_on_disk = scope.get("fetch.chunk.cache.path").is_some();
        if let Some(bytes) = size(CHUNK_CACHE)?.filter(|_| !is_on_disk) {
            options = options.cache_bytes(bytes);
        }
        if let Some(bytes) = size(INDEX_CACHE)? {
            options = options.index_cache_bytes(bytes);
        }
        Ok((url, options))
    }

    /// Collects the back end's settings and returns its URL.
    fn backend(&mut self) -> Result<String, SettingsError> {
        match self.required(BACKEND)?.strip_prefix(PACKAGE) {
            Some("filesystem.FileSystemStorage") => {
                let root = self.required("storage.root")?;
                let Some((scheme, _)) = root.split_once("://") else { return Ok(root.to_owned()) };
                let is_secret = scheme != "file" || root.contains(['@', '?']);
                let shown = if is_secret { &format!("{scheme}://...") } else { root };
                let reason = format!("expected a directory path, not the URL `{shown}`");
                Err(self.scope.refuse("storage.root", &reason))
            }
            Some("s3.S3Storage") => {
                let bucket = self.required("storage.s3.bucket.name")?;
                self.copy(S3);
                if self.scope.parse(PATH_STYLE, BOOLEAN)? == Some(false) {
                    // `object_store` then expects the bucket name in the endpoint.
                    for (_, url) in self.settings.iter_mut().filter(|it| it.0.contains("endpoint"))
                    {
                        *url = url.replacen("://", &format!("://{bucket}."), 1);
                    }
                    self.settings.push(("aws_virtual_hosted_style_request", "true".into()));
                }
                Ok(format!("s3://{bucket}"))
            }
            Some("gcs.GcsStorage") => {
                self.copy(GCS);
                let has_credentials = self.settings.iter().any(|it| it.0 != "google_base_url");
                if self.scope.parse(GCS_DEFAULT, BOOLEAN)? == Some(false) && !has_credentials {
                    self.settings.push(("google_skip_signature", "true".into()));
                }
                Ok(format!("gs://{}", self.required("storage.gcs.bucket.name")?))
            }
            Some("azure.AzureBlobStorage") => {
                self.copy(AZURE);
                if let Some(text) = self.scope.get(CONNECTION_STRING) {
                    let invalid = || self.scope.refuse(CONNECTION_STRING, "it has no AccountName");
                    self.settings = connection_string(text).ok_or_else(invalid)?;
                }
                Ok(format!("az://{}", self.required("storage.azure.container.name")?))
            }
            _ => Err(self.scope.refuse(
                BACKEND,
                &format!(
                    "expected {PACKAGE} followed by filesystem.FileSystemStorage, s3.S3Storage, \
                     gcs.GcsStorage or azure.AzureBlobStorage"
                ),
            )),
        }
    }

    fn copy(&mut self, keys: Keys) {
        for &(theirs, ours) in keys {
            let value = self.scope.get(&format!("storage.{theirs}"));
            self.settings.extend(value.map(|value| (ours, value.to_owned())));
        }
    }

    fn required(&self, key: &str) -> Result<&'a str, SettingsError> {
        self.scope.get(key).ok_or_else(|| SettingsError::Unsupported {
            key: ENABLE.into(),
            reason: format!("`{}{key}` is missing", self.scope.prefix),
        })
    }
}

/// Rejects a plugin setting that would be unsafe to ignore, and warns about a costly one.
fn check(key: &str, value: &str) -> Result<(), &'static str> {
    let is_on = !value.eq_ignore_ascii_case("false");
    match key {
        _ if value.contains("${") => {
            Err("config providers are not implemented; use the cloud's environment variables")
        }
        "encryption.enabled" if is_on => Err("client-side encryption is not implemented"),
        "segment.format" if !value.eq_ignore_ascii_case("kafka") => {
            Err("only the `kafka` format is implemented")
        }
        "storage.aws.credentials.file" | "storage.aws.credentials.provider.class"
            if !value.ends_with(".DefaultCredentialsProvider") =>
        {
            Err("remove it to use the AWS_* environment variables or the instance's role")
        }
        _ if key.starts_with("storage.proxy.") => Err("SOCKS proxies are not implemented"),
        _ if key.starts_with("storage.") && (key.contains(".sse") || key.contains("encrypt")) => {
            Err("configure default encryption on the bucket instead")
        }
        "compression.enabled"
        | "key.prefix.mask"
        | "storage.s3.storage.class"
        | "upload.rate.limit.bytes.per.second"
            if is_on =>
        {
            tracing::warn!(key, "ignoring a setting of the tiered storage plugin");
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Converts an Azure connection string.
fn connection_string(text: &str) -> Option<Vec<(&'static str, String)>> {
    let get = |name: &str| {
        let mut pairs = text.split(';').filter_map(|pair| pair.trim().split_once('='));
        pairs.find(|pair| pair.0.eq_ignore_ascii_case(name)).map(|pair| pair.1)
    };
    let endpoint = get("BlobEndpoint");
    let account =
        get("AccountName").or_else(|| endpoint?.split_once("://")?.1.split('.').next())?;
    let scheme = get("DefaultEndpointsProtocol").unwrap_or("https");
    let suffix = get("EndpointSuffix").unwrap_or("core.windows.net");
    let default = format!("{scheme}://{account}.blob.{suffix}");
    let values = [
        endpoint.or(Some(&default)),
        Some(account),
        get("AccountKey"),
        get("SharedAccessSignature"),
    ];
    Some(AZURE.iter().zip(values).filter_map(|(key, value)| Some((key.1, value?.into()))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_azure_connection_string_keeps_the_padding_of_its_key() {
        let settings = connection_string("AccountName=a;AccountKey=aw==;EndpointSuffix=invalid;");
        let expected = [
            ("azure_storage_endpoint", "https://a.blob.invalid"),
            ("azure_storage_account_name", "a"),
            ("azure_storage_account_key", "aw=="),
        ];
        assert_eq!(settings.unwrap(), expected.map(|(key, value)| (key, value.to_owned())));
        assert_eq!(connection_string("AccountKey=aw=="), None);
    }
}
