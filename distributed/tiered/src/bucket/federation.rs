//! Google's workload identity federation, which `object_store` lacks.
//!
//! Source: AIP-4117, "External Account Credentials".

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, fmt, fs};

use object_store::CredentialProvider;
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder, GoogleConfigKey};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, RequestBuilder, Url};
use serde_json::{Value, json};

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
    let config = path.and_then(|it| serde_json::from_slice::<Value>(&fs::read(it).ok()?).ok());
    let Some(config) = config.filter(|it| it["type"] == "external_account") else {
        return Ok(builder);
    };
    if ["environment_id", "executable", "certificate"]
        .iter()
        .any(|it| !config["credential_source"][it].is_null())
    {
        return Err(
            "identity federation needs a `file` or `url` credential source; otherwise set \
                    GOOGLE_BEARER_TOKEN to the output of `gcloud auth print-access-token`"
                .into(),
        );
    }
    let (client, cached) = (Client::builder().build()?, None.into());
    Ok(builder.with_credentials(Arc::new(Federation { config, client, cached })))
}

struct Federation {
    config: Value,
    client: Client,
    /// The access token, and the time at which to replace it.
    cached: tokio::sync::Mutex<Option<(Arc<GcpCredential>, Instant)>>,
}

fn member<'a>(json: &'a Value, name: &str) -> Result<&'a str, Failure> {
    Ok(json[name].as_str().ok_or_else(|| format!("`{name}` is missing"))?)
}

async fn send(request: RequestBuilder) -> Result<String, Failure> {
    Ok(request.send().await?.error_for_status()?.text().await?)
}

impl Federation {
    async fn subject_token(&self) -> Result<String, Failure> {
        let source = &self.config["credential_source"];
        let text = if let Some(path) = source["file"].as_str() {
            fs::read_to_string(path).map_err(|error| format!("cannot read {path}: {error}"))?
        } else {
            let mut request = self.client.get(member(source, "url")?);
            for (name, value) in source["headers"].as_object().into_iter().flatten() {
                request = request.header(name, value.as_str().unwrap_or_default());
            }
            send(request).await?
        };
        if source["format"]["type"] != "json" {
            return Ok(text.trim().into());
        }
        let name = member(&source["format"], "subject_token_field_name")?;
        member(&serde_json::from_str(&text)?, name).map(Into::into)
    }

    /// Returns an access token and its lifetime in seconds.
    async fn exchange(&self) -> Result<(String, u64), Failure> {
        let (config, subject) = (&self.config, self.subject_token().await?);
        let url = member(config, "token_url")?;
        let fields = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
            ("requested_token_type", "urn:ietf:params:oauth:token-type:access_token"),
            ("audience", member(config, "audience")?),
            ("scope", SCOPE),
            ("subject_token_type", member(config, "subject_token_type")?),
            ("subject_token", &subject),
        ];
        let form = Url::parse_with_params(url, fields)?.query().unwrap_or_default().to_owned();
        let request =
            self.client.post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let answer: Value = serde_json::from_str(&send(request.body(form)).await?)?;
        let token = member(&answer, "access_token")?;
        let Some(url) = config["service_account_impersonation_url"].as_str() else {
            return Ok((token.into(), answer["expires_in"].as_u64().unwrap_or(600)));
        };
        let request =
            self.client.post(url).bearer_auth(token).header(CONTENT_TYPE, "application/json");
        let answer = send(request.body(json!({ "scope": [SCOPE] }).to_string())).await?;
        Ok((member(&serde_json::from_str(&answer)?, "accessToken")?.into(), 3600))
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
