//! HTTP Strict Transport Security (RFC 6797).

use axum::http::{HeaderMap, HeaderValue};

use crate::routes::requested_host;

/// `Strict-Transport-Security` value for a response: one year, as OWASP ASVS 5.0, 3.4.1 requires.
///
/// Subdomains are excluded, because the host may be an apex domain with other sites under it. The
/// policy covers all ports of a host (§8.3), so `localhost` gets none: it would break a developer's
/// other servers.
pub(crate) fn policy(is_tls: bool, request: &HeaderMap) -> Option<HeaderValue> {
    let is_localhost = requested_host(request).is_some_and(|host| host.as_str() == "localhost");
    // §7.2: never without TLS.
    (is_tls && !is_localhost).then(|| HeaderValue::from_static("max-age=31536000"))
}

#[cfg(test)]
mod tests {
    use axum::http::header;

    use super::*;

    #[test]
    fn policy_needs_tls_and_spares_localhost() {
        let of = |is_tls, host| {
            let host = (header::HOST, HeaderValue::from_static(host));
            policy(is_tls, &HeaderMap::from_iter([host]))
        };
        assert_eq!(of(true, "mail.example.org").unwrap(), "max-age=31536000");
        assert_eq!(of(false, "mail.example.org"), None);
        assert_eq!(of(true, "localhost:8443"), None);
    }
}
