//! One TCP connection to the admin API.

use std::{net::IpAddr, sync::Arc, time::Duration};

use axum::{Router, http::Request};
use futures::future::BoxFuture;
use hyper::{
    body::Incoming,
    service::{Service, service_fn},
};
use hyper_util::service::TowerToHyperService;
use mailrook_net::{ClientConnection, ConnectionPermit, serve_http};

/// Timeout for a request's header, and for the next request on an idle connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// Client of a TCP connection, attached to each of its requests.
#[derive(Clone)]
pub(crate) struct TcpClient {
    pub(crate) ip: IpAddr,
    pub(crate) is_tls: bool,
    /// Connection permit, subject to the pre-login limits until a request is authenticated.
    pub(crate) permit: Arc<ConnectionPermit>,
}

/// Hash of the token in `admin.token`, attached to requests on the loopback listener only. Hashes
/// are compared in constant time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct LocalToken(blake3::Hash);

impl LocalToken {
    pub(crate) fn new(text: &str) -> LocalToken {
        LocalToken(blake3::hash(text.as_bytes()))
    }
}

/// Serves a connection with an [`admin_router`](super::admin_router). It is not a client session, so
/// draining the node does not close it.
pub fn serve_admin_connection(
    connection: ClientConnection,
    router: Router,
) -> BoxFuture<'static, ()> {
    Box::pin(drive_connection(connection, router))
}

async fn drive_connection(connection: ClientConnection, router: Router) {
    let Some(ip) = connection.peer.ip() else {
        return tracing::warn!("admin.listen_tls accepts only TCP connections");
    };
    let client = TcpClient {
        ip: ip.to_canonical(),
        is_tls: connection.stream.is_tls(),
        permit: Arc::new(connection.permit),
    };
    let router = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(client.clone());
        router.call(request)
    });
    serve_http(
        connection.stream,
        connection.shutdown,
        service,
        HEADER_TIMEOUT,
    )
    .await;
}
