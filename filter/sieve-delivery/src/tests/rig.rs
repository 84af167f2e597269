//! Cluster with the accounts `a` and `b`, and front ends that deliver to them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use mailrook_sieve_store::{ScriptRef, SieveConfig, SieveStore};
use mailrook_store_api::{
    AccountDirectory, DeliveryRequest, MailQueue, MailboxRecipient, Mailstore, PreparedMessage,
    StoreError, StoreFuture, TransmissionBegin,
    meta::{MetaCommand, NewAccount},
    shard::{
        Custody, DeduplicationKey, DeliveryAckConfirmation, DeliveryOutcome, Forwarding,
        MailboxRef, MessageProvenance, QueuedEnvelope, QueuedRecipient,
    },
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{
    AccountId, Address, Domain, Flags, MailboxName, ReversePath, ShardId, Timestamp, Uid, UidSet,
};

use crate::{
    DeliveryOutcomes, ForwardedFields, IncomingMail, IncomingRecipient, Outbound, RemoteRedirect,
    SieveDelivery, SieveDependencies,
};

pub(super) const A: &str = "a@example.test";
pub(super) const B: &str = "b@example.test";
pub(super) const SENDER: &str = "s@remote.test";

const REQUIRE: &str = r#"require ["fileinto", "mailbox", "copy", "vacation", "enotify", "reject",
    "duplicate", "editheader", "imap4flags", "body", "include", "envelope", "special-use"];"#;

pub(super) struct Rig {
    pub(super) cluster: MemoryCluster,
    pub(super) store: SieveStore,
}

/// One transmission.
#[derive(Clone)]
pub(super) struct Mail {
    pub(super) to: Vec<&'static str>,
    pub(super) sender: ReversePath,
    pub(super) text: String,
    /// Mailbox without scripts.
    pub(super) mailbox: Option<&'static str>,
    pub(super) provenance: MessageProvenance,
    pub(super) may_reject: bool,
    pub(super) other_envelope_to: Vec<Address>,
    pub(super) is_local_redirect: bool,
    pub(super) custody: Custody,
}

/// Forwards everything, marks the mail that would be signed, and counts the recipients of all accounts together.
#[derive(Default)]
struct TestOutbound {
    recipients: AtomicU64,
}

impl Outbound for TestOutbound {
    fn forward<'a>(
        &'a self,
        redirect: RemoteRedirect<'a>,
    ) -> StoreFuture<'a, Result<ForwardedFields, String>> {
        Box::pin(async move {
            Ok(Ok(ForwardedFields {
                reverse_path: redirect.sender.clone(),
                signatures: match redirect.is_submitted {
                    true => b"DKIM-Signature: test\r\n".to_vec(),
                    false => Vec::new(),
                },
            }))
        })
    }

    fn sign<'a>(&'a self, _: &'a Domain, message: Bytes) -> StoreFuture<'a, Vec<u8>> {
        Box::pin(async move {
            match message.ends_with(b"unsignable\r\n") {
                true => Err(StoreError::Internal("invalid key".to_owned())),
                false => Ok(Vec::new()),
            }
        })
    }

    fn recipients_this_hour(&self, _: AccountId) -> u64 {
        self.recipients.load(Relaxed)
    }

    fn count_recipients(&self, _: AccountId, recipients: u64) {
        self.recipients.fetch_add(recipients, Relaxed);
    }
}

pub(super) fn address(text: &str) -> Address {
    Address::parse(text).unwrap()
}

/// Message to `A`; each number is another message.
pub(super) fn mail(number: u32) -> Mail {
    Mail {
        to: vec![A],
        sender: ReversePath::Address(address(SENDER)),
        text: format!(
            "From: {SENDER}\r\nTo: {A}, {B}\r\nMessage-ID: <{number}@remote.test>\r\n\
             Subject: hello\r\n\r\ntext\r\n"
        ),
        mailbox: None,
        provenance: MessageProvenance::default(),
        may_reject: false,
        other_envelope_to: Vec::new(),
        is_local_redirect: false,
        custody: Custody::default(),
    }
}

impl Mail {
    fn key(&self) -> DeduplicationKey {
        DeduplicationKey(*blake3::hash(self.text.as_bytes()).as_bytes())
    }
}

impl Rig {
    pub(super) async fn new() -> Rig {
        let cluster = MemoryCluster::new();
        let domain = MetaCommand::AddDomain(address(A).domain);
        cluster.command(domain).await.unwrap();
        let shared = Arc::new(cluster.clone());
        let store = SieveStore::new(shared.clone(), shared, SieveConfig::default());
        let rig = Rig { cluster, store };
        rig.add_account(A).await;
        rig.add_account(B).await;
        rig
    }

    pub(super) async fn add_account(&self, user: &str) {
        let add = MetaCommand::AddAccount(NewAccount {
            address: address(user),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        });
        self.cluster.command(add).await.unwrap();
    }

    /// Starts a front end with empty caches.
    pub(super) fn node(&self) -> SieveDelivery {
        self.node_with(SieveConfig::default())
    }

    pub(super) fn node_with(&self, config: SieveConfig) -> SieveDelivery {
        let shared = Arc::new(self.cluster.clone());
        SieveDelivery::new(SieveDependencies {
            store: SieveStore::new(shared.clone(), shared.clone(), config),
            mailstore: shared.clone(),
            directory: shared,
            outbound: Arc::new(TestOutbound::default()),
            hostname: Domain::parse("mx.example.test").unwrap(),
            lifetime: Duration::from_secs(86_400),
        })
    }

    pub(super) async fn id(&self, user: &str) -> AccountId {
        let record = self.cluster.account_by_address(&address(user)).await;
        record.unwrap().unwrap().id
    }

    /// Stores and activates a script.
    pub(super) async fn script(&self, user: &str, text: &str) {
        let (account, text) = (self.id(user).await, format!("{REQUIRE}\n{text}"));
        let saved = self.store.put(account, "rules", text.as_bytes(), None);
        let script = Some(ScriptRef::Id(saved.await.unwrap().id));
        self.store.activate(account, script, None).await.unwrap();
    }

    /// Sets the forwarding of `A`.
    pub(super) async fn forward(&self, targets: &[&str], keep_copy: bool) {
        let targets = targets.iter().map(|to| address(to)).collect();
        let (account, forwarding) =
            (self.id(A).await, Forwarding { targets, keep_copy, ..Forwarding::default() });
        let saved = self.store.set_forwarding(account, forwarding, None);
        saved.await.unwrap();
    }

    pub(super) async fn site_script(&self, name: &str, text: &str) {
        let text = format!("{REQUIRE}\n{text}");
        let saved = self.store.put_shared(None, name, text.as_bytes());
        saved.await.unwrap();
    }

    pub(super) async fn try_deliver(
        &self,
        node: &SieveDelivery,
        mail: &Mail,
    ) -> Result<DeliveryOutcomes, StoreError> {
        let owners: Vec<Address> = mail.to.iter().map(|to| address(to)).collect();
        let (mut copies, mut recipients) = (Vec::new(), Vec::new());
        let is_junk = mail.provenance.is_junk;
        for (user, owner) in mail.to.iter().zip(&owners) {
            let mailbox = if is_junk { Some("Junk") } else { mail.mailbox };
            copies.push(MailboxRecipient {
                account: self.id(user).await,
                mailbox: mailbox.map(|name| MailboxName::parse(name).unwrap()),
                instead_of: is_junk.then(MailboxName::inbox),
                prefix: format!("Return-Path: {}\r\n", mail.sender).into(),
                flags: Flags::default(),
            });
            recipients.push(IncomingRecipient {
                is_junk,
                may_reject: mail.may_reject,
                other_envelope_to: &mail.other_envelope_to,
                ..IncomingRecipient::new(owner)
            });
        }
        self.mailstore().resolve_subaddresses(&mut copies).await;
        let request = DeliveryRequest {
            message: Arc::new(PreparedMessage::new(mail.text.as_bytes())?),
            received: Timestamp::now(),
            key: Some(mail.key()),
            begun: Some(TransmissionBegin::now()),
            recipients: copies,
            confirmed_acks: Vec::new(),
        };
        let incoming = IncomingMail {
            is_local_redirect: mail.is_local_redirect,
            custody: mail.custody.clone(),
            ..IncomingMail::new("id.1", &mail.sender, mail.provenance)
        };
        let mut sequence = self.cluster.open_operation_sequence().await?;
        let delivering = node.deliver(&mut sequence, request, &incoming, &recipients);
        delivering.await
    }

    /// Delivers, and returns the outcome of the first recipient.
    pub(super) async fn deliver(&self, node: &SieveDelivery, mail: &Mail) -> DeliveryOutcome {
        let mut outcomes = self.try_deliver(node, mail).await.unwrap();
        outcomes.remove(0).unwrap()
    }

    /// Confirms that the sender has seen the acknowledgement for `A`.
    pub(super) async fn confirm(&self, mail: &Mail, outcome: &DeliveryOutcome) {
        let (DeliveryOutcome::Delivered(at) | DeliveryOutcome::Duplicate(at)) = outcome else {
            panic!("not delivered: {outcome:?}");
        };
        let confirmation = DeliveryAckConfirmation {
            account: self.id(A).await,
            mailbox: at.mailbox,
            uid: at.uid,
            key: mail.key(),
        };
        let confirming = self.cluster.confirm_delivery_acks(vec![confirmation]);
        confirming.await.unwrap();
    }

    pub(super) fn mailstore(&self) -> &dyn Mailstore {
        &self.cluster
    }

    pub(super) async fn count(&self, user: &str, mailbox: &str) -> u64 {
        let name = MailboxRef::Name(MailboxName::parse(mailbox).unwrap());
        let status = self.mailstore().status(self.id(user).await, name).await;
        status.unwrap().map_or(0, |status| status.messages)
    }

    /// Messages in the INBOX of `A`, without the trace fields.
    pub(super) async fn inbox(&self) -> Vec<String> {
        let (store, account) = (self.mailstore(), self.id(A).await);
        let inbox = MailboxRef::Name(MailboxName::inbox());
        let status = store.status(account, inbox).await.unwrap().unwrap();
        let all = UidSet::from_range(Uid::MIN..=Uid::MAX);
        let details = store.details(account, status.id, all, 10).await.unwrap();
        let mut texts = Vec::new();
        for detail in details.unwrap() {
            let text = store.read_body(account, detail.hash, 0, detail.body_size);
            texts.push(String::from_utf8(text.await.unwrap().to_vec()).unwrap());
        }
        texts
    }

    /// Copies that are queued for an address, each with its envelope.
    pub(super) async fn queued_for(&self, to: &str) -> Vec<(QueuedEnvelope, QueuedRecipient)> {
        let listing = self.cluster.list_jobs(ShardId(1), None, None, 500);
        let mut copies = Vec::new();
        for job in listing.await.unwrap().0 {
            let message = self.cluster.queued_message(ShardId(1), job.id.message);
            let envelope = message.await.unwrap().unwrap().envelope;
            let recipients = job.recipients.into_iter();
            let recipients = recipients.filter(|queued| queued.address == address(to));
            copies.extend(recipients.map(|queued| (envelope.clone(), queued)));
        }
        copies
    }

    /// Recipients of all queued mail, sorted.
    pub(super) async fn queued(&self) -> Vec<String> {
        let listing = self.cluster.list_jobs(ShardId(1), None, None, 500);
        let (jobs, _) = listing.await.unwrap();
        let recipients = jobs.iter().flat_map(|job| &job.recipients);
        let mut all: Vec<String> = recipients.map(|to| to.address.to_string()).collect();
        all.sort();
        all
    }
}
