//! Connection to the admin listener of another machine: its URL, an API token, and the trusted CAs.

use std::{fmt, io, time::Duration};

use mailrook_net::{HttpError, HttpResponse, HttpUrl, Trust, new_http_client, send_http_request};
use reqwest::{Client, RequestBuilder};
use rustls::CertificateError;

use crate::Secret;

/// Timeout for the TCP connection and the TLS handshake. Covers three lost packets.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// Advice to show if the URL points to a different service, or nothing is listening there.
pub(crate) const PORT_ADVICE: &str = "use https and the port of admin.listen_tls, usually 8443";

/// URL of an admin listener: `https` for any host, `http` only for loopback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminUrl(HttpUrl);

impl AdminUrl {
    /// Parses a URL, which may lack its scheme or be copied from the console's address bar.
    ///
    /// # Errors
    /// Describes the expected form. The text is not repeated, because it may contain a secret.
    pub fn parse(text: &str) -> Result<AdminUrl, String> {
        const EXPECTED: &str = "expected a host and port, such as https://mail.example.org:8443";
        let text = text.trim().to_ascii_lowercase();
        let text = text.split('#').next().unwrap_or_default();
        let (scheme, rest) = text.split_once("://").unwrap_or(("https", text));
        let authority = rest.trim_end_matches('/');
        if authority.contains(['/', '?', '@']) {
            return Err(format!("{EXPECTED}, without a path or credentials"));
        }
        let url = HttpUrl::parse(&format!("https://{authority}")).map_err(|_| EXPECTED)?;
        match scheme {
            "https" => Ok(AdminUrl(url)),
            "http" => {
                // Without TLS, the resolver must not decide where the token goes.
                let authority = match url.host() {
                    "localhost" => authority.replace("localhost", "127.0.0.1"),
                    _ => authority.to_owned(),
                };
                let url = HttpUrl::parse(&format!("http://{authority}"));
                url.map(AdminUrl).map_err(|_| {
                    format!("http would expose the token, and is only for loopback; {PORT_ADVICE}")
                })
            }
            _ => Err(EXPECTED.to_owned()),
        }
    }
}

impl fmt::Display for AdminUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// A remote admin listener and the credentials to access it. Clones share TLS sessions.
#[derive(Clone, Debug)]
pub struct RemoteServer {
    pub url: AdminUrl,
    /// API token, sent only after the server's certificate is verified.
    pub token: Secret,
    /// Certificates that are accepted from the server.
    pub trust: Trust,
}

impl RemoteServer {
    /// Creates a client that trusts this server's CAs.
    pub(crate) fn http_client(&self) -> Client {
        let tls = self.trust.connector();
        new_http_client(Some(&tls), |client| client.connect_timeout(CONNECT_TIMEOUT))
    }

    /// Sends a request with the token. An error describes the cause and suggests a fix.
    pub(crate) async fn send(&self, request: RequestBuilder) -> Result<HttpResponse, String> {
        if self.token.reveal().contains(char::is_control) {
            return Err("the token contains control characters".to_owned());
        }
        let response = send_http_request(request.bearer_auth(self.token.reveal())).await;
        response.map_err(|error| explain(&error))
    }
}

fn explain(error: &HttpError) -> String {
    let io_kind = error.find::<io::Error>().map(io::Error::kind);
    match error.find::<rustls::Error>() {
        _ if !error.is_connect() => format!(
            "no valid response ({error}); either the connection broke and the request may \
             have taken effect, or this is another service: {PORT_ADVICE}"
        ),
        Some(rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        )) => {
            "the server's certificate is not from a trusted CA; specify the CA with --admin-ca-file"
                .to_owned()
        }
        Some(rustls::Error::InvalidCertificate(cause)) => {
            format!("the server's certificate is invalid: {cause}")
        }
        Some(cause) => format!("the TLS handshake failed ({cause}); {PORT_ADVICE}"),
        None if io_kind == Some(io::ErrorKind::ConnectionRefused) => {
            "connection refused; is the server running, with this port in admin.listen_tls?"
                .to_owned()
        }
        None if error.is_timeout() => {
            "the connection timed out; does a firewall block the port?".to_owned()
        }
        None => error.root_cause(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_accepted_as_typed_or_pasted() {
        for (text, url) in [
            ("mail.test:8443", "https://mail.test:8443"),
            (" HTTPS://Mail.test:8443/#/queue\r", "https://mail.test:8443"),
            ("https://[2001:db8::1]/", "https://[2001:db8::1]"),
            ("http://localhost:8026", "http://127.0.0.1:8026"),
            ("http://[::1]:8026", "http://[::1]:8026"),
        ] {
            assert_eq!(AdminUrl::parse(text).unwrap().to_string(), url);
        }
    }

    #[test]
    fn unsafe_urls_are_refused_without_repeating_them() {
        for (text, cause) in [
            ("http://mail.test:8443", "only for loopback"),
            ("http://localhost.mail.test", "only for loopback"),
            ("http://192.0.2.1", "only for loopback"),
            ("https://ann:secret@mail.test", "credentials"),
            ("https://mail.test/?token=secret", "without a path"),
            ("imaps://mail.test", "expected"),
            ("mail.test:99999", "expected"),
            ("", "expected"),
        ] {
            let error = AdminUrl::parse(text).unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
