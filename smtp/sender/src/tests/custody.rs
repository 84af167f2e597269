//! The rule of custody, and local recipients by ID, with real mailboxes and scripted remote hosts.

use std::sync::Arc;

use futures::{FutureExt, future::BoxFuture};
use mailrook_directory::restored as restored_accounts;
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, MailQueue, Mailstore, OutgoingMessage,
    meta::{MetaCommand, MetaReply, NewAccount, meta_command},
    shard::{
        AccountOperation, AclGrantee, DeliveryJobAction, DeliveryJobInfo, DirectFiling,
        ForwardOwner, HoldReason, LocalTarget, MailboxRef, NewDeliveryJob, QueuedMessageOrigin,
        SenderTrust,
    },
};
use mailrook_test_wait::eventually;
use mailrook_types::{
    AccountId, Domain, MailboxName, ReversePath, Rights, RightsUpdate, StoreClientId, Timestamp,
};

use super::rig::{RemoteBehaviour, Rig, SHARD, ScriptedTransport, TIMEOUT};
use crate::{
    LocalTransport, MailTransport, QueueRunner, QueueRunnerSettings, ReturnPaths, RoutingTransport,
    SrsRewriter, TransportConnection, UnreachableDestination, give_up_jobs,
    testing::{address, domain, settings},
};

const ANN: &str = "ann@example.test";
const BOB: &str = "bob@example.test";
/// Address whose host refuses all mail.
const REFUSING: &str = "gone@refusing.test";
const SENDER: &str = "s@sender.test";

/// `example.test`, with the accounts `ann` and `bob`.
struct Site {
    rig: Rig,
    ann: AccountId,
    bob: AccountId,
}

/// Routes like [`RoutingTransport`], with scripted remote hosts.
struct SiteTransport(RoutingTransport, ScriptedTransport);

type Opened = Result<Box<dyn TransportConnection>, UnreachableDestination>;

impl MailTransport for SiteTransport {
    fn open<'a>(&'a self, destination: &'a Domain) -> BoxFuture<'a, Opened> {
        async move {
            match self.0.local.is_local_domain(destination).await.unwrap() {
                true => self.0.open(destination).await,
                false => self.1.open(destination).await,
            }
        }
        .boxed()
    }

    fn open_local<'a>(&'a self, destination: &'a Domain) -> BoxFuture<'a, Opened> {
        self.0.open_local(destination)
    }
}

async fn add_account(rig: &Rig, name: &str) -> AccountId {
    let add = meta_command::add_account(NewAccount {
        address: address(name),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    });
    rig.store.write(add).await.unwrap().unwrap().id
}

async fn change(rig: &Rig, command: MetaCommand) {
    let reply = rig.store.command(command).await.unwrap();
    assert!(!matches!(reply, MetaReply::Refused(_)), "{reply:?}");
}

impl Site {
    async fn new() -> Site {
        let rig = Rig::new();
        (rig.remotes).set_behaviour("refusing.test", RemoteBehaviour::Refuses);
        change(&rig, MetaCommand::AddDomain(domain("example.test"))).await;
        let (ann, bob) = (add_account(&rig, ANN).await, add_account(&rig, BOB).await);
        Site { rig, ann, bob }
    }

    fn settings(&self) -> QueueRunnerSettings {
        let store = Arc::new(self.rig.store.clone());
        QueueRunnerSettings {
            return_paths: Some(ReturnPaths::new(store.clone(), store)),
            ..settings()
        }
    }

    fn mail(&self, from: &str, to: &[&str]) -> OutgoingMessage {
        let mut mail = self.rig.mail(to);
        mail.envelope.reverse_path = ReversePath::Address(address(from));
        mail
    }

    /// Message that is queued for an account by ID.
    fn mail_by_id(&self, to: &str, account: AccountId) -> OutgoingMessage {
        let mut mail = self.mail(SENDER, &[to]);
        let filing = None;
        mail.jobs[0].recipients[0].target = Some(LocalTarget { account, filing });
        mail
    }

    /// Message that Ann has forwarded.
    fn forward(&self, to: &[&str], has_copy: bool) -> OutgoingMessage {
        let mut mail = self.mail(SENDER, to);
        mail.envelope.origin = QueuedMessageOrigin::Forward;
        mail.envelope.custody.forwarded_by = Some(ForwardOwner {
            account: self.ann,
            sender: mail.envelope.reverse_path.clone(),
            has_copy,
        });
        mail
    }

    async fn enqueue(&self, mail: OutgoingMessage) {
        self.rig.store.enqueue(mail, None, None).await.unwrap();
    }

    async fn enqueue_held(&self, mut mail: OutgoingMessage) {
        mail.jobs[0].due = Some(NewDeliveryJob::ON_HOLD);
        self.enqueue(mail).await;
    }

    async fn release_all(&self) {
        let ids = self.jobs().await.iter().map(|job| job.id).collect();
        let released = self.rig.store.change_jobs(SHARD, ids, DeliveryJobAction::Unhold);
        released.await.unwrap();
    }

    /// Runs the queue until only held jobs are left, and returns those.
    async fn run(&self) -> Vec<DeliveryJobInfo> {
        let store = Arc::new(self.rig.store.clone());
        let local = LocalTransport::new(store.clone(), store.clone());
        let transport = SiteTransport(
            RoutingTransport { local, remote: None },
            ScriptedTransport(Arc::clone(&self.rig.remotes)),
        );
        let transport = Arc::new(transport);
        let _runner = QueueRunner::start(store, transport, StoreClientId(100), self.settings());
        let is_settled = async || {
            let summary = self.rig.summary().await;
            summary.jobs == summary.held
        };
        eventually(TIMEOUT, "only held jobs are left", is_settled).await;
        self.jobs().await
    }

    async fn jobs(&self) -> Vec<DeliveryJobInfo> {
        let listed = self.rig.store.list_jobs(SHARD, None, None, 100).await;
        listed.unwrap().0
    }

    async fn count(&self, account: AccountId, mailbox: &str) -> u64 {
        let store: &dyn Mailstore = &self.rig.store;
        let mailbox = MailboxRef::Name(MailboxName::parse(mailbox).unwrap());
        let status = store.status(account, mailbox).await;
        status.unwrap().unwrap().messages
    }
}

#[track_caller]
fn assert_undeliverable(jobs: &[DeliveryJobInfo], to: &str) {
    let [job] = jobs else {
        panic!("expected one job: {jobs:?}");
    };
    assert_eq!(job.recipients[0].address, address(to));
    let reason = job.hold.as_ref().map(|hold| hold.reason);
    assert_eq!(reason, Some(HoldReason::Undeliverable));
}

#[tokio::test(start_paused = true)]
async fn mail_that_awaits_a_postmaster_stays_here_after_its_domain_is_removed() {
    let (site, to) = (Site::new().await, "postmaster@removed.test");
    let mut mail = site.mail(SENDER, &[to]);
    mail.envelope.reverse_path = ReversePath::Null;
    let vacancy = crate::DeliveryDiagnostic::vacant_postmaster(&address(to));
    mail.jobs[0].recipients[0].last_diagnostic = Some(vacancy.to_string());
    site.enqueue(mail).await;
    assert_undeliverable(&site.run().await, to);
    assert!(site.rig.remotes.delivered().is_empty());
}

#[tokio::test(start_paused = true)]
async fn failed_forward_reaches_its_owner_once_with_a_notice_per_job() {
    for (has_copy, expected) in [(false, 3), (true, 2)] {
        let site = Site::new().await;
        let to = [REFUSING, "other@refusing.test"];
        site.enqueue(site.forward(&to, has_copy)).await;
        assert_eq!(site.run().await, []);
        assert_eq!(site.count(site.ann, "INBOX").await, expected);
        assert!(site.rig.remotes.delivered().is_empty(), "no bounce");
    }
}

#[tokio::test(start_paused = true)]
async fn forward_returns_once_despite_a_rename_between_its_failures() {
    let site = Site::new().await;
    site.enqueue(site.forward(&[REFUSING], false)).await;
    assert_eq!(site.run().await, []);
    let (from, to) = (address(ANN), address("anna@example.test"));
    change(&site.rig, MetaCommand::RenameAccount { from, to }).await;
    site.enqueue(site.forward(&["other@refusing.test"], false)).await;
    assert_eq!(site.run().await, []);
    assert_eq!(site.count(site.ann, "INBOX").await, 3, "one copy and two notices");
}

#[tokio::test(start_paused = true)]
async fn failed_bounce_to_an_alias_with_remote_members_holds_the_original() {
    let (site, alias) = (Site::new().await, "info@example.test");
    let targets = vec![address("member@refusing.test"), address("member@one.test")];
    change(&site.rig, MetaCommand::AddAlias { address: address(alias), targets }).await;
    (site.rig.remotes).set_behaviour("one.test", RemoteBehaviour::Refuses);
    site.enqueue(site.mail(alias, &[REFUSING])).await;
    assert_undeliverable(&site.run().await, REFUSING);
    (site.rig.remotes).set_behaviour("one.test", RemoteBehaviour::Accepts);
    site.release_all().await;
    site.run().await;
    assert_eq!(site.rig.remotes.delivered(), ["member@one.test"]);
}

#[tokio::test(start_paused = true)]
async fn expired_forward_reaches_its_owner() {
    let site = Site::new().await;
    (site.rig.remotes).set_behaviour("slow.test", RemoteBehaviour::Defers);
    let mut mail = site.forward(&["a@slow.test"], false);
    mail.envelope.expires = Timestamp(0);
    site.enqueue(mail).await;
    assert_eq!(site.run().await, []);
    assert_eq!(site.count(site.ann, "INBOX").await, 2);
}

#[tokio::test(start_paused = true)]
async fn forward_of_a_removed_owner_bounces_straight_to_the_original_sender() {
    let site = Site::new().await;
    let store = Arc::new(site.rig.store.clone());
    let srs = SrsRewriter::new(store.clone(), store);
    let mut mail = site.forward(&[REFUSING], false);
    let local = domain("example.test");
    let rewritten = srs.rewrite(&mail.envelope.reverse_path, &local, Timestamp::now());
    mail.envelope.reverse_path = rewritten.await.unwrap();
    site.enqueue(mail).await;
    change(&site.rig, MetaCommand::RemoveAccount(address(ANN))).await;
    assert_eq!(site.run().await, []);
    assert_eq!(site.rig.remotes.delivered(), [SENDER]);
}

#[tokio::test(start_paused = true)]
async fn forward_that_outlives_its_srs_address_bounces_to_the_original_sender() {
    let site = Site::new().await;
    let store = Arc::new(site.rig.store.clone());
    let srs = SrsRewriter::new(store.clone(), store);
    let mut mail = site.mail(SENDER, &[REFUSING]);
    let month_ago = Timestamp::from_secs(Timestamp::now().as_secs() - 30 * 86_400);
    let local = domain("example.test");
    let rewritten = srs.rewrite(&mail.envelope.reverse_path, &local, month_ago);
    mail.envelope.reverse_path = rewritten.await.unwrap();
    mail.envelope.received = month_ago;
    site.enqueue(mail).await;
    assert_eq!(site.run().await, []);
    assert_eq!(site.rig.remotes.delivered(), [SENDER]);
}

#[tokio::test(start_paused = true)]
async fn mail_from_an_untrusted_sender_is_held_and_gets_one_attempt_per_release() {
    let site = Site::new().await;
    let mut mail = site.mail(SENDER, &[REFUSING]);
    mail.envelope.custody.sender_trust = SenderTrust::Unverified;
    site.enqueue(mail).await;
    assert_undeliverable(&site.run().await, REFUSING);
    site.release_all().await;
    assert_undeliverable(&site.run().await, REFUSING);
    assert!(site.rig.remotes.delivered().is_empty(), "no backscatter");
    (site.rig.remotes).set_behaviour("refusing.test", RemoteBehaviour::Accepts);
    site.release_all().await;
    assert_eq!(site.run().await, []);
    assert_eq!(site.rig.remotes.delivered(), [REFUSING]);
}

#[tokio::test(start_paused = true)]
async fn released_mail_and_bounces_follow_a_renamed_account() {
    let site = Site::new().await;
    site.enqueue_held(site.mail_by_id(ANN, site.ann)).await;
    let mut sent = site.mail(ANN, &[REFUSING]);
    sent.envelope.custody.sender_account = Some(site.ann);
    site.enqueue_held(sent).await;
    let (from, to) = (address(ANN), address("anna@example.test"));
    change(&site.rig, MetaCommand::RenameAccount { from, to }).await;
    let successor = add_account(&site.rig, ANN).await;
    site.release_all().await;
    assert_eq!(site.run().await, []);
    assert_eq!(site.count(site.ann, "INBOX").await, 2);
    assert_eq!(site.count(successor, "INBOX").await, 0);
}

#[tokio::test(start_paused = true)]
async fn released_mail_stays_local_after_its_domain_is_renamed() {
    let site = Site::new().await;
    site.enqueue_held(site.mail_by_id(ANN, site.ann)).await;
    let (from, to) = (domain("example.test"), domain("new.test"));
    change(&site.rig, MetaCommand::RenameDomain { from, to }).await;
    change(&site.rig, MetaCommand::RemoveDomain(domain("example.test"))).await;
    site.release_all().await;
    assert_eq!(site.run().await, []);
    assert_eq!(site.count(site.ann, "INBOX").await, 1);
    assert!(site.rig.remotes.delivered().is_empty());
}

#[tokio::test(start_paused = true)]
async fn mail_for_a_removed_account_never_reaches_its_successor() {
    let site = Site::new().await;
    site.enqueue(site.mail_by_id(ANN, site.ann)).await;
    let mut from_nobody = site.mail_by_id(ANN, site.ann);
    from_nobody.envelope.reverse_path = ReversePath::Null;
    site.enqueue(from_nobody).await;
    change(&site.rig, MetaCommand::RemoveAccount(address(ANN))).await;
    let successor = add_account(&site.rig, ANN).await;
    assert_undeliverable(&site.run().await, ANN);
    assert_eq!(site.rig.remotes.delivered(), [SENDER]);
    assert_eq!(site.count(successor, "INBOX").await, 0);
}

#[tokio::test(start_paused = true)]
async fn mail_for_a_removed_account_reaches_its_latest_restore() {
    let site = Site::new().await;
    let mut latest = site.ann;
    for _ in 0..3 {
        site.enqueue(site.mail_by_id(ANN, latest)).await;
        change(&site.rig, MetaCommand::RemoveAccount(address(ANN))).await;
        latest = add_account(&site.rig, ANN).await;
        let linked = restored_accounts::link(&site.rig.store, site.ann, latest);
        linked.await.unwrap();
    }
    assert_eq!(site.run().await, []);
    assert_eq!(site.count(latest, "INBOX").await, 3);
}

#[tokio::test(start_paused = true)]
async fn shared_filing_needs_the_mailbox_and_the_right_to_insert() {
    for (mailbox, rights, of_bob, of_ann) in [
        ("Junk", Rights::INSERT, 1, 0),
        ("Junk", Rights::READ, 0, 2),
        ("Missing", Rights::INSERT, 0, 2),
    ] {
        let site = Site::new().await;
        let store: &dyn Mailstore = &site.rig.store;
        let share = AccountOperation::SetAcl {
            mailbox: MailboxRef::Name(MailboxName::parse("Junk").unwrap()),
            grantee: AclGrantee::Account(site.ann),
            update: RightsUpdate::Replace,
            rights: Rights::LOOKUP | rights,
        };
        let mut sequence = store.open_operation_sequence().await.unwrap();
        let shared = store.execute_operation(&mut sequence, site.bob, share);
        shared.await.unwrap().unwrap();
        let mut mail = site.forward(&[BOB], false);
        mail.jobs[0].recipients[0].target = Some(LocalTarget {
            account: site.bob,
            filing: Some(DirectFiling {
                mailbox: Some(MailboxName::parse(mailbox).unwrap()),
                ..DirectFiling::default()
            }),
        });
        site.enqueue(mail).await;
        assert_eq!(site.run().await, []);
        assert_eq!(site.count(site.bob, "Junk").await, of_bob, "{mailbox}");
        assert_eq!(site.count(site.bob, "INBOX").await, 0, "{mailbox}");
        assert_eq!(site.count(site.ann, "INBOX").await, of_ann, "{mailbox}");
    }
}

#[tokio::test(start_paused = true)]
async fn bouncing_by_hand_returns_forwards_and_causes_no_backscatter() {
    let site = Site::new().await;
    site.enqueue(site.forward(&["a@one.test"], false)).await;
    let mut forged = site.mail(SENDER, &["b@one.test"]);
    forged.envelope.custody.sender_trust = SenderTrust::Unauthenticated;
    site.enqueue(forged).await;
    let ids: Vec<_> = site.jobs().await.iter().map(|job| job.id).collect();
    let queue: Arc<dyn MailQueue> = Arc::new(site.rig.store.clone());
    let generator = site.settings().dsn_generator();
    let result = give_up_jobs(&queue, &generator, SHARD, &ids).await.unwrap();
    assert_eq!((result.removed, result.reported), (2, 1));
    assert_eq!(site.run().await, []);
    assert_eq!(site.count(site.ann, "INBOX").await, 2);
    assert!(site.rig.remotes.delivered().is_empty());
}
