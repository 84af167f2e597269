//! Draining of this node's clients. `/readyz` tells load balancers to send new clients to other
//! nodes. Once the administrator's deadline passes, the remaining sessions are closed in batches.
//!
//! The drain is recorded in the directory, so it survives a restart of the node. Sessions that
//! start after the deadline stay open: their clients have no other route, for example without a
//! load balancer, and would reconnect immediately.

mod record;

use std::{cell::Cell, sync::Arc, time::Duration};

use mailrook_net::{SessionEndMessage, SessionId, SessionRegistry, ShutdownSignal};
use mailrook_store_api::AccountDirectory;
use mailrook_types::{NodeId, Timestamp};
use parking_lot::RwLock;
use tokio::time::sleep;
use tracing::{debug, info};

pub use record::ClientDrain;

/// Interval between reads of this node's drain state from the directory.
const READ_EVERY: Duration = Duration::from_secs(2);
/// Interval between batches of closed sessions.
const END_EVERY: Duration = Duration::from_secs(1);
/// Number of batches in which sessions are closed, so that ten thousand clients reconnect over a
/// minute rather than within a second.
const GROUPS: usize = 60;
/// Minimum number of sessions closed per batch.
const GROUP_MIN: usize = 10;
/// Time allowed for a session to finish its command or message. The largest message takes minutes
/// on a slow link.
const FINISH_TIMEOUT: Duration = Duration::from_secs(300);
/// Reason sent to clients.
const REASON: &str = "this server is going down for maintenance, please reconnect";

/// Polls this node's drain state in the directory until the server stops, and keeps `current` up to
/// date.
pub async fn follow_client_drain(
    current: Arc<RwLock<Option<ClientDrain>>>,
    registry: Arc<SessionRegistry>,
    directory: Arc<dyn AccountDirectory>,
    node: NodeId,
    mut shutdown: ShutdownSignal,
) {
    let following = async {
        let mut sweep: Option<SessionSweep> = None;
        loop {
            match ClientDrain::fetch(&*directory, node).await {
                Ok(drain) => note(&current, drain),
                // Keep the last known state.
                Err(error) => debug!(%error, "cannot read whether this node is drained"),
            }
            let drain = *current.read();
            if !is_time_up(drain) {
                sweep = None;
                sleep(READ_EVERY).await;
                continue;
            }
            let sweep = sweep.get_or_insert_with(|| SessionSweep::begin(&registry));
            sweep.end_some(&registry);
            sleep(END_EVERY).await;
        }
    };
    tokio::select! {
        () = following => {}
        () = shutdown.wait_for_request() => {}
    }
}

fn is_time_up(drain: Option<ClientDrain>) -> bool {
    let until = drain.and_then(|drain| drain.sessions_until);
    until.is_some_and(|until| until <= Timestamp::now())
}

fn note(current: &RwLock<Option<ClientDrain>>, drain: Option<ClientDrain>) {
    let before = std::mem::replace(&mut *current.write(), drain);
    if before == drain {
        return;
    }
    match drain {
        Some(ClientDrain { sessions_until }) => {
            let until = sessions_until.map(Timestamp::rfc3339);
            info!(
                sessions_until = until.as_deref().unwrap_or("-"),
                "draining this node: new clients are sent to other nodes"
            );
        }
        None => info!("this node accepts new clients again"),
    }
}

/// Closes the sessions that were open at the drain deadline.
struct SessionSweep {
    /// First session ID assigned after the drain deadline; sessions with lower IDs started before
    /// it.
    first_later: SessionId,
    group: usize,
}

impl SessionSweep {
    fn begin(registry: &SessionRegistry) -> SessionSweep {
        let sessions = registry.len();
        if sessions > 0 {
            info!(sessions, "drain deadline reached: closing the remaining sessions in batches");
        }
        SessionSweep {
            first_later: SessionId::next(),
            group: sessions.div_ceil(GROUPS).max(GROUP_MIN),
        }
    }

    /// Closes one batch of sessions and returns their number.
    fn end_some(&self, registry: &SessionRegistry) -> usize {
        let Ok(reason) = SessionEndMessage::parse(REASON) else {
            return 0;
        };
        let left = Cell::new(self.group);
        let ended = registry.end_sessions_within(FINISH_TIMEOUT, &reason, |entry| {
            let is_due =
                left.get() > 0 && entry.id < self.first_later && entry.end_message.is_none();
            left.set(left.get() - usize::from(is_due));
            is_due
        });
        ended.len()
    }
}

#[cfg(test)]
mod tests {
    use mailrook_net::{
        ClientConnection, ConnectionLimiter, ConnectionLimits, PeerAddress, SessionRegistration,
        Stream,
    };

    use super::*;

    fn sessions(registry: &Arc<SessionRegistry>, count: usize) -> Vec<SessionRegistration> {
        let limiter = ConnectionLimiter::new(ConnectionLimits::default());
        let register = |_| {
            let connection = ClientConnection {
                stream: Stream::duplex(16).0,
                peer: PeerAddress::Unix,
                id: SessionId::next(),
                permit: limiter.admit(None).unwrap(),
                shutdown: ShutdownSignal::never(),
            };
            registry.register("imap", &connection)
        };
        (0..count).map(register).collect()
    }

    #[test]
    fn clients_come_back_a_few_at_a_time_and_later_ones_stay() {
        let registry = SessionRegistry::new();
        let _early = sessions(&registry, 1_500);
        let sweep = SessionSweep::begin(&registry);
        let _late = sessions(&registry, 3);
        for _ in 0..GROUPS {
            assert_eq!(sweep.end_some(&registry), 25);
        }
        assert_eq!(sweep.end_some(&registry), 0);
        let entries = registry.list();
        let staying = entries.iter().filter(|entry| entry.end_message.is_none());
        assert_eq!(staying.count(), 3);

        let few = SessionRegistry::new();
        let _those = sessions(&few, 12);
        let sweep = SessionSweep::begin(&few);
        assert_eq!([sweep.end_some(&few), sweep.end_some(&few)], [10, 2]);
    }

    #[test]
    fn the_time_is_up_only_if_there_is_one() {
        let until = |sessions_until| Some(ClientDrain { sessions_until });
        let now = Timestamp::now();
        assert!(!is_time_up(None));
        assert!(!is_time_up(until(None)));
        assert!(!is_time_up(until(Some(now.saturating_add(READ_EVERY * 10)))));
        assert!(is_time_up(until(Some(now))));
        assert!(SessionEndMessage::parse(REASON).is_ok());
    }
}
