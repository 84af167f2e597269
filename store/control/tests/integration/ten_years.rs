//! Ten years of one node on RocksDB: deliveries, deletions, flushes, expiry and certificate renewals. Files and keys must
//! stay bounded, and a node that is added then must get everything.
//!
//! Time passes between restarts, each of which flushes. `MAILROOK_LONG=1` restarts twice a week instead of four times a
//! year, which takes more flushes than a shard may have blob files. The test sets the time of the whole process, so it
//! starts one of its own.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    ops::ControlFlow,
    path::Path,
    process::Command,
    sync::Arc,
    time::{Duration, Instant, UNIX_EPOCH},
};

use bytes::Bytes;
use mailrook_cluster::{CommitPosition, ConsensusGroup, Node, NodeEnvironment, NodeOptions};
use mailrook_control::{
    CertificateRenewer, ControlService, ControlServiceContext, CredentialPresenter, FEATURE_LEVELS,
    MemberList, NodeCredentialFiles, NodeCredentialStore, QuorumRecoveredGroups,
};
use mailrook_kv::{KeySpace, ScanDirection};
use mailrook_mailbox::{
    AccountOperation, DeduplicationKey, DeliveryOutcome, account_keys, check_invariants,
};
use mailrook_meta::{
    CaKeyPair, MetaCommand, MetaReply, NewAccount, NodeDescription, PolicyChange, PolicyKey,
    PolicyKind, PolicySubject, PrivateKeyPem, meta_command,
};
use mailrook_store_api::{
    AccountDirectory, DeliveryRequest, MailboxRecipient, Mailstore, PreparedMessage,
};
use mailrook_store_client::{
    StoreClient, StoreClientDependencies, StoreClientOptions, state_machine_factory,
};
use mailrook_test_network::MemoryNetworkHub;
use mailrook_test_wait::eventually;
use mailrook_transport::{
    ClusterCa, ClusterCertificateError, ClusterNetwork, NodePrivateKey, RequestHandlers,
    TlsCredentials,
};
use mailrook_types::{
    AccountId, Address, Domain, Flags, MailboxId, NodeId, ShardId, Timestamp, UidSet,
};

const DAY: Duration = Duration::from_secs(86_400);
const TIMEOUT: Duration = Duration::from_secs(120);
const SHARD: ShardId = ShardId(1);
const INBOX: MailboxId = MailboxId(1);

/// Messages between two restarts. All but the first are deleted.
const MESSAGES: u32 = 16;

/// Keys of the account for each period: those of the message that stays, and the record of one expunge. A key that any
/// deleted message left behind would exceed it.
const ACCOUNT_KEYS_PER_PERIOD_MAX: usize = 12;

/// Blob files of a small shard: its spare ones, and a few for its size.
const BLOB_FILES_MAX: usize = 300;

/// All other files of the data directory.
const OTHER_FILES_MAX: usize = 100;

/// Environment variable that is set in the test's own process.
const OWN_PROCESS_VARIABLE: &str = "MAILROOK_TEN_YEARS_CHILD";

struct NoNetwork;

impl CredentialPresenter for NoNetwork {
    fn present(&self, _credentials: &TlsCredentials) -> Result<(), ClusterCertificateError> {
        Ok(())
    }
}

/// Running node.
struct Process {
    node: Arc<Node>,
    network: Arc<dyn ClusterNetwork>,
    client: StoreClient,
    service: Arc<ControlService>,
}

impl Process {
    async fn start(hub: &MemoryNetworkHub, dir: &Path, id: NodeId) -> Process {
        let network: Arc<dyn ClusterNetwork> = Arc::new(hub.network_of(id));
        let options = NodeOptions {
            disk_reserve_bytes: 0,
            network: Some(Arc::clone(&network)),
            ..NodeOptions::new(dir)
        };
        let begun = Instant::now();
        let node = loop {
            let environment = NodeEnvironment::default().with_wall_clock(|| Timestamp::now().0);
            match Node::open_with_environment(options.clone(), state_machine_factory(), environment)
                .await
            {
                Ok(node) => break Arc::new(node),
                // The last process closes its files a little later.
                Err(error) => assert!(begun.elapsed() < TIMEOUT, "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        };
        let dependencies = StoreClientDependencies {
            replicas: Arc::clone(&node) as _,
            network: Arc::clone(&network),
            peers: Arc::new(Vec::new()),
        };
        let nonce = i128::from(Timestamp::now().0).to_le_bytes();
        let client = StoreClient::new(dependencies, nonce, StoreClientOptions::default());
        let service = Arc::new(ControlService::default());
        let handlers = RequestHandlers {
            consensus: node.consensus_handler(),
            bulk: node.bulk_handler(),
            store: client.handler(),
            control: service.handler(),
        };
        hub.start_node(id, handlers);
        Process { node, network, client, service }
    }

    async fn stop(self, hub: &MemoryNetworkHub) {
        hub.stop_node(self.node.node_id());
        self.node.shutdown().await;
    }

    /// Fills the directory of a new cluster, and returns its only account.
    async fn set_up(&self, credentials: &Path) -> AccountId {
        let pem = fs::read_to_string(credentials.join("ca.pem")).unwrap();
        let certificate = ClusterCa::from_pem(&pem).unwrap().certificate().pem();
        let key = NodePrivateKey::from_pem(&pem).unwrap().pem();
        self.client.register_shards(vec![SHARD]).await.unwrap();
        let commands = [
            MetaCommand::AnnounceNode(NodeDescription {
                id: self.node.node_id(),
                name: "mail1".to_owned(),
                address: "mail1.example.test:7424".to_owned(),
                zone: String::new(),
                levels: FEATURE_LEVELS,
            }),
            MetaCommand::RaiseFeatureLevel { to: FEATURE_LEVELS.highest },
            MetaCommand::PutClusterCa {
                epoch_before: 0,
                trusted: vec![certificate.clone()],
                signer: CaKeyPair { certificate, key: PrivateKeyPem::new(key.as_str()) },
            },
            // No sweep runs here that would end kept mail.
            meta_command::change_policies(vec![PolicyChange {
                key: PolicyKey::of(PolicyKind::AUTOEXPUNGE, PolicySubject::Site),
                version_before: None,
                value: Some(br#"{"keep_deleted_days":0}"#.to_vec()),
            }])
            .request,
            MetaCommand::AddDomain(Domain::parse("example.test").unwrap()),
            MetaCommand::AddAccount(NewAccount {
                address: Address::parse("a@example.test").unwrap(),
                credential: None,
                quota_storage_bytes: None,
                quota_messages: None,
            }),
        ];
        for command in commands {
            match self.client.command(command).await.unwrap() {
                MetaReply::Refused(refusal) => panic!("{refusal}"),
                MetaReply::Account(record) => return record.id,
                _ => {}
            }
        }
        panic!("no account was added");
    }

    /// Runs the renewal task until the certificate is good for months, and returns its expiry.
    async fn renew_certificate(&self, folder: &Path) -> u64 {
        let files = NodeCredentialFiles::in_folder(folder);
        let credentials = Arc::new(NodeCredentialStore::new(files, Arc::new(NoNetwork)).unwrap());
        let member_list =
            Arc::new(MemberList::open(folder.join("nodes"), self.node.node_id()).unwrap());
        self.service.start(ControlServiceContext {
            node: Arc::downgrade(&self.node),
            directory: Arc::new(self.client.clone()),
            credentials: Arc::clone(&credentials),
            member_list: Arc::clone(&member_list),
            recovered_groups: Arc::new(QuorumRecoveredGroups::open(folder).unwrap()),
            has_store: true,
        });
        let renewer = CertificateRenewer {
            node: Arc::downgrade(&self.node),
            directory: Arc::new(self.client.clone()),
            network: Arc::clone(&self.network),
            member_list,
            control_service: Arc::clone(&self.service),
            credentials: Arc::clone(&credentials),
        };
        let (task, signer) = (renewer.start(), credentials.status().trusted[0]);
        let now = UNIX_EPOCH + Timestamp::now().since_epoch();
        eventually(TIMEOUT, "a certificate", async || {
            !credentials.status().needs_renewal(signer, now)
        })
        .await;
        task.abort();
        let _ = task.await;
        credentials.status().expires_s
    }

    /// Delivers the messages of a period, and deletes all but the first.
    async fn receive_mail(&self, account: AccountId, period: u32) {
        let mut sequence = self.client.open_operation_sequence().await.unwrap();
        let first = period * MESSAGES + 1;
        for number in first..first + MESSAGES {
            let delivery = DeliveryRequest {
                message: Arc::new(PreparedMessage::new(message(number).as_bytes()).unwrap()),
                received: Timestamp::now(),
                key: Some(DeduplicationKey(*blake3::hash(&number.to_le_bytes()).as_bytes())),
                begun: None,
                recipients: vec![MailboxRecipient {
                    account,
                    mailbox: None,
                    instead_of: None,
                    prefix: Bytes::new(),
                    flags: Flags::default(),
                }],
                confirmed_acks: Vec::new(),
            };
            let outcomes = self.client.deliver(&mut sequence, delivery).await.unwrap();
            assert!(matches!(outcomes[..], [Ok(DeliveryOutcome::Delivered(_))]), "{outcomes:?}");
        }
        let mut uids = UidSet::default();
        for uid in first + 1..first + MESSAGES {
            uids.insert(mailrook_types::Uid::new(uid).unwrap());
        }
        let remove = AccountOperation::Remove { mailbox: INBOX, uids };
        let removed = self.client.execute_operation(&mut sequence, account, remove);
        removed.await.unwrap().unwrap();
    }

    fn group(&self, shard: ShardId) -> Arc<dyn ConsensusGroup> {
        self.node.group(shard).unwrap()
    }

    /// All keys and values of a group.
    fn contents(&self, shard: ShardId) -> BTreeMap<(usize, Vec<u8>), Vec<u8>> {
        let mut all = BTreeMap::new();
        let read = self.group(shard).read(|view| {
            for (number, space) in KeySpace::ALL.into_iter().enumerate() {
                let scanned = view.scan(
                    space,
                    &[],
                    &[0xff; 64],
                    ScanDirection::Forward,
                    &mut |key, value| {
                        all.insert((number, key.to_vec()), value.to_vec());
                        ControlFlow::Continue(())
                    },
                );
                scanned.unwrap();
            }
        });
        read.unwrap();
        all
    }
}

/// Message of its own thread, with a body that is too large after compression to be stored with its key.
fn message(number: u32) -> String {
    let line = |at: u32| format!("{}\r\n", blake3::hash(format!("{number} {at}").as_bytes()));
    let body: String = (0..32).map(line).collect();
    format!("Message-ID: <{number}@example.test>\r\nSubject: {number}\r\n\r\n{body}")
}

/// Numbers of blob files and of other files below a folder.
fn count_files(folder: &Path) -> (usize, usize) {
    let mut counts = (0, 0);
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let (blobs, others) = match entry.path() {
            path if path.is_dir() => count_files(&path),
            path if path.extension().is_some_and(|extension| extension == "blob") => (1, 0),
            _ => (0, 1),
        };
        counts = (counts.0 + blobs, counts.1 + others);
    }
    counts
}

fn let_pass(time: Duration) {
    Timestamp::set_cluster_time(Some(Timestamp::now().saturating_add(time)));
}

/// Runs the test in a child process, so that no other test sees its clock.
fn run_in_own_process() {
    const TEST: &str =
        "ten_years::ten_years_leave_bounded_files_and_keys_and_a_new_node_gets_everything";
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "--include-ignored", TEST])
        .env(OWN_PROCESS_VARIABLE, "1")
        .output()
        .unwrap();
    let [stdout, stderr] =
        [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success() && stdout.contains(" 1 passed;"), "{stdout}{stderr}");
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_years_leave_bounded_files_and_keys_and_a_new_node_gets_everything() {
    if std::env::var_os(OWN_PROCESS_VARIABLE).is_none() {
        return run_in_own_process();
    }
    let periods: u32 = match std::env::var_os("MAILROOK_LONG") {
        Some(_) => 1_040,
        None => 40,
    };
    let root = tempfile::tempdir().unwrap();
    let [store, credentials, new_store] =
        ["store", "cluster", "new"].map(|name| root.path().join(name));
    let hub = MemoryNetworkHub::default();
    let (cluster, id) = Node::create_first_node(&store, 1).unwrap();
    NodeCredentialFiles::in_folder(&credentials).create_with_new_ca(cluster, id).unwrap();
    let mut old = Process::start(&hub, &store, id).await;
    let account = old.set_up(&credentials).await;
    let directory_keys = old.contents(ShardId::META).len();

    // The last periods have no mail, so that everything expires, and lie beyond the validity of the CA.
    let mut expiries = BTreeSet::new();
    for period in 0..periods + 2 {
        if period < periods {
            old.receive_mail(account, period).await;
        }
        old.stop(&hub).await;
        let_pass(if period < periods { DAY * 3_650 / periods } else { DAY * 130 });
        old = Process::start(&hub, &store, id).await;
        expiries.insert(old.renew_certificate(&credentials).await);
        old.client.remove_expired().await.unwrap();
    }
    assert!((13..=17).contains(&expiries.len()), "{expiries:?}");

    let kept = periods as usize;
    let violations = old.group(SHARD).read(check_invariants).unwrap().unwrap();
    assert_eq!(violations, Vec::<String>::new());
    let (shard, prefix) = (old.contents(SHARD), account_keys(account));
    let of_account = shard.keys().filter(|(_, key)| key.starts_with(&prefix)).count();
    assert!(of_account <= ACCOUNT_KEYS_PER_PERIOD_MAX * kept, "{of_account} keys");
    // A record and a chunk for each body, and the record of the shard.
    assert_eq!(shard.len() - of_account, 2 * kept + 1);
    // Each start is granted a client id, of which the directory keeps the last 4,096.
    let grown = old.contents(ShardId::META).len() - directory_keys;
    assert!(grown <= 2 * kept + 8, "{grown} more keys in the directory");
    eventually(TIMEOUT, "blob files to be merged", async || {
        count_files(&store).0 <= BLOB_FILES_MAX
    })
    .await;
    let (blobs, others) = count_files(&store);
    assert!(blobs > 0 && others <= OTHER_FILES_MAX, "{blobs} blob files, {others} others");

    Node::create_joining_node(&new_store, cluster, NodeId(2)).unwrap();
    let new = Process::start(&hub, &new_store, NodeId(2)).await;
    for shard in [ShardId::META, SHARD] {
        new.node.add_replica(shard, CommitPosition::default()).await.unwrap();
        old.node.add_learner(shard, NodeId(2)).await.unwrap();
        let applied = |process: &Process| process.group(shard).status().applied_index;
        eventually(TIMEOUT, "the new replica", async || applied(&new) == applied(&old)).await;
        assert!(new.contents(shard) == old.contents(shard), "group {shard} differs");
    }
    let mailstore: &dyn Mailstore = &old.client;
    let uids = mailstore.uids(account, INBOX).await.unwrap().unwrap();
    assert_eq!(uids.iter().count(), kept);
    new.stop(&hub).await;
    old.stop(&hub).await;
}
