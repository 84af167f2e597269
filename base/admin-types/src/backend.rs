//! Health of external back ends.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Result of probing one of a back end's servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackendProbe {
    /// Probed service: `imap`, `pop3`, `managesieve`, `lmtp`, `smtp`, or `login` (a master login).
    pub service: String,
    /// Host and port of the server; for a `login` probe, the user name.
    pub address: String,
    /// Reason for the failure; `None` if the probe succeeded.
    pub error: Option<String>,
    /// True if the probe failed because the server's certificate was not accepted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub certificate_error: bool,
}
