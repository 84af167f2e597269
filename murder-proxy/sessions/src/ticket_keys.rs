//! TLS session ticket keys. All nodes share them, so that a client can resume its TLS session on
//! another node if its front end fails.

use std::{fmt, sync::Arc, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use futures::future::join_all;
use mailrook_net::{ShutdownSignal, TicketKeys};
use serde::{Deserialize, Serialize};

use crate::{PeerNodes, peer_question};

/// Interval between TLS ticket key exchanges with other nodes; shorter than the delay between a
/// key's creation and its first use.
const EXCHANGE_INTERVAL: Duration = Duration::from_secs(60);
/// Retry interval while no other node responds, such as when all nodes start at once.
const EXCHANGE_RETRY: Duration = Duration::from_secs(5);
/// Number of nodes contacted per exchange. A new key reaches all nodes within minutes, regardless
/// of cluster size.
const NODES_ASKED: usize = 3;

/// Ticket keys encoded in Base64 for transfer to another node.
#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ExportedTicketKeys(String);

impl ExportedTicketKeys {
    /// Exports this node's TLS ticket keys.
    pub fn of(keys: &TicketKeys) -> ExportedTicketKeys {
        ExportedTicketKeys(BASE64_STANDARD.encode(keys.export()))
    }

    /// Merges the received TLS ticket keys into this node's keys.
    ///
    /// # Errors
    /// Fails if the keys are not valid Base64.
    pub fn import_into(&self, keys: &TicketKeys) -> Result<(), String> {
        let exported = BASE64_STANDARD.decode(&self.0);
        keys.import(&exported.map_err(|_| "the TLS ticket keys are not valid Base64")?);
        Ok(())
    }
}

/// Omits the key material from the output.
impl fmt::Debug for ExportedTicketKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ExportedTicketKeys(…)")
    }
}

/// Rotates the TLS ticket keys and exchanges them with other nodes until the server stops.
pub async fn share_ticket_keys(
    keys: TicketKeys,
    nodes: Option<Arc<dyn PeerNodes>>,
    mut shutdown: ShutdownSignal,
) {
    let keep_sharing = async {
        let mut first = 0;
        loop {
            let has_answer = match &nodes {
                Some(nodes) => exchange(&keys, nodes.as_ref(), &mut first).await,
                None => true,
            };
            if keys.renew() && has_answer {
                // Send a new key to the other nodes immediately.
                continue;
            }
            let pause = if has_answer { EXCHANGE_INTERVAL } else { EXCHANGE_RETRY };
            tokio::time::sleep(pause).await;
        }
    };
    tokio::select! {
        () = keep_sharing => {}
        () = shutdown.wait_for_request() => {}
    }
}

/// Exchanges keys with a few nodes, starting at index `first`, which it advances. Returns true if a
/// node responded or there are no other nodes.
async fn exchange(keys: &TicketKeys, nodes: &dyn PeerNodes, first: &mut usize) -> bool {
    let mut others = nodes.others();
    if others.is_empty() {
        return true;
    }
    let start = *first % others.len();
    others.rotate_left(start);
    others.truncate(NODES_ASKED);
    *first = start + others.len();
    let call = peer_question::ticket_keys(ExportedTicketKeys::of(keys));
    let asked = others.iter().map(|(id, _)| nodes.ask(*id, &call.request));
    let mut has_answer = false;
    for answer in join_all(asked).await {
        match answer.and_then(|answer| Ok(call.decoder.decode(answer)?)) {
            Ok(theirs) => has_answer |= theirs.import_into(keys).is_ok(),
            Err(error) => tracing::debug!(%error, "cannot get TLS ticket keys from a node"),
        }
    }
    has_answer
}
