//! Plain HTTP port: serves ACME challenges, and redirects all other requests to HTTPS.

use std::sync::Arc;

use axum::{
    Router,
    extract::{Path, State},
    http::{StatusCode, Uri, header},
    response::{IntoResponse, Response},
    routing::get,
};
use futures::future::BoxFuture;

use crate::{SiteUnavailable, routes::requested_host};

/// Source of responses to ACME HTTP-01 challenges.
pub trait ChallengeAnswers: Send + Sync + 'static {
    /// Returns the challenge response for a token; `None` if no pending ACME order has the token.
    fn answer<'a>(
        &'a self,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Option<String>, SiteUnavailable>>;
}

/// Routes for the plain HTTP port. Redirects to HTTPS if `has_https`.
pub fn plain_http_router(answers: Arc<dyn ChallengeAnswers>, has_https: bool) -> Router {
    let elsewhere = move |headers: header::HeaderMap, uri: Uri| async move {
        match requested_host(&headers).filter(|_| has_https) {
            Some(host) => {
                let path = uri.path_and_query().map_or("/", |path| path.as_str());
                let location = format!("https://{host}{path}");
                (StatusCode::PERMANENT_REDIRECT, [(header::LOCATION, location)]).into_response()
            }
            None => (StatusCode::NOT_FOUND, "not found\n").into_response(),
        }
    };
    Router::new()
        // RFC 8555 §8.3.
        .route("/.well-known/acme-challenge/{token}", get(challenge))
        .fallback(elsewhere)
        .with_state(answers)
}

async fn challenge(
    State(answers): State<Arc<dyn ChallengeAnswers>>,
    Path(token): Path<String>,
) -> Response {
    match answers.answer(&token).await {
        Ok(Some(answer)) => {
            let kind = [(header::CONTENT_TYPE, "application/octet-stream")];
            (kind, answer).into_response()
        }
        Ok(None) => (StatusCode::NOT_FOUND, "no such challenge\n").into_response(),
        Err(_) => (StatusCode::SERVICE_UNAVAILABLE, "try again later\n").into_response(),
    }
}

#[cfg(test)]
mod tests {
    use axum::{body::Body, http::Request};
    use futures::FutureExt;
    use tower::ServiceExt;

    use super::*;

    struct OneAnswer;

    impl ChallengeAnswers for OneAnswer {
        fn answer<'a>(
            &'a self,
            token: &'a str,
        ) -> BoxFuture<'a, Result<Option<String>, SiteUnavailable>> {
            let answer = (token == "abc").then(|| "abc.key".to_owned());
            async { Ok(answer) }.boxed()
        }
    }

    #[tokio::test]
    async fn authorities_are_answered_and_others_sent_to_https() {
        let ask = async |has_https, host: &str, path: &str| {
            let request = Request::get(path).header(header::HOST, host);
            let request = request.body(Body::empty()).unwrap();
            let router = plain_http_router(Arc::new(OneAnswer), has_https);
            let response = router.oneshot(request).await.unwrap();
            let location = response.headers().get(header::LOCATION);
            let location = location.map(|location| location.to_str().unwrap().to_owned());
            (response.status().as_u16(), location)
        };
        let challenge = "/.well-known/acme-challenge/abc";
        assert_eq!(ask(true, "mail.b.test", challenge).await, (200, None));
        let unknown = "/.well-known/acme-challenge/x";
        assert_eq!(ask(true, "mail.b.test", unknown).await, (404, None));
        let location = Some("https://mail.b.test/a?b=c".to_owned());
        assert_eq!(ask(true, "Mail.b.test:80", "/a?b=c").await, (308, location));
        assert_eq!(ask(true, "a b", "/").await, (404, None));
        assert_eq!(ask(false, "mail.b.test", "/").await, (404, None));
    }
}
