//! Images from a site of the test's own, on loopback.

use std::net::{IpAddr, Ipv4Addr};

use axum::{
    body::Body,
    http::{HeaderMap, Request},
    response::Redirect,
};
use http_body_util::BodyExt;
use mailrook_dns::resolve::RecordData;
use mailrook_test_dns::FakeResolver;
use parking_lot::Mutex;
use rustls::RootCertStore;
use tokio::{net::TcpListener, task::JoinSet};
use tower::ServiceExt;

use super::{
    fetch::{FETCH_TIMEOUT, IMAGE_BYTES_MAX},
    *,
};
use crate::GuardedClient;

/// `u@a.test` with the password `secret`.
const LOGIN: &str = "Basic dUBhLnRlc3Q6c2VjcmV0";

const PNG: &[u8] = b"\x89PNG\r\n\x1a\n and its pixels";

/// Address of the site that counts as one of the internet. Its other one, 127.0.0.1, counts as private.
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// Web server of a sender, as `outside.test` and as `inside.test`.
struct SenderSite {
    outside_port: u16,
    inside_port: u16,
    /// Header of each request.
    requests: Arc<Mutex<Vec<HeaderMap>>>,
    _servers: JoinSet<()>,
}

impl SenderSite {
    async fn start() -> SenderSite {
        let outside = TcpListener::bind((OUTSIDE, 0)).await.unwrap();
        let inside = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let [outside_port, inside_port] =
            [&outside, &inside].map(|listener| listener.local_addr().unwrap().port());
        let requests = Arc::<Mutex<Vec<HeaderMap>>>::default();
        let seen = Arc::clone(&requests);
        let logo = move |headers: HeaderMap| async move {
            seen.lock().push(headers);
            ([("content-type", "text/html"), ("set-cookie", "a=b")], PNG)
        };
        let redirect = |to: String| get(move || async move { Redirect::to(&to) });
        let svg = ([("content-type", "image/png")], "<svg onload='alert(1)'/>");
        let huge = async || [PNG, &vec![0; IMAGE_BYTES_MAX]].concat();
        let routes = Router::new()
            .route("/logo.png", get(logo))
            .route("/old/logo.png", redirect("../logo.png".to_owned()))
            .route("/circle", redirect("/circle".to_owned()))
            .route("/file", redirect("file:///logo.png".to_owned()))
            .route("/inward", redirect(format!("http://inside.test:{inside_port}/logo.png")))
            .route("/svg", get(move || async move { svg }))
            .route("/huge", get(huge))
            .route("/silent", get(std::future::pending::<()>));
        let mut servers = JoinSet::new();
        for listener in [outside, inside] {
            let routes = routes.clone();
            servers.spawn(async { axum::serve(listener, routes).await.unwrap() });
        }
        SenderSite { outside_port, inside_port, requests, _servers: servers }
    }

    fn url(&self, path: &str) -> String {
        format!("http://outside.test:{}{path}", self.outside_port)
    }
}

fn resolver() -> Arc<FakeResolver> {
    let resolver = FakeResolver::new();
    resolver.add("outside.test", RecordData::A(OUTSIDE));
    resolver.add("inside.test", RecordData::A(Ipv4Addr::LOCALHOST));
    Arc::new(resolver)
}

fn fetcher() -> ImageFetcher {
    let is_outside = |address: IpAddr| address == OUTSIDE;
    let roots = Arc::new(RootCertStore::empty());
    let client = GuardedClient::restricted_to(resolver(), roots, is_outside, |_| true);
    ImageFetcher::new(client)
}

async fn ask(proxy: &Router, url: &str, has_user: bool) -> Response {
    let mut request = Request::get(format!("/image?url={url}"))
        .header("x-mailrook", "1")
        .header("user-agent", "The reader's browser")
        .header("referer", "https://mail.a.test/");
    if has_user {
        request = request.header("authorization", LOGIN);
    }
    let request = request.body(Body::empty()).unwrap();
    proxy.clone().oneshot(request).await.unwrap()
}

#[tokio::test]
async fn an_image_comes_through_and_its_site_learns_nothing_of_the_reader() {
    let site = SenderSite::start().await;
    let proxy = image_router(crate::auth::tests::logins().await, fetcher());
    let url = site.url("/old/logo.png");
    assert_eq!(ask(&proxy, &url, false).await.status(), 401);
    let by_style = Request::get(format!("/image?url={url}")).header("authorization", LOGIN);
    let by_style = proxy.clone().oneshot(by_style.body(Body::empty()).unwrap());
    assert_eq!(by_style.await.unwrap().status(), 403);
    assert!(site.requests.lock().is_empty());

    let (answer, body) = ask(&proxy, &url, true).await.into_parts();
    assert_eq!(answer.status, 200);
    assert_eq!(answer.headers["content-type"], "image/png");
    assert!(!answer.headers.contains_key("set-cookie"));
    assert_eq!(body.collect().await.unwrap().to_bytes(), PNG);
    let request = site.requests.lock().pop().unwrap();
    let mut names: Vec<&str> = request.keys().map(HeaderName::as_str).collect();
    names.sort_unstable();
    assert_eq!(names, ["accept", "connection", "host", "user-agent"]);
    assert_eq!(request["user-agent"], "Mailrook");

    assert_eq!(ask(&proxy, &site.url("/svg"), true).await.status(), 424);
    assert_eq!(ask(&proxy, "logo.png", true).await.status(), 400);
}

#[tokio::test]
async fn only_raster_images_of_a_bounded_size_are_passed_on() {
    let (site, fetcher) = (SenderSite::start().await, fetcher());
    for (path, error) in [
        ("/svg", ImageError::NoRasterImage),
        ("/huge", ImageError::Incomplete),
        ("/absent", ImageError::Status(StatusCode::NOT_FOUND)),
        ("/circle", ImageError::BadRedirect),
        ("/file", ImageError::BadRedirect),
    ] {
        assert_eq!(fetcher.fetch(&site.url(path)).await, Err(error), "{path}");
    }
}

#[tokio::test]
async fn image_takes_only_its_own_memory_and_a_silent_site_none() {
    let (site, mut fetcher) = (SenderSite::start().await, fetcher());
    fetcher.memory = tokio::sync::Semaphore::new(PNG.len());
    let (silent, logo) = (site.url("/silent"), site.url("/logo.png"));
    tokio::select! {
        biased;
        ended = fetcher.fetch(&silent) => panic!("{ended:?}"),
        image = fetcher.fetch(&logo) => assert_eq!(image.unwrap().content, PNG),
    }
}

#[tokio::test]
async fn neither_a_name_nor_a_redirect_leads_inside() {
    let (site, fetcher) = (SenderSite::start().await, fetcher());
    let port = site.inside_port;
    for url in [format!("http://inside.test:{port}/logo.png"), site.url("/inward")] {
        assert_eq!(fetcher.fetch(&url).await, Err(ImageError::Unreachable));
    }
    for host in ["127.0.0.1", "0x7f000001", "[::ffff:127.0.0.1]"] {
        let url = format!("http://{host}:{port}/logo.png");
        assert_eq!(fetcher.fetch(&url).await, Err(ImageError::BadUrl), "{url}");
    }
    assert!(site.requests.lock().is_empty());
}

#[tokio::test]
async fn a_server_asks_at_the_ports_of_the_web_alone() {
    let (site, resolver) = (SenderSite::start().await, resolver());
    let roots = Arc::new(RootCertStore::empty());
    let client = GuardedClient::new(Arc::clone(&resolver) as _, roots);
    let fetcher = ImageFetcher::new(client);
    for url in [
        &*site.url("/logo.png"),
        "ftp://unknown.test:80/logo.png",
        "https://user@unknown.test/logo.png",
    ] {
        assert_eq!(fetcher.fetch(url).await, Err(ImageError::BadUrl), "{url}");
    }
    assert!(resolver.queries().is_empty());
}

#[tokio::test]
async fn a_silent_site_is_given_up_and_keeps_few_places_of_a_user() {
    let site = SenderSite::start().await;
    let proxy = image_router(crate::auth::tests::logins().await, fetcher());
    // The first login hashes the password; the others find it in the cache.
    assert_eq!(ask(&proxy, &site.url("/logo.png"), true).await.status(), 200);
    let mut asking = JoinSet::new();
    for _ in 0..13 {
        let (proxy, url) = (proxy.clone(), site.url("/silent"));
        asking.spawn(async move { ask(&proxy, &url, true).await.status().as_u16() });
    }
    assert_eq!(asking.join_next().await.unwrap().unwrap(), 429);
    tokio::time::pause();
    tokio::time::advance(FETCH_TIMEOUT).await;
    assert_eq!(asking.join_all().await, [424; 12]);
}
