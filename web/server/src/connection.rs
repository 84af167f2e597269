//! One HTTP connection.

use std::{future::poll_fn, pin::Pin, sync::Arc, time::Duration};

use axum::{Router, http::header};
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
    ClientConnection, ConnectionRefusal, SessionEndSignal, SessionRegistry, Stream,
};
use tokio::{io::AsyncWriteExt, time::timeout};

use crate::{
    ClientAddress,
    request_connection::{RequestConnection, UpgradedConnection},
};

/// Timeout for a request's header, and for the next request on an idle connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for closing a connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Response to a plaintext connection that exceeds the connection limits.
pub fn connection_refusal_reply(_: ConnectionRefusal) -> &'static str {
    "HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
}

/// Serves a connection from a browser or mail client. The connection appears in the session list,
/// and is terminated like other sessions.
pub fn serve_connection(
    connection: ClientConnection,
    site: Router,
    sessions: &Arc<SessionRegistry>,
) -> BoxFuture<'_, ()> {
    Box::pin(drive_connection(connection, site, sessions))
}

async fn drive_connection(
    connection: ClientConnection,
    site: Router,
    sessions: &Arc<SessionRegistry>,
) {
    let address = ClientAddress(connection.peer.ip());
    let registration = sessions.register("https", &connection);
    let ClientConnection {
        stream,
        permit,
        shutdown,
        ..
    } = connection;
    let mut end = registration.end_signal(shutdown);
    let connection = RequestConnection::new(registration, permit, end.clone());
    let shared = connection.clone();
    let site = TowerToHyperService::new(site);
    let is_tls = stream.is_tls();
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(address);
        request.extensions_mut().insert(shared.clone());
        let hsts = crate::hsts::policy(is_tls, request.headers());
        let response = site.call(request).map_ok(|mut response| {
            if let Some(policy) = hsts {
                response
                    .headers_mut()
                    .insert(header::STRICT_TRANSPORT_SECURITY, policy);
            }
            response
        });
        response.boxed()
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT);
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
