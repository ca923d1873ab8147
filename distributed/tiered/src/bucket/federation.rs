//! Google's workload identity federation, which `object_store` lacks.
//!
//! Source: AIP-4117, "External Account Credentials".

use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, fmt, fs};

use object_store::CredentialProvider;
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder, GoogleConfigKey};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, RequestBuilder, Url};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::json;

type Failure = Box<dyn Error + Send + Sync>;

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
const DEFAULT_FILE: &str = ".config/gcloud/application_default_credentials.json";

/// Adds the token exchange, if the application default credentials apply and need one.
pub(super) fn configure(
    builder: GoogleCloudStorageBuilder,
) -> Result<GoogleCloudStorageBuilder, Box<dyn Error>> {
    use GoogleConfigKey::{ApplicationCredentials, BearerToken, ServiceAccount, ServiceAccountKey};
    let get = |key| builder.get_config_value(&key);
    let default = || Some(Path::new(&env::var_os("HOME")?).join(DEFAULT_FILE));
    let path = get(ApplicationCredentials).map(PathBuf::from).or_else(default);
    let path = path.filter(|_| {
        [BearerToken, ServiceAccount, ServiceAccountKey].into_iter().all(|it| get(it).is_none())
    });
    // The builder reports an unreadable file.
    let Some(bytes) = path.and_then(|it| fs::read(it).ok()) else { return Ok(builder) };
    if !serde_json::from_slice(&bytes).is_ok_and(|it: AccountType| it.kind == "external_account") {
        return Ok(builder);
    }
    let config: ExternalAccount = serde_json::from_slice(&bytes)
        .map_err(|error| format!("invalid external account credentials: {error}"))?;
    if !config.credential_source.is_supported() {
        return Err(
            "identity federation needs a `file` or `url` credential source; otherwise set \
                    GOOGLE_BEARER_TOKEN to the output of `gcloud auth print-access-token`"
                .into(),
        );
    }
    let (client, cached) = (Client::builder().build()?, None.into());
    Ok(builder.with_credentials(Arc::new(Federation { config, client, cached })))
}

/// The member that every kind of credentials file has.
#[derive(Deserialize)]
struct AccountType {
    #[serde(rename = "type")]
    kind: String,
}

#[derive(Deserialize)]
struct ExternalAccount {
    audience: String,
    subject_token_type: String,
    token_url: String,
    service_account_impersonation_url: Option<String>,
    credential_source: CredentialSource,
}

#[derive(Deserialize)]
struct CredentialSource {
    file: Option<String>,
    url: Option<String>,
    headers: Option<BTreeMap<String, String>>,
    format: Option<TokenFormat>,
    environment_id: Option<IgnoredAny>,
    executable: Option<IgnoredAny>,
    certificate: Option<IgnoredAny>,
}

impl CredentialSource {
    /// Returns whether the subject token can be read as it is. An AWS source also has a `url`, but
    /// needs a signed request.
    const fn is_supported(&self) -> bool {
        self.environment_id.is_none() && self.executable.is_none() && self.certificate.is_none()
    }
}

#[derive(Deserialize)]
struct TokenFormat {
    #[serde(rename = "type")]
    kind: Option<String>,
    subject_token_field_name: Option<String>,
}

#[derive(Deserialize)]
struct ExchangeResponse {
    access_token: String,
    expires_in: Option<u64>,
}

#[derive(Serialize)]
struct ImpersonationRequest {
    scope: [&'static str; 1],
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ImpersonationResponse {
    access_token: String,
}

struct Federation {
    config: ExternalAccount,
    client: Client,
    /// The access token, and the time at which to replace it.
    cached: tokio::sync::Mutex<Option<(Arc<GcpCredential>, Instant)>>,
}

async fn send(request: RequestBuilder) -> Result<String, Failure> {
    Ok(request.send().await?.error_for_status()?.text().await?)
}

impl Federation {
    async fn subject_token(&self) -> Result<String, Failure> {
        let source = &self.config.credential_source;
        let text = if let Some(path) = &source.file {
            fs::read_to_string(path).map_err(|error| format!("cannot read {path}: {error}"))?
        } else {
            let mut request = self.client.get(source.url.as_ref().ok_or("`url` is missing")?);
            for (name, value) in source.headers.iter().flatten() {
                request = request.header(name, value);
            }
            send(request).await?
        };
        let Some(format) = source.format.as_ref().filter(|it| it.kind.as_deref() == Some("json"))
        else {
            return Ok(text.trim().into());
        };
        let name = format.subject_token_field_name.as_ref();
        let name = name.ok_or("`subject_token_field_name` is missing")?;
        // The config names the member, so no derived type can describe this document.
        let document: serde_json::Value = serde_json::from_str(&text)?;
        Ok(document[name].as_str().ok_or_else(|| format!("`{name}` is missing"))?.into())
    }

    /// Returns an access token and its lifetime in seconds.
    async fn exchange(&self) -> Result<(String, u64), Failure> {
        let config = &self.config;
        let subject = self.subject_token().await?;
        let url = &config.token_url;
        let fields = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
            ("requested_token_type", "urn:ietf:params:oauth:token-type:access_token"),
            ("audience", &config.audience),
            ("scope", SCOPE),
            ("subject_token_type", &config.subject_token_type),
            ("subject_token", &subject),
        ];
        let form = Url::parse_with_params(url, fields)?.query().unwrap_or_default().to_owned();
        let request =
            self.client.post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let answer: ExchangeResponse = serde_json::from_str(&send(request.body(form)).await?)?;
        let Some(url) = &config.service_account_impersonation_url else {
            return Ok((answer.access_token, answer.expires_in.unwrap_or(600)));
        };
        let request = (self.client.post(url).bearer_auth(answer.access_token))
            .header(CONTENT_TYPE, "application/json")
            .body(json::encode(&ImpersonationRequest { scope: [SCOPE] }));
        let answer: ImpersonationResponse = serde_json::from_str(&send(request).await?)?;
        Ok((answer.access_token, 3600))
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Federation {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        let mut cached = self.cached.lock().await;
        if let Some((token, _)) = cached.as_ref().filter(|it| Instant::now() < it.1) {
            return Ok(Arc::clone(token));
        }
        let failed = |source| object_store::Error::Generic { store: "identity federation", source };
        let (bearer, seconds) = self.exchange().await.map_err(failed)?;
        let due = Instant::now() + Duration::from_secs(seconds.min(3600) / 2);
        Ok(Arc::clone(&cached.insert((Arc::new(GcpCredential { bearer }), due)).0))
    }
}

// Omits the tokens.
impl fmt::Debug for Federation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Federation").finish_non_exhaustive()
    }
}
