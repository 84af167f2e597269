//! Requests as programs send them.

use axum::{body::Body, http::Request};
use futures::{FutureExt, future::BoxFuture};
use http_body_util::BodyExt;
use mailrook_config::{MtaStsConfig, WebConfig};
use tower::ServiceExt;

use super::*;
use crate::{ConnectionSecurity, MailServer, MailServerProtocol, SiteUnavailable};

pub(crate) struct ExampleSite;

impl Site for ExampleSite {
    fn has_domain<'a>(
        &'a self,
        domain: &'a Domain,
    ) -> BoxFuture<'a, Result<bool, SiteUnavailable>> {
        async move {
            match domain.as_str() {
                "away.example.org" => Err(SiteUnavailable),
                name => Ok(name == "example.org"),
            }
        }
        .boxed()
    }

    fn mail_servers(&self) -> Vec<MailServer> {
        let server = |protocol, port| MailServer {
            protocol,
            host: Domain::parse("mail.example.org").unwrap(),
            port,
            security: ConnectionSecurity::Tls,
        };
        vec![server(MailServerProtocol::Imap, 993), server(MailServerProtocol::Submission, 465)]
    }

    fn mx_hosts(&self) -> BoxFuture<'_, Vec<Domain>> {
        async { vec![Domain::parse("mx1.example.org").unwrap()] }.boxed()
    }

    fn config(&self) -> WebConfig {
        WebConfig { mta_sts: MtaStsConfig::Enforce, ..WebConfig::default() }
    }
}

/// Status and text of the answer to a request at `host`.
async fn answer(method: &str, host: &str, path: &str, body: &str) -> (u16, String) {
    let request = Request::builder().method(method).uri(path);
    let request = request.header(header::HOST, host);
    let request = request.body(Body::from(body.to_owned())).unwrap();
    // Merged as in the program, which must keep the fallback.
    let site = router(Arc::new(ExampleSite)).merge(Router::new());
    let response = site.oneshot(request).await;
    let response = response.unwrap();
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8(body.to_vec()).unwrap())
}

async fn get_at(host: &str, path: &str) -> (u16, String) {
    answer("GET", host, path, "").await
}

#[tokio::test]
async fn thunderbird_finds_the_servers_by_address_or_host() {
    for (host, path) in [
        ("autoconfig.example.org", "/mail/config-v1.1.xml?emailaddress=alice%40example.org"),
        ("autoconfig.example.org:443", "/mail/config-v1.1.xml"),
        ("example.org", "/.well-known/autoconfig/mail/config-v1.1.xml"),
    ] {
        let (status, text) = get_at(host, path).await;
        assert_eq!(status, 200, "{host}{path}");
        assert!(text.contains("<hostname>mail.example.org</hostname>"));
    }
}

#[tokio::test]
async fn outlook_and_apple_get_settings_of_the_user() {
    let request = "<Request><EMailAddress>alice@example.org</EMailAddress></Request>";
    for path in [
        "/autodiscover/autodiscover.xml",
        "/Autodiscover/Autodiscover.xml",
        "/AutoDiscover/AutoDiscover.xml",
    ] {
        let (status, text) = answer("POST", "autodiscover.example.org", path, request).await;
        assert_eq!(status, 200);
        assert!(text.contains("<LoginName>alice@example.org</LoginName>"));
    }
    let path = "/apple.mobileconfig?email=alice%40example.org";
    let (status, text) = get_at("mail.example.org", path).await;
    assert_eq!(status, 200);
    assert!(text.contains("<string>alice@example.org</string>"));
}

#[tokio::test]
async fn policy_is_served_at_its_own_host_only() {
    let path = "/.well-known/mta-sts.txt";
    let (status, text) = get_at("mta-sts.example.org", path).await;
    assert_eq!(status, 200);
    assert!(text.contains("mx: mx1.example.org\r\n"));
    assert_eq!(get_at("example.org", path).await.0, 404);
    assert_eq!(get_at("mta-sts.example.net", path).await.0, 404);
}

#[tokio::test]
async fn unknown_domains_and_odd_requests_are_refused() {
    let config = "/mail/config-v1.1.xml";
    assert_eq!(get_at("example.net", config).await.0, 404);
    assert_eq!(get_at("away.example.org", config).await.0, 503);
    assert_eq!(get_at("example.org", "/apple.mobileconfig").await.0, 400);
    let long = "x".repeat(autodiscover::REQUEST_BYTES_MAX + 1);
    let path = "/autodiscover/autodiscover.xml";
    assert_eq!(answer("POST", "example.org", path, &long).await.0, 413);
    assert_eq!(answer("POST", "example.org", path, "<x/>").await.0, 404);
    assert_eq!(get_at("example.org", "/absent").await.0, 404);
}
