//! Preloads a user's mail index while the browser is still fetching and starting the webmail.
//!
//! The response for the page never waits for this, and does not depend on the cookie.

use std::sync::Arc;

use axum::{
    Router,
    extract::{Request, State},
    http::Method,
    middleware::{self, Next},
    response::Response,
};
use futures::{FutureExt, future::BoxFuture};
use mailrook_auth::BrowserLogins;
use mailrook_types::AccountId;
use tokio::sync::Semaphore;

use crate::auth::session_cookie;

/// Maximum number of concurrent preloads. It is low because no request waits for them yet, so the
/// users' request limits do not apply. Beyond it, the first query loads the index.
const PRELOADS_MAX: usize = 8;

struct Preloader {
    logins: Arc<BrowserLogins>,
    load: Box<dyn Fn(AccountId) -> BoxFuture<'static, ()> + Send + Sync>,
    permits: Arc<Semaphore>,
}

/// Runs `load` in the background when a signed-in user opens the webmail's page on `site`.
pub fn with_preload<F>(
    site: Router,
    logins: Arc<BrowserLogins>,
    load: impl Fn(AccountId) -> F + Send + Sync + 'static,
) -> Router
where
    F: Future<Output = ()> + Send + 'static,
{
    let preloader = Arc::new(Preloader {
        logins,
        load: Box::new(move |account| load(account).boxed()),
        permits: Arc::new(Semaphore::new(PRELOADS_MAX)),
    });
    site.layer(middleware::from_fn_with_state(preloader, preload))
}

async fn preload(
    State(preloader): State<Arc<Preloader>>,
    request: Request,
    next: Next,
) -> Response {
    let cookie = page_cookie(&request);
    if let Some(cookie) = cookie
        && let Ok(permit) = Arc::clone(&preloader.permits).try_acquire_owned()
    {
        tokio::spawn(async move {
            if let Ok(user) = preloader.logins.user_of_cookie(&cookie).await {
                (preloader.load)(user.account).await;
            }
            drop(permit);
        });
    }
    next.run(request).await
}

/// Session cookie of a request for the page, if the user or our service worker made the request
/// (Fetch Metadata). Checking a cookie extends its session, which no other origin may do.
fn page_cookie(request: &Request) -> Option<String> {
    if request.method() != Method::GET || request.uri().path() != "/" {
        return None;
    }
    let site = request.headers().get("sec-fetch-site")?;
    if site != "none" && site != "same-origin" {
        return None;
    }
    session_cookie(request.headers()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicUsize, Ordering},
        time::Duration,
    };

    use axum::routing::get;

    use super::*;
    use crate::auth::{
        auth_router,
        tests::{ask, log_in, logins},
    };

    /// Site whose preloads take a minute.
    struct SlowSite {
        router: Router,
        cookie: String,
        started: Arc<AtomicUsize>,
    }

    impl SlowSite {
        async fn new() -> SlowSite {
            let logins = logins().await;
            let cookie = log_in(&auth_router(Arc::clone(&logins))).await;
            tokio::time::pause();
            let started = Arc::new(AtomicUsize::new(0));
            let counter = Arc::clone(&started);
            let load = move |_: AccountId| {
                counter.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_secs(60))
            };
            let pages = Router::new()
                .route("/", get(|| async { "page" }))
                .route("/main.js", get(|| async { "script" }));
            SlowSite {
                router: with_preload(pages, logins, load),
                cookie,
                started,
            }
        }

        /// Sends a request, and returns the number of preloads that have started so far.
        async fn visit(&self, line: &str, from: &str, cookie: &str) -> usize {
            let headers = [("sec-fetch-site", from), ("cookie", cookie)];
            assert_eq!(ask(&self.router, line, &headers, "").await.status, 200);
            tokio::time::sleep(Duration::from_millis(10)).await;
            self.started.load(Ordering::Relaxed)
        }
    }

    #[tokio::test]
    async fn only_a_signed_in_visit_of_the_page_preloads() {
        let site = SlowSite::new().await;
        assert_eq!(site.visit("GET /", "none", "other=1").await, 0);
        assert_eq!(site.visit("GET /", "none", "__Host-mailrook=x.y").await, 0);
        assert_eq!(site.visit("GET /", "same-site", &site.cookie).await, 0);
        assert_eq!(site.visit("GET /main.js", "none", &site.cookie).await, 0);
        assert_eq!(site.visit("GET /", "none", &site.cookie).await, 1);
        assert_eq!(site.visit("GET /", "same-origin", &site.cookie).await, 2);
    }

    #[tokio::test]
    async fn concurrent_preloads_are_limited() {
        let site = SlowSite::new().await;
        for visits in 1..=PRELOADS_MAX + 2 {
            let started = site.visit("GET /", "none", &site.cookie).await;
            assert_eq!(started, visits.min(PRELOADS_MAX));
        }
        tokio::time::sleep(Duration::from_secs(61)).await;
        let started = site.visit("GET /", "none", &site.cookie).await;
        assert_eq!(started, PRELOADS_MAX + 1);
    }
}
