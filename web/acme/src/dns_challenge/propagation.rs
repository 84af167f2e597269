//! Waits for a TXT record to reach the authoritative servers, any of which the CA may query.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use futures::future::join_all;
use mailrook_dns::resolve::{NameServers, ZoneLookup};
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::record::TxtRecord;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Time to wait if no server can be queried, as behind a firewall that only lets the resolver out.
const UNCHECKED_DELAY: Duration = Duration::from_secs(30);

/// Each server, and whether it has the record; `None` if it did not answer.
type Answers = Vec<(SocketAddr, Option<bool>)>;

/// Waits until each server that answers has the record. `servers` replace those of the zone.
pub(super) async fn wait(
    lookup: &ZoneLookup,
    servers: &[SocketAddr],
    record: &TxtRecord,
    timeout: Duration,
) -> Result<(), String> {
    let servers = match servers.is_empty() {
        true => lookup.name_servers(&record.name).await.unwrap_or_default(),
        false => servers.to_vec(),
    };
    let started = Instant::now();
    let mut progress = Propagation::default();
    loop {
        let mut queries = Vec::new();
        for server in &servers {
            queries.push(query(*server, record));
        }
        progress.update(join_all(queries).await);
        match progress.outcome(started.elapsed(), timeout) {
            None => sleep(POLL_INTERVAL).await,
            Some(Ok(())) => return Ok(()),
            Some(Err(server)) => {
                return Err(format!(
                    "the TXT record of {} did not reach the name server {server} within {} s; check \
                     the zone's transfers, raise acme.dns_propagation_timeout, or list the public \
                     servers in acme.dns_check_servers",
                    record.name,
                    timeout.as_secs()
                ));
            }
        }
    }
}

async fn query(server: SocketAddr, record: &TxtRecord) -> (SocketAddr, Option<bool>) {
    let lookup = ZoneLookup::new(NameServers::Addresses(vec![server]));
    let found = lookup.has_txt(&record.name, &record.value).await;
    (server, found.ok())
}

/// Last answer of each server that has given one.
#[derive(Default)]
struct Propagation(BTreeMap<SocketAddr, bool>);

impl Propagation {
    fn update(&mut self, answers: Answers) {
        for (server, answer) in answers {
            self.0.extend(answer.map(|has_record| (server, has_record)));
        }
    }

    /// Returns `None` to keep waiting. The error is a server that lacks the record.
    fn outcome(&self, waited: Duration, timeout: Duration) -> Option<Result<(), SocketAddr>> {
        if let Some((server, _)) = self.0.iter().find(|(_, has_record)| !**has_record) {
            return (waited >= timeout).then_some(Err(*server));
        }
        if self.0.is_empty() {
            if waited < timeout.min(UNCHECKED_DELAY) {
                return None;
            }
            warn!("no authoritative server answers; the DNS-01 record is unchecked");
        }
        Some(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lagging_server_is_awaited_and_an_unreachable_one_is_not() {
        let [a, b, c] = [1_u8, 2, 3].map(|n| SocketAddr::from(([192, 0, 2, n], 53)));
        let mut progress = Propagation::default();
        for (of_a, of_b, waited, expected) in [
            (None, None, 0, None),
            (None, None, 30, Some(Ok(()))),
            (Some(true), Some(false), 40, None),
            (Some(true), None, 50, None),
            (Some(true), Some(false), 300, Some(Err(b))),
            (Some(true), Some(true), 300, Some(Ok(()))),
        ] {
            progress.update(vec![(a, of_a), (b, of_b), (c, None)]);
            let [waited, timeout] = [waited, 300].map(Duration::from_secs);
            assert_eq!(progress.outcome(waited, timeout), expected);
        }
    }
}
