//! Why a call failed.

use swarmlet_http_client::Unreachable;

pub(crate) type Result<T> = std::result::Result<T, AwsError>;

/// Each text is complete, and contains no credentials.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the texts say it")]
pub enum AwsError {
    #[error(transparent)]
    Unreachable(#[from] Unreachable),
    #[error("the IAM role lacks the permission {action}: add it to the role's policy ({message})")]
    Denied { action: String, message: String },
    #[error("{action} failed with {code}: {message}{}", advice(code))]
    Refused {
        action: String,
        status: u16,
        code: String,
        message: String,
    },
    #[error(
        "the instance metadata service responds with {0}: enable it in the instance's metadata options"
    )]
    Metadata(hyper::StatusCode),
    #[error("the instance has no IAM role: attach an instance profile")]
    NoRole,
    #[error(
        "there are no credentials for AWS: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or run the command with an IAM role"
    )]
    NoCredentials,
    #[error("the region of AWS is unknown: set AWS_REGION")]
    NoRegion,
    #[error("invalid address or credentials for AWS: {0}")]
    Request(String),
    #[error("{0}")]
    PartSize(String),
    #[error("the response from AWS has no valid {0}")]
    Malformed(String),
    #[error("{0} is not the role of an EC2 instance")]
    NoInstance(String),
    #[error(
        "the SSM parameter {0} does not describe a cluster: choose another name, or delete the parameter"
    )]
    ForeignParameter(String),
    #[error(
        "the SSM parameter {0} points new hosts to another cluster: if they should join this cluster, stop the other \
         cluster and delete the parameter"
    )]
    OtherCluster(String),
    /// A role that is named as the principal would lose the trust when it is created anew.
    #[error(
        "cannot assume role {role}: check that it exists, and add this statement to its trust policy: \
     {{\"Effect\": \"Allow\", \"Principal\": {{\"AWS\": \"{account}:root\"}}, \"Action\": \"sts:AssumeRole\", \
     \"Condition\": {{\"ArnEquals\": {{\"aws:PrincipalArn\": \"{account}:role/{caller}\"}}}}}}. The managers \
     also need sts:AssumeRole for it, which docs/aws/manager-policy.json allows for the names swarmlet-CLUSTER-task-*"
    )]
    Untrusted {
        role: String,
        account: String,
        caller: String,
    },
    #[error("{0}")]
    Secret(String),
    #[error(
        "instance {0} is in no Auto Scaling group: start all managers from the group that is to be scaled"
    )]
    NoGroup(String),
}

impl AwsError {
    /// Whether AWS has answered with this error code.
    #[must_use]
    pub fn is(&self, wanted: &str) -> bool {
        matches!(self, Self::Refused { code, .. } if code == wanted)
    }

    /// Whether the same call may succeed in a moment.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        const CODES: [&str; 8] = [
            "ExpiredToken",
            "ExpiredTokenException",
            "RequestLimitExceeded",
            "ResourceContention",
            "ScalingActivityInProgress",
            "Throttling",
            "ThrottlingException",
            "TooManyUpdates",
        ];
        match self {
            Self::Unreachable(_)
            | Self::Refused {
                status: 429 | 500..,
                ..
            } => true,
            Self::Metadata(status) => matches!(status.as_u16(), 429 | 500..),
            _ => CODES.iter().any(|code| self.is(code)),
        }
    }

    pub(crate) fn malformed(what: &str) -> Self {
        Self::Malformed(what.to_owned())
    }
}

fn advice(code: &str) -> &'static str {
    match code {
        "RequestLimitExceeded" | "Throttling" | "ThrottlingException" => {
            " (AWS throttles the account: try again in a minute)"
        }
        "ExpiredToken" | "ExpiredTokenException" => " (the credentials have expired: get new ones)",
        _ => "",
    }
}

impl From<hyper::http::Error> for AwsError {
    fn from(error: hyper::http::Error) -> Self {
        Self::Request(error.to_string())
    }
}
