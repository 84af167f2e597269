//! One TCP connection to the admin API.

use std::{net::IpAddr, sync::Arc, time::Duration};

use axum::{Router, http::Request};
use futures::{FutureExt, future::BoxFuture};
use hyper::{
    body::Incoming,
    service::{Service, service_fn},
};
use hyper_util::service::TowerToHyperService;
use mailrook_net::{ClientConnection, ConnectionPermit, ProxyConnection, serve_http};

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
    proxy: Option<ProxyConnection>,
    router: Router,
) -> BoxFuture<'static, ()> {
    Box::pin(drive_connection(connection, proxy, router))
}

async fn drive_connection(
    connection: ClientConnection,
    proxy: Option<ProxyConnection>,
    router: Router,
) {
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
        let Some(proxy) = proxy.clone() else {
            request.extensions_mut().insert(client.clone());
            return router.call(request).boxed();
        };
        let peer = proxy.client(request.headers());
        let (ip, is_tls) = (peer.ip().unwrap_or(client.ip), client.is_tls);
        let router = router.clone();
        let response = proxy.serve(peer, move |permit| {
            request.extensions_mut().insert(TcpClient { ip, is_tls, permit });
            router.call(request).boxed()
        });
        response.boxed()
    });
    serve_http(connection.stream, connection.shutdown, service, HEADER_TIMEOUT).await;
}
