//! The sources of credentials. Each call reads them again, because the sources are local and renew credentials in time.

use hyper::Request;
use hyper::header::AUTHORIZATION;
use serde::Deserialize;

use crate::error::{AwsError, Result};
use crate::metadata::{Metadata, ask, variable};

/// Where CodeBuild and ECS serve the credentials of a container.
const CONTAINER_SERVICE: &str = "http://169.254.170.2";

/// Without `Debug`, so that no log can show them.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Credentials {
    pub(crate) access_key_id: String,
    pub(crate) secret_access_key: String,
    /// Empty for the permanent keys of a user.
    pub(crate) token: String,
}

pub(crate) enum Source {
    Fixed(Credentials),
    Container { url: String, token: Option<String> },
    Instance(Metadata),
}

impl Source {
    /// The first source that exists, in the order of the SDKs.
    pub(crate) fn find() -> Option<Self> {
        let fixed = || {
            Some(Self::Fixed(Credentials {
                access_key_id: variable("AWS_ACCESS_KEY_ID")?,
                secret_access_key: variable("AWS_SECRET_ACCESS_KEY")?,
                token: variable("AWS_SESSION_TOKEN").unwrap_or_default(),
            }))
        };
        let container = || {
            let path = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
            let url = path.map(|path| format!("{CONTAINER_SERVICE}{path}"));
            Some(Self::Container {
                url: url.or_else(|| variable("AWS_CONTAINER_CREDENTIALS_FULL_URI"))?,
                token: variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"),
            })
        };
        fixed()
            .or_else(container)
            .or_else(|| Metadata::find().map(Self::Instance))
    }

    pub(crate) async fn read(&self) -> Result<Credentials> {
        let text = match self {
            Self::Fixed(credentials) => return Ok(credentials.clone()),
            Self::Container { url, token: None } => ask(Request::get(url)).await?,
            Self::Container {
                url,
                token: Some(token),
            } => ask(Request::get(url).header(AUTHORIZATION, token)).await?,
            Self::Instance(metadata) => {
                let role = metadata.get("iam/security-credentials/").await?;
                let role = role.ok_or(AwsError::NoRole)?;
                metadata
                    .required(&format!("iam/security-credentials/{role}"))
                    .await?
            }
        };
        serde_json::from_str(&text).map_err(|_| AwsError::malformed("credentials"))
    }
}
