//! Errors that reject a whole request (RFC 8620 §3.6.1).

use serde_json::{Value, json};

/// Reason why a request is not processed at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestError {
    /// `using` names a capability that the server lacks.
    UnknownCapability(String),
    /// The body is not I-JSON, or its content type is not JSON.
    NotJson(String),
    /// The body is JSON, but not a JMAP request.
    NotRequest(String),
    /// The request exceeds a limit of the core capability.
    Limit {
        /// Name of the limit in the session object.
        limit: &'static str,
        /// Explanation.
        detail: String,
    },
}

impl RequestError {
    /// HTTP status of the response.
    pub fn status(&self) -> u16 {
        match self {
            RequestError::Limit { limit, .. } if limit.starts_with("maxConcurrent") => 429,
            _ => 400,
        }
    }

    /// Problem details (RFC 7807).
    pub fn to_json(&self) -> Value {
        let (kind, detail) = match self {
            RequestError::UnknownCapability(name) => {
                let detail = format!("this server does not support the capability {name:.200?}");
                ("unknownCapability", detail)
            }
            RequestError::NotJson(detail) => ("notJSON", detail.clone()),
            RequestError::NotRequest(detail) => ("notRequest", detail.clone()),
            RequestError::Limit { detail, .. } => ("limit", detail.clone()),
        };
        let mut problem = json!({
            "type": format!("urn:ietf:params:jmap:error:{kind}"),
            "status": self.status(),
            "detail": detail,
        });
        if let RequestError::Limit { limit, .. } = self {
            problem["limit"] = json!(limit);
        }
        problem
    }
}
