//! Reads the mailboxes, the queue and the trace for the history.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use mailrook_admin_api::QueuedJobName;
use mailrook_store_api::{
    AccountDirectory, MailQueue, Mailstore, SharedTables, StoreFuture, decompress_chunk,
    meta::RecipientResolution,
    shard::{
        DeliveryJobState, HoldReason, QueuedMessageId, SharedTableId, SharedTableOp,
        SharedTableReply, TablePage,
    },
};
use mailrook_store_memory::MemoryCluster;
use mailrook_trace::{Recorder, TraceQuery, Tracer};
use mailrook_types::{AccountId, Address, MailboxId, ShardId, Uid, UidSet};
use parking_lot::Mutex;
use tokio::{runtime::Runtime, time::sleep};

use super::{
    content::{Mail, message_id, quoted_message},
    history::{Hold, Party, QueuedCopy, TraceLine},
    simulation::paused_runtime,
    site::Site,
};

/// The only shard of a [`MemoryCluster`].
pub const SHARD: ShardId = ShardId(1);

/// More jobs, messages or chunks than a run creates.
const READ_MAX: u32 = 1_000;

/// Time within which the recorder stores an event.
const TRACE_FLUSH: Duration = Duration::from_secs(2);

pub struct StoreObserver {
    cluster: MemoryCluster,
    /// Server's ids of the accounts, by account number.
    pub account_ids: Vec<AccountId>,
    /// First UID of each mailbox that has not been read.
    unread: HashMap<(AccountId, MailboxId), Uid>,
    queued_mail: HashMap<QueuedMessageId, Mail>,
}

impl StoreObserver {
    pub fn new(cluster: MemoryCluster) -> StoreObserver {
        StoreObserver {
            cluster,
            account_ids: Vec::new(),
            unread: HashMap::new(),
            queued_mail: HashMap::new(),
        }
    }

    /// Returns the queued addresses that lead to a postmaster without a recipient. The directory
    /// resolves only such a postmaster to itself.
    pub async fn vacant_postmasters(&self, queue: &[QueuedCopy]) -> BTreeSet<String> {
        let directory: &dyn AccountDirectory = &self.cluster;
        let mut vacant = BTreeSet::new();
        for copy in queue {
            if let Party::Remote(to) = &copy.party
                && let Ok(address) = Address::parse(to)
                && let Ok(RecipientResolution::Local { elsewhere, .. }) =
                    directory.resolve(&address).await
                && elsewhere.iter().any(|target| target.local.as_str() == "postmaster")
            {
                vacant.insert(to.clone());
            }
        }
        vacant
    }

    /// Returns the mail that has reached a mailbox since the last call.
    pub async fn arrivals(&mut self, site: &Site) -> Vec<(Party, Mail)> {
        let store: &dyn Mailstore = &self.cluster;
        let mut arrivals = Vec::new();
        for (number, _) in site.accounts.iter().filter(|(_, account)| !account.is_at_backend) {
            let account = self.account_ids[*number];
            for mailbox in store.mailboxes(account).await.unwrap().unwrap().mailboxes {
                let (id, next) = (mailbox.status.id, mailbox.status.uid_next);
                if next == Uid::MIN {
                    continue;
                }
                let first = self.unread.insert((account, id), next).unwrap_or(Uid::MIN);
                if first == next {
                    continue;
                }
                let details =
                    store.details(account, id, UidSet::from_range(first..=next), READ_MAX);
                for detail in details.await.unwrap().unwrap() {
                    let body = store.read_body(account, detail.hash, 0, detail.body_size);
                    let text = [&detail.prefix[..], &body.await.unwrap()[..]].concat();
                    let mail = Mail::recognise(&String::from_utf8_lossy(&text));
                    arrivals.extend(mail.map(|mail| (Party::Account(*number), mail)));
                }
            }
        }
        arrivals
    }

    pub async fn queue(&mut self) -> Vec<QueuedCopy> {
        let (jobs, _) = self.cluster.list_jobs(SHARD, None, None, READ_MAX).await.unwrap();
        let mut copies = Vec::new();
        for job in jobs {
            let mail = self.queued_mail(job.id.message).await;
            let hold = match job.hold.map(|hold| hold.reason) {
                _ if job.state != DeliveryJobState::Held => None,
                Some(HoldReason::Rule) => Some(Hold::Rule),
                Some(HoldReason::Undeliverable) => Some(Hold::Undeliverable),
                Some(_) => Some(Hold::Other),
                None => Some(Hold::WithoutReason),
            };
            for to in job.recipients {
                let number =
                    |account| self.account_ids.iter().position(|id| *id == account).unwrap();
                let party = match to.target {
                    Some(target) => Party::Account(number(target.account)),
                    None => Party::Remote(to.address.to_string()),
                };
                let job = QueuedJobName { shard: SHARD, id: job.id }.to_string();
                copies.push(QueuedCopy { job, party, mail: mail.clone(), hold });
            }
        }
        copies
    }

    async fn queued_mail(&mut self, id: QueuedMessageId) -> Mail {
        if let Some(mail) = self.queued_mail.get(&id) {
            return mail.clone();
        }
        let message = self.cluster.queued_message(SHARD, id).await.unwrap().unwrap();
        let chunks = self.cluster.read_body_chunks(SHARD, message.hash, 0, READ_MAX);
        let mut text = message.envelope.prefix.clone();
        for chunk in chunks.await.unwrap().expect("a queued message has its body") {
            text.extend_from_slice(&decompress_chunk(chunk).unwrap());
        }
        let text = String::from_utf8_lossy(&text);
        let mail = Mail::recognise(&text).unwrap_or_else(|| panic!("unknown mail: {text}"));
        self.queued_mail.insert(id, mail.clone());
        mail
    }
}

/// Recorder of the trace, with a runtime and a store of its own, so that it outlives the nodes.
pub struct TraceObserver {
    recorder: Recorder,
    runtime: Runtime,
    tables: Arc<TraceTables>,
    /// Message number by log id. The event that links the two expires before held mail does.
    messages: BTreeMap<String, usize>,
}

impl TraceObserver {
    pub fn start() -> TraceObserver {
        let (runtime, tables) = (paused_runtime(), Arc::new(TraceTables::default()));
        let directory = Arc::new(tables.store.clone());
        let recorder =
            runtime.block_on(async { Recorder::start("node", tables.clone(), directory) });
        TraceObserver { recorder, runtime, tables, messages: BTreeMap::new() }
    }

    pub fn tracer(&self) -> Tracer {
        self.recorder.tracer()
    }

    /// Adds the unexpired trace of these messages to `lines`.
    pub fn read(&mut self, messages: &[usize], lines: &mut BTreeSet<TraceLine>) {
        let terms = messages.iter().map(|number| message_id(*number));
        let query = TraceQuery {
            terms: terms.chain(self.messages.keys().cloned()).collect(),
            limit: READ_MAX as usize,
            ..TraceQuery::default()
        };
        let found = self.runtime.block_on(async {
            sleep(TRACE_FLUSH).await;
            mailrook_trace::search(&*self.tables, &query).await.unwrap()
        });
        for traced in found.messages {
            let mut ids = traced.events.iter().filter_map(|(_, event)| event.message_id.as_deref());
            let message = ids.find_map(quoted_message).unwrap_or_else(|| self.messages[&traced.id]);
            self.messages.insert(traced.id, message);
            for step in traced.events.into_iter().flat_map(|(_, event)| event.steps) {
                let (topic, text) = (step.topic.into_owned(), step.text);
                lines.extend(step.address.map(|address| TraceLine {
                    message,
                    topic,
                    address,
                    text,
                }));
            }
        }
    }
}

/// Tables that skip the scan of a range in which no key was ever written. A search scans every slot
/// for each of its terms, which would take most of a run.
#[derive(Default)]
struct TraceTables {
    store: MemoryCluster,
    written: Mutex<Vec<(SharedTableId, Vec<u8>)>>,
}

impl SharedTables for TraceTables {
    fn update(
        &self,
        ops: Vec<(SharedTableId, Vec<u8>, SharedTableOp)>,
    ) -> StoreFuture<'_, Vec<SharedTableReply>> {
        let keys = ops.iter().map(|(table, key, _)| (*table, key.clone()));
        self.written.lock().extend(keys);
        self.store.update(ops)
    }

    fn get(&self, table: SharedTableId, key: Vec<u8>) -> StoreFuture<'_, Option<Vec<u8>>> {
        self.store.get(table, key)
    }

    fn scan(
        &self,
        table: SharedTableId,
        prefix: Vec<u8>,
        limit: u32,
    ) -> StoreFuture<'_, Vec<(Vec<u8>, Vec<u8>)>> {
        self.store.scan(table, prefix, limit)
    }

    fn scan_descending(
        &self,
        table: SharedTableId,
        keys: Range<Vec<u8>>,
        limit: u32,
    ) -> StoreFuture<'_, TablePage> {
        let is_written =
            self.written.lock().iter().any(|(of, key)| *of == table && keys.contains(key));
        match is_written {
            true => self.store.scan_descending(table, keys, limit),
            false => Box::pin(async { Ok(TablePage::default()) }),
        }
    }
}
