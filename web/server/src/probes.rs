//! Health and metrics over HTTP: `/livez`, `/readyz`, `/readyz/SERVICE`, `/readyz/synced`,
//! `/safe-to-stop`, `/metrics`.

use std::{convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::Full;
use hyper::{Method, Request, Response, StatusCode, body::Incoming, header, service::service_fn};
use mailrook_net::ClientConnection;

/// Timeout for a request's header, which a probe sends immediately.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// Path of the readiness probe that also waits for the node's replicas.
const SYNCED_PATH: &str = "/readyz/synced";

/// Services that can be probed individually.
const SERVICES: [&str; 12] = [
    "smtp",
    "submission",
    "submissions",
    "lmtp",
    "imap",
    "imaps",
    "pop3",
    "pop3s",
    "managesieve",
    "https",
    "web",
    "acme",
];
/// Services that accept mail, which a full disk stops.
const TAKE_MAIL: [&str; 4] = ["smtp", "submission", "submissions", "lmtp"];

/// Readiness as reported to load balancers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// The process is serving requests.
    Ready,
    /// The process is draining: existing clients may stay, but new ones should go to other nodes.
    Leaving(&'static str),
    /// The process is not serving requests, for these reasons.
    NotReady(Vec<String>),
}

/// Source of health state and metrics.
pub trait HealthSource: Send + Sync + 'static {
    /// Readiness of the process.
    fn readiness(&self) -> Readiness;
    /// Operations that are refused although the process is ready, with the reason; for example, new
    /// mail on a full disk.
    fn refuses(&self) -> Vec<String> {
        Vec::new()
    }
    /// Reason why the node's replicas have not caught up since the process started.
    fn sync_obstacle(&self) -> Option<String> {
        None
    }
    /// Reason why stopping one node now could cause an outage.
    fn stop_obstacle(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async { Some("this server is not in a cluster".to_owned()) })
    }
    /// True if this service has an open listener.
    fn listens(&self, service: &str) -> bool;
    /// All metrics, in Prometheus's text format.
    fn metrics(&self) -> BoxFuture<'_, String>;
}

/// Serves the probe requests of one connection.
pub fn serve_probes(
    connection: ClientConnection,
    health: Arc<dyn HealthSource>,
) -> BoxFuture<'static, ()> {
    Box::pin(serve_probes_unboxed(connection, health))
}

async fn serve_probes_unboxed(connection: ClientConnection, health: Arc<dyn HealthSource>) {
    let service = service_fn(move |request: Request<Incoming>| {
        let health = Arc::clone(&health);
        async move {
            Ok::<_, Infallible>(respond(request.method(), request.uri().path(), &*health).await)
        }
    });
    mailrook_net::serve_http(connection.stream, connection.shutdown, service, HEADER_TIMEOUT).await;
}

async fn respond(method: &Method, path: &str, health: &dyn HealthSource) -> Response<Full<Bytes>> {
    const TEXT: &str = "text/plain; charset=utf-8";
    let (status, kind, body) = match path {
        _ if method != Method::GET && method != Method::HEAD => {
            (StatusCode::METHOD_NOT_ALLOWED, TEXT, "only GET and HEAD are allowed\n".to_owned())
        }
        "/livez" => (StatusCode::OK, TEXT, "live\n".to_owned()),
        "/safe-to-stop" => match health.stop_obstacle().await {
            None => (StatusCode::OK, TEXT, "safe to stop one node\n".to_owned()),
            Some(why) => {
                (StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("not safe to stop a node: {why}\n"))
            }
        },
        "/readyz" | SYNCED_PATH => match readiness(path, health) {
            Readiness::Ready => {
                // Still report ready: clients can read mail, and delete it to free space.
                let refused = health.refuses().into_iter();
                let refused: String = refused.map(|what| format!("{what}\n")).collect();
                (StatusCode::OK, TEXT, format!("ready\n{refused}"))
            }
            Readiness::Leaving(why) => {
                (StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("not ready: {why}\n"))
            }
            Readiness::NotReady(reasons) => (
                StatusCode::SERVICE_UNAVAILABLE,
                TEXT,
                format!("not ready: {}\n", reasons.join(", ")),
            ),
        },
        // https://prometheus.io/docs/instrumenting/exposition_formats/
        "/metrics" => {
            (StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", health.metrics().await)
        }
        path => match path.strip_prefix("/readyz/") {
            Some(service) => {
                let (status, text) = service_readiness(service, health);
                (status, TEXT, text)
            }
            None => (
                StatusCode::NOT_FOUND,
                TEXT,
                "available paths: /livez, /readyz, /readyz/SERVICE, /readyz/synced, \
                 /safe-to-stop and /metrics\n"
                    .to_owned(),
            ),
        },
    };
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(kind));
    response
}

fn readiness(path: &str, health: &dyn HealthSource) -> Readiness {
    match (health.readiness(), health.sync_obstacle()) {
        (Readiness::Ready, Some(why)) if path == SYNCED_PATH => Readiness::NotReady(vec![why]),
        (readiness, _) => readiness,
    }
}

/// Readiness of one service. With `disable-on-404`, HAProxy treats 404 as draining (existing
/// sessions stay, no new ones), and any other error as down (sessions may be cut).
fn service_readiness(service: &str, health: &dyn HealthSource) -> (StatusCode, String) {
    if !SERVICES.contains(&service) {
        let text = format!("unknown service; valid services: {}\n", SERVICES.join(", "));
        return (StatusCode::NOT_FOUND, text);
    }
    let reasons = match health.readiness() {
        Readiness::Leaving(why) => return (StatusCode::NOT_FOUND, format!("not ready: {why}\n")),
        Readiness::NotReady(reasons) => reasons,
        Readiness::Ready if !health.listens(service) => {
            vec![format!("this node has no listener for {service}")]
        }
        Readiness::Ready if TAKE_MAIL.contains(&service) => health.refuses(),
        Readiness::Ready => Vec::new(),
    };
    match reasons.is_empty() {
        true => (StatusCode::OK, "ready\n".to_owned()),
        false => {
            let text = format!("not ready: {}\n", reasons.join(", "));
            (StatusCode::SERVICE_UNAVAILABLE, text)
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    struct Waiting(bool);

    struct Full;

    struct Drained;

    impl HealthSource for Drained {
        fn readiness(&self) -> Readiness {
            Readiness::Leaving("draining")
        }

        fn listens(&self, _: &str) -> bool {
            true
        }

        fn metrics(&self) -> BoxFuture<'_, String> {
            async { String::new() }.boxed()
        }
    }

    impl HealthSource for Full {
        fn sync_obstacle(&self) -> Option<String> {
            Some("catching up".to_owned())
        }

        fn readiness(&self) -> Readiness {
            Readiness::Ready
        }

        fn refuses(&self) -> Vec<String> {
            vec!["new mail is refused".to_owned()]
        }

        fn listens(&self, service: &str) -> bool {
            !service.starts_with("pop3")
        }

        fn metrics(&self) -> BoxFuture<'_, String> {
            async { String::new() }.boxed()
        }
    }

    impl HealthSource for Waiting {
        fn readiness(&self) -> Readiness {
            match self.0 {
                true => Readiness::NotReady(vec!["shard 3 has no leader".to_owned()]),
                false => Readiness::Ready,
            }
        }

        fn listens(&self, _: &str) -> bool {
            true
        }

        fn metrics(&self) -> BoxFuture<'_, String> {
            async { "mailrook_up 1\n".to_owned() }.boxed()
        }
    }

    #[tokio::test]
    async fn a_server_that_takes_no_mail_says_so_and_is_ready() {
        let response = respond(&Method::GET, "/readyz", &Full).await;
        assert_eq!(response.status(), 200);
        let body = http_body_util::BodyExt::collect(response.into_body()).await;
        let body = body.expect("it is whole").to_bytes();
        assert_eq!(body, "ready\nnew mail is refused\n");
    }

    #[tokio::test]
    async fn each_service_is_ready_by_itself() {
        let answers = async |health: &dyn HealthSource, path: &str| {
            let response = respond(&Method::GET, path, health).await;
            let status = response.status().as_u16();
            let body = http_body_util::BodyExt::collect(response.into_body()).await;
            let body = body.expect("it is whole").to_bytes();
            (status, String::from_utf8_lossy(&body).trim().to_owned())
        };
        for (health, path, expected) in [
            (&Full as &dyn HealthSource, "imaps", (200, "ready")),
            (&Full, "https", (200, "ready")),
            (&Full, "acme", (200, "ready")),
            (&Full, "synced", (503, "not ready: catching up")),
            (&Waiting(false), "synced", (200, "ready")),
            (&Full, "smtp", (503, "not ready: new mail is refused")),
            (&Full, "submissions", (503, "not ready: new mail is refused")),
            (&Full, "pop3s", (503, "not ready: this node has no listener for pop3s")),
            (&Drained, "imaps", (404, "not ready: draining")),
            (&Waiting(true), "imaps", (503, "not ready: shard 3 has no leader")),
        ] {
            let (status, text) = answers(health, &format!("/readyz/{path}")).await;
            assert_eq!((status, text.as_str()), expected, "{path}");
        }
        assert_eq!(answers(&Drained, "/readyz").await, (503, "not ready: draining".to_owned()));
        for unknown in ["", "http", "imaps/", "IMAP"] {
            let (status, text) = answers(&Waiting(false), &format!("/readyz/{unknown}")).await;
            assert_eq!(status, 404);
            assert!(text.contains("valid services: smtp, submission,"), "{text}");
        }
    }

    #[test]
    fn answers_probes() {
        let status = |method: Method, path: &str, waits: bool| {
            let health = Waiting(waits);
            let response = respond(&method, path, &health).now_or_never();
            response.expect("nobody is asked").status().as_u16()
        };
        assert_eq!(status(Method::GET, "/livez", true), 200);
        assert_eq!(status(Method::GET, "/readyz", false), 200);
        assert_eq!(status(Method::HEAD, "/readyz", true), 503);
        assert_eq!(status(Method::GET, "/metrics", true), 200);
        assert_eq!(status(Method::GET, "/", false), 404);
        assert_eq!(status(Method::POST, "/livez", false), 405);
    }
}
