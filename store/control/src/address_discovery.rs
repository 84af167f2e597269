//! Background task that finds nodes whose addresses have changed, without needing a quorum.
//!
//! The network dials the addresses in the [`AddressBook`](crate::address_book::AddressBook). While
//! a member is unreachable, this node queries a reachable one, and probes the addresses where the
//! missing member might be. A fully connected cluster generates no discovery traffic.

use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};

use futures::future::join_all;
use mailrook_cluster::{REPEATED_WARNING_INTERVAL, simulation::run_blocking};
use mailrook_pacing::LogLimiter;
use mailrook_supervisor::supervise;
use mailrook_transport::{AddressCache, ClusterNetwork, LinkState, PeerStatus, TlsNetwork};
use mailrook_types::NodeId;
use tokio::time::{Instant, sleep, timeout};

use crate::{control_call, files, member_list::MemberList, resolved_addresses};

/// Interval between discovery rounds; the same as the network's reconnect interval.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// Timeout for querying a peer, which responds from memory.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum probes per round, so that a node that is cut off from a thousand peers does not flood
/// the network.
const PROBES_PER_ROUND: usize = 16;

/// Dependencies of the address discovery task.
pub struct AddressDiscovery {
    /// Network whose peer addresses are kept up to date.
    pub network: Arc<TlsNetwork>,
    /// The cluster's nodes.
    pub member_list: Arc<MemberList>,
    /// Address that this node advertises.
    pub own_address: String,
    /// Additional addresses to probe, from the configuration.
    pub seeds: Vec<String>,
}

impl AddressDiscovery {
    /// Starts the task, which ends when the network is shut down.
    pub fn start(self) {
        let resolved =
            self.member_list.address_book().path.with_file_name(resolved_addresses::FILE);
        resolved_addresses::load(&resolved, AddressCache::global());
        tokio::spawn(async move {
            tokio::select! {
                () = self.network.wait_stopped() => {}
                () = supervise("address-updates", || self.follow_address_book()) => {}
                () = supervise("address-book", || self.save_address_book()) => {}
                () = supervise("address-cache", || self.save_resolved_addresses(&resolved)) => {}
                () = supervise("address-discovery", || self.search()) => {}
            }
        });
    }

    /// Passes new addresses to the network, on each change and also once per round, because the
    /// controller sets addresses concurrently.
    async fn follow_address_book(&self) {
        let book = self.member_list.address_book();
        loop {
            let _ = timeout(ROUND_INTERVAL, book.wait_for_move()).await;
            for peer in self.network.peers() {
                if let Some(address) = book.address(peer.node)
                    && address != peer.address
                {
                    self.network.set_node_address(peer.node, &address);
                }
            }
        }
    }

    async fn save_address_book(&self) {
        loop {
            sleep(ROUND_INTERVAL).await;
            if !self.member_list.address_book().is_unsaved() {
                continue;
            }
            let member_list = Arc::clone(&self.member_list);
            // Rate-limit the warning, which a full disk would trigger every second.
            static UNSAVED: LogLimiter = LogLimiter::once_per(REPEATED_WARNING_INTERVAL);
            if let Ok(Err(error)) = run_blocking(move || member_list.address_book().save()).await
                && UNSAVED.is_due()
            {
                tracing::warn!(%error, "cannot save the addresses of other nodes");
            }
        }
    }

    async fn save_resolved_addresses(&self, path: &Path) {
        let mut saved: Vec<u8> = Vec::new();
        loop {
            sleep(ROUND_INTERVAL).await;
            let names = Vec::from_iter(self.network.peers().into_iter().map(|peer| peer.address));
            let content = resolved_addresses::content(names.into_iter(), AddressCache::global());
            let Some(content) = content.filter(|content| *content != saved) else {
                continue;
            };
            let path = path.to_owned();
            let save = move || files::replace(&path, &content).map(|()| content);
            // A failed write is retried in the next round.
            if let Ok(Ok(content)) = run_blocking(save).await {
                saved = content;
            }
        }
    }

    async fn search(&self) {
        for round in 0..=usize::MAX {
            sleep(ROUND_INTERVAL).await;
            let peers = self.network.peers().into_iter();
            let (reached, lost): (Vec<_>, Vec<_>) =
                peers.partition(|peer| peer.link == LinkState::Up);
            let failed_seeds = &self.member_list.address_book().failed_seeds;
            if lost.is_empty() {
                failed_seeds.lock().clear();
                continue;
            }
            let candidates = self.candidates(&reached, &lost);
            failed_seeds.lock().retain(|seed, _| candidates.contains(seed));
            let probes = take_turns(&candidates, round, PROBES_PER_ROUND);
            let probes: Vec<_> = probes.into_iter().map(|at| self.probe(at)).collect();
            let informant = take_turns(&reached, round, 1).pop().map(|peer| peer.node);
            tokio::join!(join_all(probes), self.ask(informant, &lost));
        }
    }

    /// Returns the addresses to probe: the seeds, the known addresses of unreachable nodes, and
    /// this node's former address, because nodes may have swapped addresses.
    fn candidates(&self, reached: &[PeerStatus], lost: &[PeerStatus]) -> Vec<String> {
        let nodes = lost.iter().map(|peer| peer.node);
        let nodes = nodes.chain([self.network.node_id()]);
        let registered = nodes.filter_map(|node| self.member_list.registered_address(node));
        let mut candidates: BTreeSet<String> = registered.collect();
        candidates.extend(lost.iter().map(|peer| peer.address.clone()));
        candidates.extend(self.seeds.iter().cloned());
        candidates.remove(&self.own_address);
        for peer in reached {
            candidates.remove(&peer.address);
        }
        candidates.into_iter().collect()
    }

    async fn probe(&self, address: &str) {
        let probed = self.network.probe(address).await;
        // The network reports failures at the addresses that it dials.
        let is_seed = self.seeds.iter().any(|seed| seed == address);
        let failed_seeds = &self.member_list.address_book().failed_seeds;
        let Some(cause) = probed.err().filter(|_| is_seed) else {
            failed_seeds.lock().remove(address);
            return;
        };
        failed_seeds.lock().insert(address.to_owned(), cause.to_string());
        static FAILED: LogLimiter = LogLimiter::once_per(REPEATED_WARNING_INTERVAL);
        if FAILED.is_due() {
            tracing::warn!(address, %cause, "no node found at an address in cluster.seeds");
        }
    }

    async fn ask(&self, informant: Option<NodeId>, lost: &[PeerStatus]) {
        let Some(informant) = informant else {
            return;
        };
        let lost = lost.iter().map(|peer| peer.node).collect();
        let call = control_call::addresses(lost);
        match call.send(&*self.network, informant, Instant::now() + ASK_TIMEOUT).await {
            Ok(claims) => {
                for (node, claim) in claims {
                    self.member_list.address_book().record_report(node, claim);
                }
            }
            Err(error) => tracing::debug!(%error, "cannot query the addresses of other nodes"),
        }
    }
}

/// Returns up to `count` items in round-robin order, continuing from the previous round.
fn take_turns<T>(items: &[T], round: usize, count: usize) -> Vec<&T> {
    let first = round.wrapping_mul(count) % items.len().max(1);
    let (before, from) = items.split_at(first);
    from.iter().chain(before).take(count).collect()
}

#[cfg(test)]
mod tests {
    use super::take_turns;

    #[test]
    fn every_item_gets_its_turn() {
        let rounds = [0, 1, 2].map(|round| take_turns(&[1, 2, 3], round, 2));
        assert_eq!(rounds, [[&1, &2], [&3, &1], [&2, &3]]);
        assert_eq!(take_turns(&[1], 5, 2), [&1]);
        assert!(take_turns::<u8>(&[], 5, 2).is_empty());
    }
}
