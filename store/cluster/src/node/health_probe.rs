//! Health probe: a request that fetches a peer's measurements, and times the round trip.

use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_kv::{decode, encode};
use mailrook_transport::{ClusterNetwork, LinkState, NodeCallError, TrafficClass};
use mailrook_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::NodeInner;
use crate::{
    group::raft::wire,
    health::{HealthSample, millis},
};

/// Reserved shard ID for probes.
pub(super) const PROBE_SHARD: ShardId = ShardId(u32::MAX - 1);

/// Timeout for a probe. Followers that are further away than this elect another leader anyway.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Response to a probe. Variants are append-only.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
enum ProbeResponse {
    V1 { sample: HealthSample, connects_back: bool },
}

/// Result of a probe.
pub(super) struct PeerHealth {
    pub(super) sample: HealthSample,
    pub(super) round_trip_ms: u32,
    /// True if the peer's own connection to this node is up.
    pub(super) connects_back: bool,
}

/// Probes a peer; `None` if it does not respond.
pub(super) fn probe(
    network: &dyn ClusterNetwork,
    peer: NodeId,
) -> BoxFuture<'static, Option<PeerHealth>> {
    let sent_at = Instant::now();
    let request = wire::encode_body(PROBE_SHARD, &[]);
    let call = network.call(peer, TrafficClass::Consensus, request, sent_at + PROBE_TIMEOUT);
    async move {
        let (sample, connects_back) = match call.await {
            Ok(response) => {
                let ProbeResponse::V1 { sample, connects_back } = decode(&response).ok()?;
                (sample, connects_back)
            }
            // A node that awaits repair refuses the probe, which still gives the round trip.
            Err(NodeCallError::Refused { .. }) => (HealthSample::default(), true),
            Err(_) => return None,
        };
        Some(PeerHealth { sample, round_trip_ms: millis(sent_at.elapsed()), connects_back })
    }
    .boxed()
}

impl NodeInner {
    pub(super) fn answer_health_probe(&self, from: NodeId) -> Bytes {
        let connects_back = self.network.link_state(from) == LinkState::Up;
        let sample = self.health.lock().sample;
        encode(&ProbeResponse::V1 { sample, connects_back }).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Latencies, SlowOperation};

    #[test]
    fn encoding_is_stable() {
        let sample = HealthSample {
            latencies: Latencies { fsync_ms: 2, apply_ms: 3, read_ms: 4, read_barrier_ms: 5 },
            round_trip_ms: Some(6),
            connect_ms: 7,
            accepts_entries: true,
            degraded: Some(SlowOperation::Connect),
        };
        let response = ProbeResponse::V1 { sample, connects_back: false };
        assert_eq!(encode(&response), [0, 2, 3, 4, 5, 1, 6, 7, 1, 1, 5, 0]);
    }
}
