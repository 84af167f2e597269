//! Proofs and revocation of the secret.

use std::{fs, future::ready, sync::Arc};

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_transport::{
    ChannelBinding, FormationConnection, FormationHandler, FormationServer, NodeRequestError,
    claimed_cluster,
};
use mailrook_types::{NodeId, Timestamp};
use tempfile::NamedTempFile;
use tokio::net::TcpListener;

use crate::{
    FormationService, check_secret_file,
    decision::MachineState,
    empty_node::observe,
    generate_secret,
    revocation::{Removals, SecretHistory},
    secret::{ClusterSecret, Sender},
};

fn new_secret() -> (NamedTempFile, ClusterSecret) {
    let file = NamedTempFile::new().unwrap();
    fs::write(file.path(), generate_secret().as_bytes()).unwrap();
    let secret = ClusterSecret::read(file.path()).unwrap();
    (file, secret)
}

async fn serve(handler: Arc<dyn FormationHandler>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = FormationServer::new(handler).unwrap();
    tokio::spawn(async move { server.serve(listener).await });
    address
}

#[tokio::test]
async fn client_proof_needs_the_secret_and_holds_for_one_session() {
    let (file, secret) = new_secret();
    let address = serve(FormationService::new(u128::MAX, file.path().to_owned())).await;
    let member = MachineState::Member { cluster: u128::MAX };
    assert_eq!(observe(&secret, &address).await.state, Ok(member));
    let refusal = observe(&new_secret().1, &address).await.state.unwrap_err().to_string();
    assert!(refusal.contains("secret differs"), "{refusal}");

    let first = FormationConnection::open(&address).await.unwrap();
    let signed = secret.sign(Sender::Client, &first.binding(), b"\"state\"");
    let response = first.call(signed.clone()).await.unwrap();
    assert!(response[32..].starts_with(br#"{"state":{"member":{"cluster":3402"#));
    let second = FormationConnection::open(&address).await.unwrap();
    assert!(second.call(signed).await.is_err());
}

struct Echo;

impl FormationHandler for Echo {
    fn handle_formation(
        &self,
        _binding: ChannelBinding,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, NodeRequestError>> {
        Box::pin(ready(Ok(request)))
    }
}

#[tokio::test]
async fn server_without_the_secret_is_not_believed() {
    let address = serve(Arc::new(Echo)).await;
    let refusal = observe(&new_secret().1, &address).await.state.unwrap_err().to_string();
    assert!(refusal.contains("did not prove"), "{refusal}");
    assert!(claimed_cluster(&address).await.is_err());
}

#[test]
fn secret_file_ignores_line_ends_and_must_be_long() {
    let (file, secret) = new_secret();
    let text = fs::read_to_string(file.path()).unwrap();
    fs::write(file.path(), text.replace('\n', "\r\n")).unwrap();
    let again = ClusterSecret::read(file.path()).unwrap();
    assert_eq!(again.fingerprint(), secret.fingerprint());
    fs::write(file.path(), "changeme\n").unwrap();
    assert!(check_secret_file(file.path()).is_err());
}

#[test]
fn removal_and_rotation_revoke_a_secret_but_replacements_do_not() {
    let (mut history, mut removals) = (SecretHistory::default(), Removals::new());
    let at = |number: u32| Timestamp(i64::from(number) * 1_000_000);
    assert!(history.adopt([1; 32], "ca", &removals));
    for number in 1..20_u32 {
        let node = NodeId(u64::from(number));
        history.announce_replacement(node, at(number), &removals);
        assert!(history.adopt([1; 32], "ca", &removals));
        removals.insert(node, at(number));
        assert!(history.adopt([1; 32], "ca", &removals));
    }
    // The member crashes after its announcement, and an administrator removes the node later.
    history.announce_replacement(NodeId(20), at(20), &removals);
    removals.insert(NodeId(20), at(21));
    assert!(!history.adopt([1; 32], "ca", &removals));
    assert!(history.adopt([2; 32], "ca", &removals));
    assert!(!history.adopt([1; 32], "ca", &removals));
    assert!(!history.adopt([2; 32], "new ca", &removals));
    assert!(history.adopt([3; 32], "new ca", &removals));
}
