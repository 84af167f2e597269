//! Comparison of an abandoned history with its fork and with the running cluster.

use std::{collections::HashSet, time::Duration};

use mailrook_recovery_state::ForkCandidate;
use mailrook_store_api::{
    OutgoingMessage,
    meta::{Credential, PolicyChange, PolicyKey, PolicyKind, PolicySubject},
    shard::{
        DeliveryJobAction, EnqueueCommand, NewQueuedMessage, QueueCommand, TransportRequirements,
    },
};

use super::*;
use crate::merge::{
    access::{AccessComparison, LiveAccess, REBIND_ADVICE},
    fork::last_position,
    mail::{keep_new, marks},
    queued_jobs,
};

impl TestCluster {
    pub(super) fn set_password(&mut self, account: &AccountRecord, name: &str) {
        let credential = Credential {
            name: name.to_owned(),
            scopes: Vec::new(),
            verifier: vec![1; 32],
            version: 0,
            created: Timestamp(0),
        };
        let address = account.address.clone();
        let reply = self.meta(MetaCommand::PutCredential { address, credential });
        assert!(matches!(reply, MetaReply::Account(_)), "{reply:?}");
    }

    fn set_send_as(&mut self, owner: &AccountRecord, grantee: &AccountRecord, is_granted: bool) {
        let key = PolicyKey {
            target: Some(PolicySubject::Account(grantee.id)),
            ..PolicyKey::of(PolicyKind::SEND_AS, PolicySubject::Account(owner.id))
        };
        self.set_policy(key, is_granted.then(|| b"{}".to_vec()));
    }

    fn bind(&mut self, account: &AccountRecord, subject: &str) {
        let key = PolicyKey::of(PolicyKind::SSO_SUBJECT, PolicySubject::Account(account.id));
        self.set_policy(key, Some(format!(r#"{{"id_token":"{subject}"}}"#).into_bytes()));
    }

    pub(super) fn set_policy(&mut self, key: PolicyKey, value: Option<Vec<u8>>) {
        let change = PolicyChange { key, version_before: None, value };
        let reply = self.meta(MetaCommand::ChangePolicies(vec![change]));
        assert!(matches!(reply, MetaReply::PoliciesChanged(_)), "{reply:?}");
    }

    fn enqueue_for(&mut self, to: &str) {
        let message = PreparedMessage::new(b"Subject: s\r\n\r\n").unwrap();
        let body = message.to_new_body(BodySource::Inline(message.chunks().to_vec()));
        let (to, needs) = (Address::parse(to).unwrap(), TransportRequirements::default());
        let (now, lifetime) = (Timestamp(self.time_ms), Duration::from_secs(3600));
        let OutgoingMessage { envelope, jobs, .. } =
            OutgoingMessage::new_dsn(to, message.into(), needs, "id", now, lifetime);
        let (op, message) = (self.op(), NewQueuedMessage { envelope, body, jobs });
        let command = EnqueueCommand { op, message, key: None, transmission_id: 0, claim: None };
        self.shard(ONE, &ShardCommand::Queue(QueueCommand::Enqueue(Box::new(command))));
    }
}

/// Builds the state that both histories share.
pub(super) fn shared_history() -> (TestCluster, [AccountRecord; 3]) {
    let mut cluster = TestCluster::new();
    cluster.meta(MetaCommand::RaiseFeatureLevel { to: 15 });
    let accounts = ["ann", "bob", "eve"].map(|name| cluster.add(&format!("{name}@example.test")));
    for account in &accounts {
        cluster.set_password(account, "main");
    }
    cluster.set_send_as(&accounts[0], &accounts[1], true);
    cluster.bind(&accounts[1], "old");
    (cluster, accounts)
}

#[test]
fn revocations_are_repeated_and_later_grants_stay() {
    let (mut abandoned, [ann, bob, eve]) = shared_history();
    abandoned.set_password(&ann, "main");
    abandoned.set_password(&bob, "main");
    abandoned.set_send_as(&ann, &bob, false);
    abandoned.set_send_as(&bob, &ann, true);
    abandoned.bind(&bob, "new");
    abandoned.meta(MetaCommand::RemoveAccount(eve.address.clone()));
    abandoned.add("lost@example.test");

    let (mut live, _) = shared_history();
    live.time_ms = abandoned.time_ms;
    live.set_password(&bob, "main");
    live.set_password(&ann, "phone");
    live.set_send_as(&eve, &bob, true);
    live.add("same-id@example.test");

    let view = live.groups[&ShardId::META].store.snapshot();
    let live = &LiveAccess::read(&|query| Ok(answer_query(&view, 0, query).unwrap())).unwrap();
    let found = DirectoryState::with(&abandoned, |at_end| {
        let (end_time, signed_out) = (Timestamp(abandoned.time_ms), HashSet::new());
        AccessComparison { live, at_fork: None, at_end, fork_time: None, end_time, signed_out }
            .revocations()
    });
    let found = found.unwrap();
    let expected = [
        "password main of ann@example.test",
        "logins of eve@example.test, which was removed; its mail stays",
        "send-as grant of ann@example.test for bob@example.test",
        &format!("logins of bob@example.test, {REBIND_ADVICE}"),
    ];
    assert_eq!(Vec::from_iter(found.iter().map(|of| of.what.as_str())), expected);
    assert_eq!(found[0].needs_password.as_deref(), Some("ann@example.test"));
}

#[test]
fn only_mail_that_arrived_after_the_fork_and_stayed_is_new() {
    let (mut cluster, [ann, ..]) = shared_history();
    cluster.deliver(&ann, "old");
    let old = AccountState::with(&cluster, &ann, marks).unwrap();
    for subject in ["deleted", "new", "old"] {
        cluster.deliver(&ann, subject);
    }
    cluster.remove(&ann, "INBOX", 2);
    let mut had = AccountState::with(&cluster, &ann, |state| state.contents()).unwrap();
    keep_new(&mut had, &old);
    assert_eq!(had.len(), 1);
    assert_eq!(Vec::from_iter(had[0].messages.iter().map(|of| of.entry.uid.get())), [3, 4]);
}

#[test]
fn backup_confirms_only_a_position_of_its_own_history() {
    let (mut cluster, [ann, ..]) = shared_history();
    cluster.deliver(&ann, "shared");
    let (index, time_ms) = (cluster.groups[&ann.shard].log.len() as u64, cluster.time_ms);
    cluster.deliver(&ann, "abandoned");
    for (index, time_ms, is_confirmed) in
        [(index, time_ms, true), (index + 1, time_ms + 5, false), (index, time_ms + 10, false)]
    {
        cluster.until_ms = time_ms;
        let end = last_position(&cluster, ann.shard).unwrap();
        assert_eq!(end.confirms(ForkCandidate { index, time_ms }), is_confirmed, "{time_ms}");
    }
}

#[test]
fn queue_is_replayed_from_its_snapshot() {
    let (mut cluster, _) = shared_history();
    cluster.enqueue_for("sent@remote.test");
    cluster.enqueue_for("old@remote.test");
    cluster.back_up();
    cluster.enqueue_for("new@remote.test");
    let jobs = vec![queued_jobs(&cluster, ONE).unwrap()[0].id];
    let delete = QueueCommand::Change { jobs, change: DeliveryJobAction::Delete };
    cluster.shard(ONE, &ShardCommand::Queue(delete));
    let jobs = queued_jobs(&cluster, ONE).unwrap();
    let recipients = Vec::from_iter(jobs.iter().map(|job| job.recipients[0].address.to_string()));
    assert_eq!(recipients, ["old@remote.test", "new@remote.test"]);
}
