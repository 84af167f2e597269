//! HTTP client for rspamd: sends the message as the body of `POST /checkv2`, and the envelope in header fields.
//!
//! Replies are handled as in rspamd's own milter proxy, so that a site can migrate from Postfix
//! without changing its rules.

mod controller;
mod rspamd_reply;

use std::{path::PathBuf, time::Duration};

use bytes::Bytes;
use mailrook_config::{HookAddressConfig, HookConfig};
use mailrook_net::{load_secret, new_http_client, read_secret, send_http_request};
use mailrook_types::ReversePath;
use reqwest::{Client, Method, RequestBuilder, StatusCode, header};
use tokio::time::timeout;

use crate::{
    HookClientInfo, HookSetupError, MailFrom, RcptTo,
    error::HookError,
    message::{EditableMessage, MessageEdit},
};

pub use controller::RspamdController;
pub use rspamd_reply::{HookVerdict, parse_reply};

/// Maximum reply size. A reply lists the symbols and all addresses and URLs of a message.
const ANSWER_BYTES_MAX: usize = 4 << 20;

/// Maximum total size of the recipient fields in a request. Rspamd reads at most 80 KiB of header
/// fields (`HTTP_MAX_HEADER_SIZE`), and rejects requests with more.
const RECIPIENTS_BYTES_MAX: usize = 48 << 10;

/// Header field with the offset of a rewritten message in the reply's body. Requires `Flags: body_block`.
const MESSAGE_OFFSET: &str = "Message-Offset";

/// Checks whether rspamd responds.
pub(crate) async fn ping(address: &HookAddressConfig) -> Result<(), HookError> {
    exchange(RspamdEndpoint::new(address).request(Method::GET, "/ping"), 0).await.map(drop)
}

/// HTTP client for the address of a worker or controller.
#[derive(Debug)]
struct RspamdEndpoint {
    http: Client,
    origin: String,
}

impl RspamdEndpoint {
    fn new(address: &HookAddressConfig) -> RspamdEndpoint {
        match address {
            HookAddressConfig::Tcp { .. } => RspamdEndpoint {
                http: new_http_client(None, |client| client),
                origin: format!("http://{address}"),
            },
            HookAddressConfig::Unix(path) => RspamdEndpoint {
                http: new_http_client(None, |client| client.unix_socket(path.as_path())),
                origin: "http://localhost".to_owned(),
            },
        }
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.http.request(method, format!("{}{path}", self.origin)).header(header::HOST, "rspamd")
    }
}

/// Client of one rspamd server.
pub(crate) struct RspamdClient {
    endpoint: RspamdEndpoint,
    place: HookAddressConfig,
    timeout: Duration,
    password_file: Option<PathBuf>,
}

impl std::fmt::Debug for RspamdClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Rspamd({})", self.place)
    }
}

impl RspamdClient {
    pub(crate) fn new(settings: &HookConfig) -> Result<RspamdClient, HookSetupError> {
        if let Some(path) = &settings.password_file {
            load_secret(path).map_err(|error| HookSetupError::Password {
                hook: settings.name.clone(),
                path: path.to_owned(),
                error,
            })?;
        }
        Ok(RspamdClient {
            endpoint: RspamdEndpoint::new(&settings.address),
            place: settings.address.clone(),
            timeout: settings.timeout.0,
            password_file: settings.password_file.clone(),
        })
    }

    /// Submits a message for checking. Rules may replace it with one of at most `size_max` octets.
    pub(crate) async fn check_message(
        &self,
        client: &HookClientInfo,
        sender: &MailFrom,
        recipients: &[RcptTo],
        id: &str,
        octets: Bytes,
        size_max: usize,
    ) -> Result<HookVerdict, HookError> {
        let request = self.request(client, sender, recipients, id);
        let asked = exchange(request.body(octets), size_max);
        let answer = timeout(self.timeout, asked).await;
        let (answer, rewritten) = answer.map_err(|_| HookError::Timeout)??;
        let mut verdict = parse_reply(&answer).map_err(HookError::InvalidAnswer)?;
        if let HookVerdict::Pass { changed, .. } = &mut verdict
            && let Some(message) = rewritten
        {
            // As in rspamd's proxy, only the body is taken. Header changes come from the reply itself.
            match EditableMessage::parse(&message) {
                Some(message) => changed.edits.push(MessageEdit::Body(message.body().clone())),
                None => changed.unsupported.push("a body"),
            }
        }
        Ok(verdict)
    }

    fn request(
        &self,
        client: &HookClientInfo,
        sender: &MailFrom,
        recipients: &[RcptTo],
        id: &str,
    ) -> RequestBuilder {
        let from = match &sender.reverse_path {
            ReversePath::Null => String::new(),
            ReversePath::Address(address) => address.to_string(),
        };
        let mut request = self
            .endpoint
            .request(Method::POST, "/checkv2")
            .header("Queue-Id", id)
            .header("MTA-Name", client.hostname.as_str())
            .header("Helo", header_value(&client.helo))
            .header("From", header_value(&from))
            .header("Flags", "body_block");
        let mut room = RECIPIENTS_BYTES_MAX;
        for recipient in recipients {
            let recipient = header_value(&recipient.address.to_string());
            let Some(left) = room.checked_sub("Rcpt: \r\n".len() + recipient.len()) else {
                break;
            };
            room = left;
            request = request.header("Rcpt", recipient);
        }
        let tls = client.tls.as_ref();
        let password = self.password_file.as_deref().map(read_secret);
        let optional = [
            ("IP", client.ip.map(|ip| ip.to_string())),
            ("Hostname", client.name.clone()),
            ("User", client.user.clone()),
            ("TLS-Version", tls.map(|tls| tls.version.clone())),
            ("TLS-Cipher", tls.map(|tls| tls.cipher.clone())),
            ("Password", password.and_then(Result::ok)),
        ];
        for (name, text) in optional {
            if let Some(text) = text {
                request = request.header(name, header_value(&text));
            }
        }
        request
    }
}

/// Sends a request. Returns the reply and the rewritten message, if any.
async fn exchange(
    request: RequestBuilder,
    size_max: usize,
) -> Result<(Bytes, Option<Bytes>), HookError> {
    let answer = send_http_request(request).await?;
    if answer.status() != StatusCode::OK {
        return Err(HookError::Status(answer.status().as_u16()));
    }
    let offset = answer.headers().get(MESSAGE_OFFSET);
    let offset = offset.and_then(|offset| offset.to_str().ok()?.parse().ok());
    let mut judged = answer.body(ANSWER_BYTES_MAX + size_max).await?;
    let message = match offset {
        Some(offset) if offset < judged.len() => Some(judged.split_off(offset)),
        _ => None,
    };
    Ok((judged, message))
}

/// Sanitises text for an HTTP header value. A HELO name may contain characters that are not allowed
/// there.
fn header_value(text: &str) -> Vec<u8> {
    text.bytes().filter(|b| !b.is_ascii_control()).collect()
}
