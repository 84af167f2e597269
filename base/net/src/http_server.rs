//! Server side of an HTTP/1.1 connection without protocol upgrades.

use std::{error::Error, time::Duration};

use hyper::{
    body::{Body, Incoming},
    server::conn::http1,
    service::HttpService,
};
use hyper_util::rt::{TokioIo, TokioTimer};

use crate::{ShutdownSignal, Stream};

/// Serves requests until the client disconnects or the process shuts down. `header_timeout` also
/// limits the wait for the next request.
pub async fn serve_http<S, B>(
    mut stream: Stream,
    mut shutdown: ShutdownSignal,
    service: S,
    header_timeout: Duration,
) where
    S: HttpService<Incoming, ResBody = B>,
    S::Error: Into<Box<dyn Error + Send + Sync>>,
    B: Body + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(header_timeout);
    let mut serving = Box::pin(http.serve_connection(TokioIo::new(&mut stream), service));
    let ended = tokio::select! {
        ended = serving.as_mut() => ended,
        () = shutdown.wait_for_request() => {
            serving.as_mut().graceful_shutdown();
            serving.as_mut().await
        }
    };
    drop(serving);
    if let Err(error) = ended {
        tracing::debug!(%error, "an HTTP connection ended early");
        // hyper responds only to a request that it cannot parse.
        if !error.is_parse() {
            return;
        }
    }
    tokio::select! {
        () = stream.linger() => {}
        () = shutdown.wait_for_request() => {}
    }
}
