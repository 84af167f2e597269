//! Stream of a shard's changes, from the node that leads it to a front end without a replica.
//!
//! The front end subscribes to the accounts that its sessions watch, and is notified only of
//! changes to those accounts. The cost on both sides therefore scales with the sessions, not with
//! the number of front ends. The front end also checks periodically that the other node is still
//! the leader, because silence may mean a network partition.

use std::collections::HashSet;

use bytes::Bytes;
use mailrook_cluster::{ConsensusGroup, GroupChange, GroupError};
use mailrook_kv::{decode, encode};
use mailrook_transport::NodeChannel;
use serde::{Deserialize, Serialize};

/// Maximum number of changed keys in one stream event. More changes are reported as
/// [`ChangeEvent::Everything`].
const KEYS_MAX: usize = 4096;

/// Maximum number of accounts in one request (about 300 KB).
pub(crate) const ACCOUNTS_PER_REQUEST_MAX: usize = 65_536;

/// Maximum number of individually watched accounts per stream (16 MB). Above this, all changes are
/// sent.
const WATCHED_ACCOUNTS_MAX: usize = 1 << 20;

/// Body of the request that opens a stream. Variants are only ever appended.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ChangeStreamRequest {
    /// Requests the changes of only those accounts to which the front end subscribes.
    WatchedAccounts,
}

/// Message that a front end sends on a change stream. Variants are only ever appended.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FrontEndItem {
    /// Report the changes of these accounts as well.
    Watch(Vec<u64>),
    /// Stop reporting the changes of these accounts.
    Forget(Vec<u64>),
    /// Answer with [`ChangeEvent::Nothing`] if this node still leads the shard.
    ConfirmLeader,
}

/// Event that a front end receives on a change stream. Variants are only ever appended.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ChangeEvent {
    /// No changes; confirms that the sending node is still the shard's leader.
    Nothing,
    /// Changed accounts, each with its highest MODSEQ.
    Keys(Vec<(u64, u64)>),
    /// Any account may have changed.
    Everything,
    /// First item of a stream for [`ChangeStreamRequest::WatchedAccounts`]: any account may have
    /// changed, and subsequent items report only watched accounts.
    NameAccounts,
    /// Acknowledges the subscription to these accounts, which may have changed before it took
    /// effect.
    Watching(Vec<u64>),
}

/// Serves a stream until it is closed or this node no longer leads the shard.
pub(crate) async fn serve_changes(
    group: &dyn ConsensusGroup,
    request: &Bytes,
    stream: NodeChannel,
) {
    if let Ok(ChangeStreamRequest::WatchedAccounts) = decode(request) {
        serve_watched_accounts(group, stream).await;
    }
}

/// Accounts that a front end watches.
#[derive(Default)]
struct WatchedAccounts {
    accounts: HashSet<u64>,
    /// True once there were too many accounts to track individually.
    includes_all: bool,
}

impl WatchedAccounts {
    fn add(&mut self, accounts: &[u64]) {
        if self.accounts.len() + accounts.len() > WATCHED_ACCOUNTS_MAX {
            self.accounts = HashSet::new();
            self.includes_all = true;
        }
        if !self.includes_all {
            self.accounts.extend(accounts);
        }
    }

    fn forget(&mut self, accounts: &[u64]) {
        for account in accounts {
            self.accounts.remove(account);
        }
    }

    /// Returns the event for the changed accounts that are watched, if any.
    fn event(&self, keys: &[(u64, u64)]) -> Option<ChangeEvent> {
        let is_watched = |account| self.includes_all || self.accounts.contains(account);
        let watched = keys.iter().filter(|(account, _)| is_watched(account));
        let watched: Vec<(u64, u64)> = watched.copied().collect();
        match watched.len() {
            0 => None,
            1..=KEYS_MAX => Some(ChangeEvent::Keys(watched)),
            _ => Some(ChangeEvent::Everything),
        }
    }
}

/// Streams the changes of the accounts to which the front end has subscribed.
async fn serve_watched_accounts(group: &dyn ConsensusGroup, mut stream: NodeChannel) {
    let mut watch = group.watch();
    let mut watched = WatchedAccounts::default();
    let mut item = Some(ChangeEvent::NameAccounts);
    loop {
        if let Some(item) = item.take()
            && stream.outgoing.send(encode(&item).into()).await.is_err()
        {
            return;
        }
        tokio::select! {
            change = watch.next() => item = match change {
                Some(GroupChange::Keys(keys)) => watched.event(&keys),
                Some(GroupChange::Everything) => Some(ChangeEvent::Everything),
                None => return,
            },
            request = stream.incoming.recv() => {
                match request.map(|request| decode(&request)) {
                    Some(Ok(FrontEndItem::Watch(accounts))) => {
                        watched.add(&accounts);
                        item = Some(ChangeEvent::Watching(accounts));
                    }
                    Some(Ok(FrontEndItem::Forget(accounts))) => {
                        watched.forget(&accounts);
                    }
                    Some(Ok(FrontEndItem::ConfirmLeader)) => match group.read_barrier().await {
                        Ok(()) => item = Some(ChangeEvent::Nothing),
                        // The front end has its own timeout.
                        Err(GroupError::Timeout) => {}
                        Err(_) => return,
                    },
                    // The stream was closed, or the front end sent an item of a newer version than
                    // it announced.
                    None | Some(Err(_)) => return,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::{FutureExt, future::BoxFuture};
    use mailrook_cluster::{GroupStatus, GroupWatch};
    use mailrook_kv::ReadView;
    use mailrook_types::ShardId;
    use tokio::sync::{broadcast, mpsc};

    use super::*;

    /// Group with or without a quorum.
    struct TestGroup {
        changes: broadcast::Sender<GroupChange>,
        has_quorum: bool,
    }

    impl TestGroup {
        fn new(has_quorum: bool) -> TestGroup {
            TestGroup { changes: broadcast::Sender::new(8), has_quorum }
        }

        fn change(&self, keys: &[(u64, u64)]) {
            self.changes.send(GroupChange::Keys(keys.into())).unwrap();
        }
    }

    impl ConsensusGroup for TestGroup {
        fn shard(&self) -> ShardId {
            ShardId(1)
        }

        fn propose(&self, _command: Bytes) -> BoxFuture<'_, Result<Bytes, GroupError>> {
            unreachable!("nobody proposes")
        }

        fn read_barrier(&self) -> BoxFuture<'_, Result<(), GroupError>> {
            let result = match self.has_quorum {
                true => Ok(()),
                false => Err(GroupError::Timeout),
            };
            async { result }.boxed()
        }

        fn visit_state(
            &self,
            _visit: &mut dyn FnMut(&dyn ReadView, i64),
        ) -> Result<(), GroupError> {
            unreachable!("nobody reads")
        }

        fn visit_state_at_index(
            &self,
            _index: u64,
            _visit: &mut dyn FnMut(&dyn ReadView, u64),
        ) -> Result<(), GroupError> {
            unreachable!("nobody compares")
        }

        fn watch(&self) -> GroupWatch {
            GroupWatch::new(self.changes.subscribe())
        }

        fn status(&self) -> GroupStatus {
            unreachable!("nobody asks for the status")
        }

        fn shutdown(&self) -> BoxFuture<'_, ()> {
            unreachable!("nobody stops it")
        }
    }

    /// The front end's end of a stream.
    struct FrontEnd {
        outgoing: mpsc::Sender<Bytes>,
        incoming: mpsc::Receiver<Bytes>,
    }

    impl FrontEnd {
        fn new() -> (FrontEnd, NodeChannel) {
            let (to_front_end, incoming) = mpsc::channel(8);
            let (outgoing, from_front_end) = mpsc::channel(8);
            let stream = NodeChannel { outgoing: to_front_end, incoming: from_front_end };
            (FrontEnd { outgoing, incoming }, stream)
        }

        async fn send(&self, item: FrontEndItem) {
            self.outgoing.send(encode(&item).into()).await.unwrap();
        }

        async fn next(&mut self) -> ChangeEvent {
            decode(&self.incoming.recv().await.unwrap()).unwrap()
        }
    }

    #[tokio::test]
    async fn only_watched_accounts_are_reported() {
        let group = TestGroup::new(true);
        let (mut front_end, stream) = FrontEnd::new();
        let request = encode(&ChangeStreamRequest::WatchedAccounts).into();
        let serving = serve_changes(&group, &request, stream);
        let listening = async {
            assert_eq!(front_end.next().await, ChangeEvent::NameAccounts);
            front_end.send(FrontEndItem::Watch(vec![1, 3])).await;
            assert_eq!(front_end.next().await, ChangeEvent::Watching(vec![1, 3]));
            group.change(&[(2, 7)]);
            group.change(&[(2, 8), (3, 9)]);
            assert_eq!(front_end.next().await, ChangeEvent::Keys(vec![(3, 9)]));
            front_end.send(FrontEndItem::Forget(vec![3])).await;
            front_end.send(FrontEndItem::ConfirmLeader).await;
            assert_eq!(front_end.next().await, ChangeEvent::Nothing);
            group.change(&[(3, 10)]);
            group.change(&[(1, 11)]);
            assert_eq!(front_end.next().await, ChangeEvent::Keys(vec![(1, 11)]));
            drop(front_end);
        };
        tokio::join!(serving, listening);
    }

    #[test]
    fn too_many_watched_accounts_count_as_all() {
        let mut watched = WatchedAccounts::default();
        let accounts: Vec<u64> = (0..WATCHED_ACCOUNTS_MAX as u64).collect();
        watched.add(&accounts);
        let other = [(u64::MAX, 1)];
        assert_eq!(watched.event(&other), None);
        watched.add(&[7]);
        assert_eq!(watched.event(&other), Some(ChangeEvent::Keys(other.into())));
        assert!(watched.accounts.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_quorum_a_stream_ends_with_its_listener() {
        let request = encode(&ChangeStreamRequest::WatchedAccounts).into();
        let group = TestGroup::new(false);
        let (mut front_end, stream) = FrontEnd::new();
        let serving = serve_changes(&group, &request, stream);
        let listening = async {
            front_end.next().await;
            front_end.send(FrontEndItem::ConfirmLeader).await;
            tokio::time::sleep(Duration::from_secs(3)).await;
            assert!(front_end.incoming.try_recv().is_err());
            drop(front_end);
        };
        let both = async { tokio::join!(serving, listening) };
        // Virtual time, which passes as soon as all tasks wait.
        let ended = tokio::time::timeout(Duration::from_secs(100), both).await;
        assert!(ended.is_ok(), "it serves nobody");
    }
}
