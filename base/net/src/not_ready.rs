//! Refuses clients while the server is starting.

use std::{convert::Infallible, time::Duration};

use tokio::{
    io::AsyncWriteExt,
    time::{sleep, timeout},
};
use tracing::warn;

use crate::{
    ConnectionRefusal, Listener,
    serve::{ACCEPT_BACKOFF_MAX, is_single_connection_error},
};

/// Timeout for sending the refusal. One line fits in the empty send buffer of a new connection, so
/// there is no reason to wait longer.
const SEND_TIMEOUT: Duration = Duration::from_millis(100);

/// Sends each client a protocol-specific "try again later" and closes the connection. `refusal` is
/// `None` for implicit TLS: a client retries after a silent close too, and a handshake would cost
/// as much as a session.
///
/// Clients are refused sequentially and no state is kept, so memory use is constant. Runs until it
/// is cancelled; the listener can then be served normally.
pub async fn refuse_until_ready(
    listener: &Listener,
    name: &'static str,
    refusal: Option<fn(ConnectionRefusal) -> &'static str>,
) -> Infallible {
    loop {
        match listener.accept().await {
            Ok((mut stream, _)) => {
                if let Some(refusal) = refusal {
                    let words = refusal(ConnectionRefusal::NotReady).as_bytes();
                    // The connection is closed next, whether or not this was sent.
                    let _ = timeout(SEND_TIMEOUT, stream.write_all(words)).await;
                }
            }
            Err(error) if is_single_connection_error(&error) => {}
            Err(error) => {
                warn!(listener = name, %error, "cannot accept connections; retrying after a pause");
                sleep(ACCEPT_BACKOFF_MAX).await;
            }
        }
    }
}
