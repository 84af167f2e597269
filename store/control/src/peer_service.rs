//! Requests between nodes for services outside this crate, routed by service name.
//!
//! A request is a JSON object with the service name in its `service` field. Fields may only be
//! added.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::{BoxFuture, FutureExt};
use mailrook_transport::{ClusterNetwork, NodeCallError, NodeRequestError, PeerCallError};
use mailrook_types::NodeId;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::time::Instant;

use crate::{
    control_call::{self, ControlCallError},
    wire::RemoteError,
};

/// Name of a service that nodes offer each other. A new service adds its name here, and registers a handler in
/// [`PeerServices`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PeerService {
    /// Snapshots and the log archive.
    Backup,
    /// Forced erasure of deleted mail.
    Erasure,
    /// Reports of broken links and damaged replicas, used to predict the impact of losing a node.
    Faults,
    /// Health reports.
    Health,
    /// The background scrub.
    Scrub,
    /// Source addresses of a node that sends outbound mail.
    Sender,
    /// Client sessions, and the keys of TLS session tickets.
    Sessions,
    /// Checking and applying the site settings.
    Settings,
    /// The cold tier.
    Cold,
}

type Handler =
    Box<dyn Fn(Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, PeerCallError>> + Send + Sync>;

/// Registry of this node's services.
#[derive(Default)]
pub struct PeerServices {
    handlers: BTreeMap<PeerService, Handler>,
}

impl PeerServices {
    /// Registers the handler for a service. Its result is returned by [`call_peer`] on the calling
    /// node.
    pub fn register<Q, R, F>(
        &mut self,
        service: PeerService,
        handler: impl Fn(Q) -> F + Send + Sync + 'static,
    ) where
        Q: DeserializeOwned + 'static,
        R: Serialize + 'static,
        F: Future<Output = Result<R, PeerCallError>> + Send + 'static,
    {
        let handler: Handler = Box::new(move |request: Vec<u8>| {
            let response = serde_json::from_slice(&request).map(&handler);
            async move {
                let response = response.map_err(malformed)?.await?;
                serde_json::to_vec(&response).map_err(malformed)
            }
            .boxed()
        });
        self.handlers.insert(service, handler);
    }

    /// Dispatches a request. The inner error is a refusal. The outer error fails the call itself,
    /// which callers of every version treat as temporary.
    pub(crate) async fn dispatch(
        &self,
        request: Vec<u8>,
    ) -> Result<Result<Vec<u8>, RemoteError>, NodeRequestError> {
        let response = match self.route(&request) {
            Ok(handler) => handler(request).await,
            Err(error) => Err(error),
        };
        match response {
            Ok(response) => Ok(Ok(response)),
            Err(PeerCallError::UnsupportedRequest) => {
                Ok(Err(RemoteError(UNKNOWN_VARIANT.to_owned())))
            }
            Err(PeerCallError::Refused(cause)) => Ok(Err(RemoteError(cause))),
            Err(PeerCallError::Unreachable(cause) | PeerCallError::NotReady(cause)) => {
                Err(NodeRequestError::Unavailable(cause))
            }
        }
    }

    fn route(&self, request: &[u8]) -> Result<&Handler, PeerCallError> {
        let Header { service } = serde_json::from_slice(request).map_err(malformed)?;
        self.handlers.get(&service).ok_or(PeerCallError::UnsupportedRequest)
    }
}

/// Wire format of a request.
#[derive(Serialize)]
struct Envelope<'a, Q> {
    service: PeerService,
    #[serde(flatten)]
    request: &'a Q,
}

/// The field that is used to route a request.
#[derive(Deserialize)]
struct Header {
    service: PeerService,
}

/// Prefix of serde's error for an unknown service or request. Nodes of every version match on this
/// text.
const UNKNOWN_VARIANT: &str = "unknown variant";

fn malformed(error: serde_json::Error) -> PeerCallError {
    PeerCallError::Refused(error.to_string())
}

/// Sends a request to a service of another node. The request must serialize as a JSON object.
///
/// # Errors
/// Fails if the node times out, refuses the request, or does not support it.
pub async fn call_peer<R: DeserializeOwned>(
    network: &Arc<dyn ClusterNetwork>,
    node: NodeId,
    service: PeerService,
    request: &impl Serialize,
    within: Duration,
) -> Result<R, PeerCallError> {
    let request = serde_json::to_vec(&Envelope { service, request }).map_err(malformed)?;
    let deadline = Instant::now() + within;
    let reply = control_call::peer_service(request).send(&**network, node, deadline);
    serde_json::from_slice(&reply.await??).map_err(malformed)
}

impl From<ControlCallError> for PeerCallError {
    fn from(error: ControlCallError) -> PeerCallError {
        match error {
            ControlCallError::Failed(
                NodeCallError::Refused { cause, .. } | NodeCallError::Unreachable { cause, .. },
            ) => PeerCallError::decode(cause, PeerCallError::Unreachable),
            ControlCallError::Failed(NodeCallError::OutcomeUnknown { cause, .. }) => {
                PeerCallError::Unreachable(format!("no response: {cause}"))
            }
            ControlCallError::MalformedReply(error) => PeerCallError::Refused(error.to_string()),
        }
    }
}

impl From<RemoteError> for PeerCallError {
    fn from(RemoteError(cause): RemoteError) -> PeerCallError {
        match cause.starts_with(UNKNOWN_VARIANT) {
            true => PeerCallError::UnsupportedRequest,
            false => PeerCallError::decode(cause, PeerCallError::Refused),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use bytes::Bytes;
    use mailrook_test_network::MemoryNetworkHub;
    use mailrook_transport::{NodeChannel, NodeRequestHandler, RequestHandlers};

    use serde_json::{Value, json};

    use super::*;
    use crate::wire::{self, ControlRequest};

    /// Answers every request in the same way.
    struct Says(fn(&[u8]) -> Result<Bytes, NodeRequestError>);

    impl NodeRequestHandler for Says {
        fn handle_request(
            &self,
            _from: NodeId,
            request: Bytes,
        ) -> BoxFuture<'static, Result<Bytes, NodeRequestError>> {
            let said = (self.0)(&request);
            async { said }.boxed()
        }

        fn handle_stream(
            &self,
            _from: NodeId,
            _request: Bytes,
            _stream: NodeChannel,
        ) -> BoxFuture<'static, ()> {
            async {}.boxed()
        }
    }

    fn start(hub: &MemoryNetworkHub, id: u64, says: fn(&[u8]) -> Result<Bytes, NodeRequestError>) {
        let handler: Arc<dyn NodeRequestHandler> = Arc::new(Says(says));
        let handlers = RequestHandlers {
            consensus: Arc::clone(&handler),
            store: Arc::clone(&handler),
            control: Arc::clone(&handler),
            bulk: handler,
        };
        // The hub knows a node once it has a network.
        let _ = hub.network_of(NodeId(id));
        hub.start_node(NodeId(id), handlers);
    }

    #[derive(Debug, Serialize, Deserialize)]
    #[serde(tag = "ask", rename_all = "kebab-case")]
    enum SessionRequest {
        Load,
    }

    fn payload(request: &[u8]) -> Vec<u8> {
        match wire::decode_message(request).unwrap() {
            ControlRequest::PeerService(payload) => payload,
            other => panic!("{other:?}"),
        }
    }

    fn services() -> PeerServices {
        let mut services = PeerServices::default();
        services.register(PeerService::Sessions, |request: SessionRequest| {
            ready(Ok(format!("{request:?}")))
        });
        services.register(PeerService::Backup, |request: Value| {
            ready(match request["ask"].as_str() {
                Some("backup-start") => Err(PeerCallError::Unreachable("later".to_owned())),
                Some("backup-end") => Err(PeerCallError::Refused("no".to_owned())),
                _ => Ok("backup"),
            })
        });
        services
    }

    fn current_node(request: &[u8]) -> Result<Bytes, NodeRequestError> {
        let reply = services().dispatch(payload(request)).now_or_never().unwrap()?;
        Ok(wire::encode_message(&reply))
    }

    async fn call(
        peer: fn(&[u8]) -> Result<Bytes, NodeRequestError>,
        service: PeerService,
        request: impl Serialize,
    ) -> Result<String, PeerCallError> {
        let hub = MemoryNetworkHub::default();
        start(&hub, 1, |_| Ok(Bytes::new()));
        start(&hub, 2, peer);
        let network: Arc<dyn ClusterNetwork> = Arc::new(hub.network_of(NodeId(1)));
        call_peer(&network, NodeId(2), service, &request, Duration::from_secs(5)).await
    }

    #[tokio::test(start_paused = true)]
    async fn the_service_name_selects_the_handler() {
        let load = |service| call(current_node, service, SessionRequest::Load);
        assert_eq!(load(PeerService::Sessions).await.unwrap(), "Load");
        assert_eq!(load(PeerService::Backup).await.unwrap(), "backup");
        assert_eq!(load(PeerService::Scrub).await, Err(PeerCallError::UnsupportedRequest));
    }

    #[tokio::test(start_paused = true)]
    async fn the_caller_can_tell_a_refusal_from_a_temporary_failure() {
        let backup = |ask: &str| call(current_node, PeerService::Backup, json!({ "ask": ask }));
        assert_eq!(
            backup("backup-start").await,
            Err(PeerCallError::Unreachable("later".to_owned()))
        );
        assert_eq!(backup("backup-end").await, Err(PeerCallError::Refused("no".to_owned())));
    }

    #[tokio::test(start_paused = true)]
    async fn released_texts_of_a_starting_or_stopping_node_decode_as_not_ready() {
        let texts = ["this node is still starting; try again", "this node is stopping"];
        for text in texts {
            let refusal = PeerCallError::from(RemoteError(text.to_owned()));
            assert_eq!(refusal, PeerCallError::NotReady(text.to_owned()));
        }
        let failed = call(
            |_| Err(NodeRequestError::unavailable("this node is stopping")),
            PeerService::Health,
            json!({ "ask": "health" }),
        );
        assert_eq!(failed.await, Err(PeerCallError::NotReady(texts[1].to_owned())));
    }

    #[tokio::test]
    async fn unknown_request_of_a_newer_node_is_refused() {
        let services = services();
        let dispatch = async |request: &str| services.dispatch(request.into()).await.unwrap();
        for unknown in
            [r#"{"service":"sessions","ask":"new"}"#, r#"{"service":"new","ask":"load"}"#]
        {
            let RemoteError(refusal) = dispatch(unknown).await.unwrap_err();
            assert!(refusal.starts_with("unknown variant"), "{refusal}");
        }
    }
}
