//! Errors of all three clients, classified by what the caller should do next.

use std::time::Duration;

use thiserror::Error;

/// Longest server text that is kept for an error message.
const TEXT_CHARS_MAX: usize = 400;

/// Backoff if a server throttles without specifying a delay.
pub(crate) const BACKOFF_DEFAULT: Duration = Duration::from_secs(60);

/// Longest backoff. Also the wait at Gmail's bandwidth limit, whose suspensions "typically last 1
/// hour" (<https://support.google.com/a/answer/1071518>).
const BACKOFF_MAX: Duration = Duration::from_secs(3600);

/// Result of a client call.
pub type Result<T> = std::result::Result<T, ClientError>;

/// Failure of a client call. The texts contain no credentials and no control characters.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ClientError {
    /// The server is unreachable, too slow, broke the protocol, or asks to try later.
    /// Says nothing about the password.
    #[error("{0}")]
    Temporary(String),
    /// The server's certificate is untrusted, expired or for another name. Counts as temporary.
    #[error("{0}")]
    InvalidCertificate(String),
    /// The server limits the rate of requests.
    #[error("throttled for {} s: {text}", .wait.as_secs())]
    Throttled {
        /// Time to wait before the next request for this account.
        wait: Duration,
        /// The server's text.
        text: String,
    },
    /// The server, or its token issuer, rejected the credentials.
    #[error("login refused: {0}")]
    LoginRefused(String),
    /// The command was refused. The connection is still usable.
    #[error("{text}")]
    Refused {
        /// Response code in upper case, such as `NONEXISTENT` or `ALREADYEXISTS` (RFC 5530).
        code: Option<String>,
        /// The server's text.
        text: String,
    },
}

impl ClientError {
    /// True if the same request may succeed later.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Temporary(_) | Self::InvalidCertificate(_) | Self::Throttled { .. })
    }

    /// True for a refusal with this response code.
    pub fn has_code(&self, wanted: &str) -> bool {
        matches!(self, Self::Refused { code: Some(code), .. } if code.eq_ignore_ascii_case(wanted))
    }

    /// Error for a request that cannot be sent.
    pub(crate) fn invalid(text: impl Into<String>) -> ClientError {
        ClientError::Refused { code: None, text: text.into() }
    }

    /// Error for a response that the protocol does not allow in the current state.
    pub(crate) fn unexpected(protocol: &str, response: &[u8]) -> ClientError {
        let response = printable(response);
        ClientError::Temporary(format!("unexpected {protocol} response: {response}"))
    }

    /// Classifies a negative reply. The codes are those of RFC 5530 §3, RFC 2449 §8, RFC 3206 §4
    /// and RFC 5804 §1.3; the texts are Microsoft's and Google's, which send no useful code.
    pub(crate) fn from_reply(code: Option<&str>, text: &str) -> ClientError {
        let lower = text.to_ascii_lowercase();
        let text = text.to_owned();
        if lower.starts_with("account exceeded") && lower.contains("bandwidth limits") {
            let wait = BACKOFF_MAX;
            return ClientError::Throttled { wait, text };
        }
        // Gmail puts its marker at the end: `NO System Error (Failure) [THROTTLED]`.
        if code == Some("THROTTLED")
            || lower.ends_with("[throttled]")
            || lower.starts_with("request is throttled")
        {
            let wait = suggested_backoff(&lower).unwrap_or(BACKOFF_DEFAULT);
            let wait = wait.min(BACKOFF_MAX);
            return ClientError::Throttled { wait, text };
        }
        let codes =
            ["UNAVAILABLE", "INUSE", "SERVERBUG", "SYS/TEMP", "IN-USE", "LOGIN-DELAY", "TRYLATER"];
        let texts =
            ["server unavailable", "user is authenticated but not connected", "system error"];
        if code.is_some_and(|code| codes.contains(&code))
            || texts.iter().any(|start| lower.starts_with(start))
        {
            return ClientError::Temporary(text);
        }
        let code = code.map(str::to_owned);
        ClientError::Refused { code, text }
    }

    /// Turns the refusal of a login command into [`ClientError::LoginRefused`], unless the reason
    /// is not the credentials.
    pub(crate) fn at_login(self) -> ClientError {
        let ClientError::Refused { code, text } = self else {
            return self;
        };
        let codes = ["PRIVACYREQUIRED", "ENCRYPT-NEEDED", "LIMIT", "SYS/PERM"];
        // Courier, Cyrus and Gmail have no code for these.
        let texts = [
            "temporar",
            "try again",
            "too many simultaneous",
            "maximum number of connections",
            "unable to lock",
            "tls required",
            "plaintext authentication",
        ];
        let lower = text.to_ascii_lowercase();
        match code.is_some_and(|code| codes.contains(&&*code))
            || texts.iter().any(|part| lower.contains(part))
        {
            true => ClientError::Temporary(text),
            false => ClientError::LoginRefused(text),
        }
    }

    /// Converts a refusal to a temporary error. Used for replies before the login, and for replies
    /// that close the connection.
    pub(crate) fn into_outage(self, context: &str) -> ClientError {
        match self {
            ClientError::Throttled { .. } => self,
            ClientError::InvalidCertificate(text) => {
                ClientError::InvalidCertificate(format!("{context}: {text}"))
            }
            other => ClientError::Temporary(format!("{context}: {other}")),
        }
    }
}

/// Reads "Suggested Backoff Time: 1234 milliseconds".
fn suggested_backoff(lower: &str) -> Option<Duration> {
    let (_, rest) = lower.split_once("backoff time:")?;
    let number = rest.split_whitespace().next()?.parse().ok()?;
    Some(Duration::from_millis(number))
}

/// Decodes UTF-8, or else Latin-1, so that different bytes remain different text.
pub(crate) fn decode_text(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => bytes.iter().copied().map(char::from).collect(),
    }
}

/// Sanitizes a server's text for a log line or a terminal.
pub(crate) fn printable(bytes: &[u8]) -> String {
    let text = decode_text(bytes.trim_ascii());
    let chars = text.chars().take(TEXT_CHARS_MAX);
    chars.map(|c| if c.is_control() { ' ' } else { c }).collect()
}
