//! Shedding of a partitioned node's clients, which would otherwise stay and get only temporary
//! failures while other nodes work.

use std::time::Duration;

use mailrook_net::{ConnectionLimiter, SessionEndMessage, SessionRegistry};
use tokio::time::sleep;
use tracing::{info, warn};

/// Services whose clients are shed. SMTP clients get `4xx` replies instead, and retry by themselves.
pub const SHED_SERVICES: [&str; 7] =
    ["imap", "imaps", "pop3", "pop3s", "managesieve", "https", "web"];

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Consecutive checks after which a partition is believed. A node that was paused reconnects sooner.
const CHECKS_MIN: u32 = 5;

/// Reason sent to clients.
const REASON: &str = "this server is cut off from its cluster, please reconnect";

/// Closes the sessions of [`SHED_SERVICES`] while `is_cut_off` lasts, and has their `limiters` refuse
/// new ones. Never returns.
pub async fn shed_clients_while_cut_off(
    is_cut_off: impl Fn() -> bool,
    limiters: Vec<&ConnectionLimiter>,
    registry: &SessionRegistry,
) {
    let mut checks: u32 = 0;
    loop {
        sleep(CHECK_INTERVAL).await;
        let was_shedding = checks >= CHECKS_MIN;
        checks = if is_cut_off() { checks.saturating_add(1) } else { 0 };
        let is_shedding = checks >= CHECKS_MIN;
        match (was_shedding, is_shedding) {
            (false, true) => warn!("most nodes are unreachable: disconnecting mail clients"),
            (true, false) => info!("the partition has ended: accepting mail clients again"),
            _ => {}
        }
        for limiter in &limiters {
            limiter.set_shedding(is_shedding);
        }
        if is_shedding && let Ok(reason) = SessionEndMessage::parse(REASON) {
            registry.end_sessions(&reason, |entry| SHED_SERVICES.contains(&entry.protocol));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use mailrook_net::{
        ClientConnection, ConnectionLimits, PeerAddress, SessionId, ShutdownSignal, Stream,
    };

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lasting_partition_sheds_all_clients_but_smtp() {
        let registry = SessionRegistry::new();
        let limiter = ConnectionLimiter::new(ConnectionLimits::default());
        let _sessions = ["imaps", "smtp"].map(|protocol| {
            let connection = ClientConnection {
                stream: Stream::duplex(16).0,
                peer: PeerAddress::Unix,
                id: SessionId::next(),
                permit: limiter.admit(None).unwrap(),
                shutdown: ShutdownSignal::never(),
            };
            registry.register(protocol, &connection)
        });
        let is_cut_off = Cell::new(false);
        let check = async {
            sleep(CHECK_INTERVAL / 2).await;
            for (cut_off, seconds, admits, ended) in [
                (true, 4, true, vec![]),
                (false, 1, true, vec![]),
                (true, 4, true, vec![]),
                (true, 1, false, vec!["imaps"]),
                (false, 1, true, vec!["imaps"]),
            ] {
                is_cut_off.set(cut_off);
                sleep(CHECK_INTERVAL * seconds).await;
                assert_eq!(limiter.admit(None).is_ok(), admits);
                let ending = registry.list().into_iter().filter(|it| it.end_message.is_some());
                assert_eq!(Vec::from_iter(ending.map(|entry| entry.protocol)), ended);
            }
        };
        tokio::select! {
            () = shed_clients_while_cut_off(|| is_cut_off.get(), vec![&*limiter], &registry) => {}
            () = check => {}
        }
    }
}
