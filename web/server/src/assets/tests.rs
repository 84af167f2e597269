use axum::{
    body::Body,
    http::{HeaderMap, HeaderName, Request, StatusCode, header},
};
use http_body_util::BodyExt;
use tower::ServiceExt;

use crate::assets::{CONSOLE_FILES, FILES, File, file_response, router};

/// A build without the client embeds no compressed or immutable file.
const SCRIPT: File = File {
    name: "main-ABCD1234.js",
    media_type: "text/javascript",
    digest: "0123456789abcdef",
    caching: "public, max-age=31536000, immutable",
    policy: "default-src 'none'",
    plain: b"plain",
    compressed: Some(b"compressed"),
};

async fn fetch(path: &str) -> (StatusCode, HeaderMap, Vec<u8>) {
    let request = Request::get(path).body(Body::empty()).unwrap();
    let response = router().oneshot(request).await.unwrap();
    let (parts, body) = response.into_parts();
    let body = body.collect().await.unwrap().to_bytes().to_vec();
    (parts.status, parts.headers, body)
}

#[tokio::test]
async fn the_site_has_a_page_with_a_strict_policy_with_and_without_the_client() {
    let (status, headers, body) = fetch("/").await;
    assert_eq!(status, StatusCode::OK);
    assert!(String::from_utf8(body).unwrap().contains("<title>Mailrook"));
    let policy = headers[header::CONTENT_SECURITY_POLICY].to_str().unwrap();
    assert!(policy.starts_with("default-src 'none'"), "{policy}");
    assert!(policy.contains("frame-ancestors 'none'"), "{policy}");
    assert_eq!(headers[header::X_CONTENT_TYPE_OPTIONS], "nosniff");
    assert_eq!(headers[header::REFERRER_POLICY], "no-referrer");
    assert_eq!(fetch("/absent.js").await.0, StatusCode::NOT_FOUND);
}

#[test]
fn a_browser_gets_a_file_compressed_and_only_once() {
    for file in FILES.iter().chain(CONSOLE_FILES).chain([&SCRIPT]) {
        let ask = |name: HeaderName, value: &str| {
            let headers = HeaderMap::from_iter([(name, value.parse().unwrap())]);
            file_response(file, &headers)
        };
        let sent = ask(header::ACCEPT_ENCODING, "gzip, br;q=1.0");
        let encoding = sent.headers().get(header::CONTENT_ENCODING);
        assert_eq!(encoding.is_some(), file.compressed.is_some());
        let tag = sent.headers()[header::ETAG].to_str().unwrap();
        let again = ask(header::IF_NONE_MATCH, tag);
        assert_eq!(again.status(), StatusCode::NOT_MODIFIED);
        // Names with a digest stand for one content.
        let lasts = file.caching.contains("immutable");
        assert_eq!(lasts, file.name.contains('-'), "{}", file.name);
    }
}
