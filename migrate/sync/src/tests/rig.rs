//! An account on both sides, its user, and snapshots of what that user sees.

use std::{collections::BTreeMap, sync::Arc};

use mailrook_imap_client::{
    Endpoint, FetchItems, ImapClient, InternalDate, Login, NewMessage, Security, all_uids,
};
use mailrook_migrate_mailbox::{AccountMail, Folder};
use mailrook_sieve_store::{SieveConfig, SieveStore};
use mailrook_store_api::{
    AppendRequest, DirectoryCalls, Mailstore, PreparedMessage,
    meta::{NewAccount, meta_command},
    shard::{AccountOperation, CommandRefusal, MailboxRef},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_tests::old_server;
use mailrook_types::{AccountId, Address, Domain, Flags, MailboxName, Timestamp, Uid, UidSet};
use tokio::task::JoinSet;

use super::relay::{self, Control, SteppedTables};
use crate::{
    AccountSync, OldServer, OldServerEndpoints, SyncError, SyncOptions, SyncReport, SyncStores,
    plan::readable, retention::is_retained,
};

pub const USER: &str = "user1@example.test";
pub const COLLEAGUE: &str = "user2@example.test";

/// Folders by their name here.
pub type Snapshot = BTreeMap<String, FolderState>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FolderState {
    pub validity: u32,
    pub uid_next: u32,
    pub messages: BTreeMap<u32, Message>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Message {
    pub body: String,
    pub flags: Vec<String>,
    pub date: i64,
}

pub struct Rig {
    pub cluster: MemoryCluster,
    pub stores: SyncStores,
    pub account: AccountId,
    /// The account of `user2`.
    pub colleague: AccountId,
    pub options: SyncOptions,
    pub control: Arc<Control>,
    /// The old server as its user reaches it.
    pub direct: OldServerEndpoints,
    pub relayed: Arc<OldServerEndpoints>,
    _tasks: JoinSet<()>,
}

impl Rig {
    /// Creates a rig for the server's account with this index.
    pub async fn new(server: &old_server::OldServer, index: usize) -> Rig {
        let (ports, account) = (server.ports(), &server.accounts()[index]);
        let endpoint =
            |port: u16| (port != 0).then(|| Endpoint::new("127.0.0.1", port, Security::Plaintext));
        Rig::with(OldServerEndpoints {
            imap: endpoint(ports.imap).unwrap(),
            pop3: endpoint(ports.pop3),
            managesieve: endpoint(ports.managesieve),
            login: Login::password(&account.user, account.password.as_str()),
        })
        .await
    }

    /// Creates a rig that only uses IMAP.
    pub async fn imap_only(server: &old_server::OldServer, index: usize) -> Rig {
        let direct = Rig::new(server, index).await.direct;
        Rig::with(OldServerEndpoints { pop3: None, managesieve: None, ..direct }).await
    }

    pub async fn with(direct: OldServerEndpoints) -> Rig {
        let (cluster, control) = (MemoryCluster::new(), Arc::<Control>::default());
        let domain = Domain::parse("example.test").unwrap();
        let added = cluster.write(meta_command::add_domain(domain)).await;
        added.unwrap().unwrap();
        let mut accounts = Vec::new();
        for user in [USER, COLLEAGUE] {
            let account = NewAccount {
                address: Address::parse(user).unwrap(),
                credential: None,
                quota_storage_bytes: None,
                quota_messages: None,
            };
            let record = cluster.write(meta_command::add_account(account)).await;
            accounts.push(record.unwrap().unwrap().id);
        }
        let (mut tasks, mut relayed) = (JoinSet::new(), direct.clone());
        relayed.imap.port = relay::start(direct.imap.port, Arc::clone(&control), &mut tasks).await;
        let store = Arc::new(cluster.clone());
        Rig {
            stores: SyncStores {
                mailstore: store.clone(),
                directory: store.clone(),
                tables: Arc::new(SteppedTables(cluster.clone(), Arc::clone(&control))),
                sieve: SieveStore::new(store.clone(), store, SieveConfig::default()),
            },
            cluster,
            account: accounts[0],
            colleague: accounts[1],
            options: SyncOptions {
                login: direct.login.user().to_owned(),
                ..SyncOptions::default()
            },
            control,
            direct,
            relayed: Arc::new(relayed),
            _tasks: tasks,
        }
    }

    /// Creates a worker that deposes the earlier ones.
    pub fn worker(&mut self) -> AccountSync {
        self.options.fencing_token += 1;
        AccountSync::new(
            self.stores.clone(),
            self.account,
            self.relayed.clone(),
            self.options.clone(),
        )
    }

    pub async fn old_client(&self) -> ImapClient {
        self.direct.imap().await.unwrap()
    }

    pub fn mail(&self) -> AccountMail {
        AccountMail::open(self.stores.for_mail(), self.account)
    }

    pub async fn folder(&self, name: &str) -> Folder {
        let folders = self.mail().folders().await.unwrap().folders;
        folders.into_iter().find(|folder| folder.name.as_str() == name).unwrap()
    }

    /// Changes the account here, as a session does.
    pub async fn execute(&self, operation: AccountOperation) -> Result<(), CommandRefusal> {
        let mut sequence = self.cluster.open_operation_sequence().await.unwrap();
        let reply = self.cluster.execute_operation(&mut sequence, self.account, operation);
        reply.await.unwrap().map(drop)
    }

    pub async fn append_here(&self, folder: &str, n: u32) -> Result<(), CommandRefusal> {
        self.append_raw_here(folder, body(n).as_bytes(), date(n)).await
    }

    pub async fn append_raw_here(
        &self,
        folder: &str,
        raw: &[u8],
        date: Timestamp,
    ) -> Result<(), CommandRefusal> {
        let message = Arc::new(PreparedMessage::new(raw).unwrap());
        let append = AppendRequest {
            mailbox: MailboxRef::Name(name(folder)),
            messages: vec![(message, Flags::default(), date)],
        };
        let mut sequence = self.cluster.open_operation_sequence().await.unwrap();
        self.cluster.append(&mut sequence, self.account, append).await.unwrap().map(drop)
    }

    /// Returns the local folders, without those of the retained mail.
    pub async fn here(&self) -> Snapshot {
        self.snapshot(false).await
    }

    pub async fn retained(&self) -> Snapshot {
        self.snapshot(true).await
    }

    async fn snapshot(&self, of_retained: bool) -> Snapshot {
        let (mail, mut snapshot) = (self.mail(), Snapshot::new());
        for folder in mail.folders().await.unwrap().folders {
            if is_retained(&folder.name) != of_retained {
                continue;
            }
            let (mut messages, mut uids) = (BTreeMap::new(), mail.uids(&folder).await.unwrap());
            while !uids.is_empty() {
                for stored in mail.read_messages(&folder, uids.clone()).await.unwrap() {
                    let entry = stored.entry;
                    let keywords = entry.flags.keywords.iter().map(ToString::to_string);
                    let flags = entry.flags.system.names().map(str::to_owned).chain(keywords);
                    messages.insert(
                        entry.uid.get(),
                        message(&stored.content, flags.collect(), entry.internal_date),
                    );
                    uids.remove(entry.uid);
                }
            }
            let (validity, uid_next) = (folder.uid_validity.get(), folder.uid_next.get());
            snapshot.insert(folder.name.to_string(), FolderState { validity, uid_next, messages });
        }
        snapshot
    }

    pub async fn there(&self) -> Snapshot {
        let (mut client, mut snapshot) = (self.old_client().await, Snapshot::new());
        for entry in client.list().await.unwrap() {
            if !entry.is_selectable() {
                continue;
            }
            let selected = match client.examine(&entry.name).await {
                // Dovecot may list a deleted parent as selectable.
                Err(error)
                    if entry.has_attribute("\\HasChildren")
                        && error.to_string().contains("doesn't exist") =>
                {
                    continue;
                }
                selected => selected.unwrap(),
            };
            let mut messages = BTreeMap::new();
            if selected.messages > 0 {
                for fetched in client.fetch_all(&all_uids(), FetchItems::MESSAGE).await.unwrap() {
                    let (body, flags) = (fetched.body.unwrap(), fetched.flags.unwrap());
                    messages.insert(
                        fetched.uid.get(),
                        message(&body, flags, fetched.date.unwrap().time),
                    );
                }
            }
            let name = readable(&entry.name);
            let name = name.strip_prefix("INBOX.").unwrap_or(&name).replace('.', "/");
            let (validity, uid_next) =
                (selected.uid_validity.get(), selected.uid_next.unwrap().get());
            snapshot.insert(name, FolderState { validity, uid_next, messages });
        }
        client.logout().await;
        snapshot
    }

    /// Asserts that every folder of the old server is here with the same numbers, and no other mail.
    pub async fn assert_mirrored(&self) {
        let (mut here, there) = (self.here().await, self.there().await);
        here.retain(|name, folder| there.contains_key(name) || !folder.messages.is_empty());
        assert_eq!(here, there);
    }
}

fn message(body: &[u8], mut flags: Vec<String>, date: Timestamp) -> Message {
    flags.sort();
    let body = String::from_utf8_lossy(body).into_owned();
    Message { body, flags, date: date.as_secs() }
}

pub fn body(n: u32) -> String {
    format!("Subject: {n}\r\n\r\nmessage {n}\r\n")
}

pub fn date(n: u32) -> Timestamp {
    Timestamp::from_secs(1_000_000_000 + i64::from(n))
}

pub fn name(text: &str) -> MailboxName {
    MailboxName::parse(text).unwrap()
}

pub fn uids(numbers: &[u32]) -> UidSet {
    numbers.iter().map(|number| Uid::new(*number).unwrap()).collect()
}

pub fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

/// Appends the messages with these numbers on the old server.
pub async fn append(client: &mut ImapClient, folder: &str, numbers: impl IntoIterator<Item = u32>) {
    for n in numbers {
        let (body, date) = (body(n), Some(InternalDate { time: date(n), zone_minutes: 60 }));
        let message = NewMessage { body: body.as_bytes(), flags: &[], date };
        client.append(folder.as_bytes(), message).await.unwrap();
    }
}

#[track_caller]
pub fn complete(result: Result<SyncReport, SyncError>) -> SyncReport {
    let report = result.unwrap();
    assert!(report.is_complete(), "{:#?}", report.failures);
    report
}

/// Returns the sorted messages of the folders that have any.
pub fn contents(snapshot: &Snapshot) -> BTreeMap<&str, Vec<&Message>> {
    let mut contents = BTreeMap::new();
    for (name, folder) in snapshot.iter().filter(|(_, folder)| !folder.messages.is_empty()) {
        let mut messages: Vec<_> = folder.messages.values().collect();
        messages.sort();
        contents.insert(name.as_str(), messages);
    }
    contents
}

/// Replaces each line from the old server for which `edit` returns a text.
pub fn edit(rig: &Rig, edit: impl Fn(&str) -> Option<String> + Send + 'static) {
    *rig.control.edit.lock() = Some(Box::new(edit));
}

/// Asserts that a client with `cached` finds no other message under a UID, now or later.
#[track_caller]
pub fn assert_cache_is_safe(cached: &Snapshot, now: &Snapshot) {
    for (name, old) in cached {
        let Some(new) = now.get(name).filter(|new| new.validity == old.validity) else {
            continue;
        };
        assert!(new.uid_next >= old.uid_next, "UIDNEXT of {name} went back");
        for (uid, message) in &old.messages {
            let other = new.messages.get(uid).filter(|other| other.body != message.body);
            assert_eq!(other, None, "UID {uid} in {name} was {message:?}");
        }
    }
}
