//! One HTTP connection.

use std::{convert::Infallible, future::poll_fn, pin::Pin, sync::Arc, time::Duration};

use axum::{
    Router,
    http::{StatusCode, header},
    response::Response,
};
use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use hyper::{
    Request,
    body::Incoming,
    server::conn::http1,
    service::{Service, service_fn},
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use mailrook_net::{
    ClientConnection, ConnectionRefusal, ProxyConnection, SessionEndSignal, SessionRegistry, Stream,
};
use tokio::{io::AsyncWriteExt, time::timeout};

use crate::{
    ClientAddress, PROXY_WATCH,
    request_connection::{RequestConnection, UpgradedConnection},
};

/// Timeout for a request's header, and for the next request on an idle connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// [`HEADER_TIMEOUT`] for a reverse proxy. It exceeds the proxies' own idle timeouts (Caddy's is two
/// minutes), so that no request is sent on a connection that is just closing.
const PROXY_HEADER_TIMEOUT: Duration = Duration::from_secs(150);

/// Timeout for closing a connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Response to a plaintext connection that exceeds the connection limits.
pub fn connection_refusal_reply(_: ConnectionRefusal) -> &'static str {
    "HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
}

/// Router for other hosts that connect to the listener for reverse proxies.
pub fn unlisted_proxy_router() -> Router {
    Router::new().fallback(refuse_unlisted_proxy)
}

async fn refuse_unlisted_proxy(ClientAddress(ip): ClientAddress) -> (StatusCode, String) {
    let host = ip.map_or_else(|| "this host".to_owned(), |ip| ip.to_string());
    let text = format!(
        "This port is for reverse proxies, and {host} is not in connections.http_proxies.\n"
    );
    (StatusCode::FORBIDDEN, text)
}

/// Serves a connection from a browser or mail client. The connection appears in the session list,
/// and is terminated like other sessions.
pub fn serve_connection(
    connection: ClientConnection,
    proxy: Option<ProxyConnection>,
    site: Router,
    sessions: &Arc<SessionRegistry>,
) -> BoxFuture<'_, ()> {
    Box::pin(drive_connection(connection, proxy, site, sessions))
}

async fn drive_connection(
    connection: ClientConnection,
    proxy: Option<ProxyConnection>,
    site: Router,
    sessions: &Arc<SessionRegistry>,
) {
    let address = ClientAddress(connection.peer.ip());
    let registration = sessions.register("https", &connection);
    let ClientConnection { stream, permit, shutdown, .. } = connection;
    let mut end = registration.end_signal(shutdown);
    let connection = RequestConnection::new(registration, permit, end.clone());
    let shared = connection.clone();
    let site = TowerToHyperService::new(site);
    // A proxy terminates TLS.
    let is_tls = stream.is_tls() || proxy.is_some();
    let header_timeout = proxy.as_ref().map_or(HEADER_TIMEOUT, |_| PROXY_HEADER_TIMEOUT);
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(address);
        request.extensions_mut().insert(shared.clone());
        let hsts = crate::hsts::policy(is_tls, request.headers());
        let response = match proxy.clone() {
            None => site.call(request).left_future(),
            Some(proxy) => forward(proxy, shared.clone(), &site, request).right_future(),
        };
        let response = response.map_ok(|mut response| {
            if let Some(policy) = hsts {
                response.headers_mut().insert(header::STRICT_TRANSPORT_SECURITY, policy);
            }
            response
        });
        response.boxed()
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(header_timeout);
    let mut serving = http.serve_connection(TokioIo::new(stream), service);
    let mut ended = tokio::select! {
        ended = poll_fn(|context| serving.poll_without_shutdown(context)) => Some(ended),
        _ = end.wait_for_request() => None,
    };
    if ended.is_none() {
        Pin::new(&mut serving).graceful_shutdown();
        ended = tokio::select! {
            ended = poll_fn(|context| serving.poll_without_shutdown(context)) => Some(ended),
            () = end.clone().wait_until_overdue() => None,
        };
    }
    match ended {
        Some(Ok(())) => {
            let http1::Parts { io, read_buf, .. } = serving.into_parts();
            let Some(upgrade) = connection.take_upgrade() else {
                return close_lingering(io.into_inner(), end).await;
            };
            let upgraded = upgrade(UpgradedConnection {
                stream: io.into_inner(),
                read_ahead: read_buf,
                connection,
            });
            tokio::select! {
                () = upgraded => {}
                () = end.wait_until_overdue() => {}
            }
        }
        // The connection was idle.
        Some(Err(error)) if error.is_timeout() => {
            close(&mut serving.into_parts().io.into_inner()).await;
        }
        // hyper has responded with status 400, 414 or 431.
        Some(Err(error)) if error.is_parse() => {
            tracing::debug!(%error, "invalid HTTP request");
            close_lingering(serving.into_parts().io.into_inner(), end).await;
        }
        Some(Err(error)) => tracing::debug!(%error, "an HTTP connection ended early"),
        None => {}
    }
}

/// Serves a reverse proxy's request as one from the client that it names.
fn forward(
    proxy: ProxyConnection,
    connection: RequestConnection,
    site: &TowerToHyperService<Router>,
    mut request: Request<Incoming>,
) -> BoxFuture<'static, Result<Response, Infallible>> {
    let client = proxy.client(request.headers());
    PROXY_WATCH.observe(client.ip(), request.headers());
    request.extensions_mut().insert(ClientAddress(client.ip()));
    let response = site.call(request).boxed();
    Box::pin(proxy.serve(client, move |permit| {
        connection.set_forwarded_client(client, &permit);
        response
    }))
}

/// Closes a connection whose client may still be writing a request that was refused.
async fn close_lingering(mut stream: Stream, mut end: SessionEndSignal) {
    close(&mut stream).await;
    tokio::select! {
        () = stream.linger() => {}
        _ = end.wait_for_request() => {}
    }
}

/// Shuts down the write side after the last response.
async fn close(stream: &mut Stream) {
    // The client may be gone already.
    let _ = timeout(CLOSE_TIMEOUT, stream.shutdown()).await;
}
