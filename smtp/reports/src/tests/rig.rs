//! In-memory cluster with front ends and a simulated clock.

use std::{
    io::Read,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_dns::{
    DnsName, Resolve,
    resolve::{LookupResult, QueryType},
};
use mailrook_mailauth::{
    ArcChain, ArcResult, AuthenticationResults, DkimAlgorithm, DkimSignature, DmarcOutcome,
    DmarcPolicyAction, DmarcRecord, DmarcResult, SigningIdentity, SpfIdentity, SpfOutcome,
    SpfResult,
};
use mailrook_routing::tlsrpt::{
    DomainTlsResults, TlsSessionResult,
    storage::{TlsResultsKey, day_number},
};
use mailrook_shared_state::table_ids::REPORTS;
use mailrook_store_api::{
    MailQueue, SharedTables, StoreError, StoreFuture, decompress_chunk,
    shard::{SharedTableId, SharedTableOp, SharedTableReply, TablePage},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_test_dns::FakeResolver;
use mailrook_types::{Domain, ShardId, Timestamp};
use parking_lot::Mutex;
use rustls::RootCertStore;

use crate::{
    AggregateReportSender, DmarcResultCollector, ReportSettings, ReportSigner, tls::ReportPoster,
};

/// Start of the last day of 2049. The in-memory store expires rows by the real clock, so nothing here has expired.
const BEGIN: Timestamp = Timestamp::from_secs(2_524_521_600);

/// Time of the counted mail, some hours later.
pub(super) const DAY: Timestamp = Timestamp::from_secs(2_524_560_000);

pub(super) struct Rig {
    store: MemoryCluster,
    pub(super) dns: Arc<FakeResolver>,
    /// URLs with the uncompressed files posted to them.
    pub(super) posted: Arc<Mutex<Vec<(String, String)>>>,
}

/// One front end.
pub(super) struct Front {
    pub(super) store: MemoryCluster,
    pub(super) collector: DmarcResultCollector,
    reporter: AggregateReportSender,
    writer: u64,
}

impl Rig {
    pub(super) fn new() -> Rig {
        Rig { store: MemoryCluster::new(), dns: Arc::default(), posted: Arc::default() }
    }

    pub(super) fn front(&self) -> Front {
        let store = self.store.connect_process();
        self.front_with(&store, Arc::new(store.clone()), None, true)
    }

    /// Front end that crashes at its nth call of the table, starting at 0, before or after that is carried out.
    pub(super) fn dying_front(&self, call: i64, carried_out: bool) -> Front {
        let store = self.store.connect_process();
        let dying = Dying { store: store.clone(), left: AtomicI64::new(call), carried_out };
        // Without TLS reports, which need a thousand calls.
        self.front_with(&store, Arc::new(dying), None, false)
    }

    /// Front end whose mail is queued, but which does not get the reply.
    pub(super) fn front_that_loses_its_answer(&self) -> Front {
        let store = self.store.connect_process();
        let signer = Arc::new(LosesAnswers(store.clone()));
        self.front_with(&store, Arc::new(store.clone()), Some(signer), true)
    }

    fn front_with(
        &self,
        store: &MemoryCluster,
        shared: Arc<dyn SharedTables>,
        signer: Option<Arc<dyn ReportSigner>>,
        tls: bool,
    ) -> Front {
        let settings =
            ReportSettings { tls, ..ReportSettings::new(Domain::parse("mx.here.test").unwrap()) };
        let reporter = AggregateReportSender::new(
            settings,
            shared,
            Arc::new(store.clone()),
            Arc::new(PartlyDead(Arc::clone(&self.dns))),
            signer,
            Arc::new(RootCertStore::empty()),
        );
        let poster = Arc::new(Posts(Arc::clone(&self.posted)));
        Front {
            collector: DmarcResultCollector::new(Arc::new(store.clone())),
            reporter: reporter.with_poster(poster),
            store: store.clone(),
            writer: rand::random(),
        }
    }

    /// Queued mails with their recipients, sorted by recipient.
    pub(super) async fn mails(&self) -> Vec<(String, String)> {
        let shard = ShardId(1);
        let (jobs, _) = self.store.list_jobs(shard, None, None, 100).await.unwrap();
        let mut mails = Vec::new();
        for job in jobs {
            let shown = self.store.queued_message(shard, job.id.message).await.unwrap().unwrap();
            let chunks = self.store.read_body_chunks(shard, shown.hash, 0, 100).await;
            let chunks = chunks.unwrap().unwrap().into_iter();
            let text: Vec<u8> = chunks.flat_map(|chunk| decompress_chunk(chunk).unwrap()).collect();
            let to = job.recipients[0].address.to_string();
            mails.push((to, String::from_utf8(text).unwrap()));
        }
        mails.sort();
        mails
    }

    /// True if the queued mail requires SMTPUTF8.
    pub(super) async fn needs_utf8(&self) -> bool {
        let shard = ShardId(1);
        let (jobs, _) = self.store.list_jobs(shard, None, None, 1).await.unwrap();
        let shown = self.store.queued_message(shard, jobs[0].id.message).await.unwrap();
        shown.unwrap().envelope.requirements.smtputf8
    }

    /// Replies arrive again.
    pub(super) fn heal(&self) {
        self.store.set_loses_replies(false);
    }

    /// Number of entries in the table.
    pub(super) async fn left(&self) -> usize {
        self.store.scan(REPORTS, Vec::new(), 1_000).await.unwrap().len()
    }
}

impl Front {
    /// Writes the counts.
    pub(super) async fn store(&self) {
        self.collector.flush(DAY).await.unwrap();
    }

    /// Counts a TLS session, as the sender of mail does.
    pub(super) async fn add_tls(&self, domain: &DnsName, session: TlsSessionResult) {
        let key = TlsResultsKey {
            day: day_number(DAY.as_secs().unsigned_abs()),
            domain: domain.clone(),
            writer: self.writer,
        };
        let key = key.encode();
        let known = self.store.get(REPORTS, key.clone()).await.unwrap();
        let mut results =
            known.and_then(|value| DomainTlsResults::from_stored(&value)).unwrap_or_default();
        results.add(session);
        let put = SharedTableOp::Put { value: results.to_stored(), expires: None };
        self.store.update(vec![(REPORTS, key, put)]).await.unwrap();
    }

    /// Sends the reports that are due at a time after the start of the day.
    pub(super) async fn turn(&self, after: Duration) -> usize {
        self.try_turn(after).await.unwrap()
    }

    pub(super) async fn try_turn(&self, after: Duration) -> Result<usize, String> {
        let turned = self.reporter.send_due_reports(BEGIN.saturating_add(after)).await;
        turned.map_err(|error| error.to_string())
    }
}

/// Uncompressed attachment of a report's mail.
pub(super) fn attachment(mail: &str) -> String {
    let (_, file) = mail.rsplit_once("base64\r\n\r\n").unwrap();
    let encoded: String = file.lines().take_while(|line| !line.starts_with('-')).collect();
    unpack(&STANDARD.decode(encoded).unwrap())
}

fn unpack(octets: &[u8]) -> String {
    let mut text = String::new();
    flate2::read::GzDecoder::new(octets).read_to_string(&mut text).unwrap();
    text
}

/// Results of a signed message with `domain` as author, from one of its hosts. `wanted` are the recipients of reports.
pub(super) fn verdict(domain: &str, wanted: &str) -> AuthenticationResults {
    let domain = DnsName::parse(domain).unwrap();
    let record = DmarcRecord::parse(format!("v=DMARC1; p=reject; rua={wanted}").as_bytes());
    AuthenticationResults {
        spf: SpfOutcome {
            result: SpfResult::Pass,
            identity: SpfIdentity::MailFrom,
            domain: Some(domain.clone()),
            client: "192.0.2.7".parse().unwrap(),
            problem: None,
        },
        dkim: vec![DkimSignature {
            signer: Some(SigningIdentity {
                domain: domain.clone(),
                selector: "s1".into(),
                algorithm: DkimAlgorithm::Ed25519,
            }),
            error: None,
            signature_prefix: "abcd".into(),
        }],
        dmarc: DmarcOutcome {
            result: DmarcResult::Pass,
            author_domain: Some(domain.clone()),
            spf_aligned: true,
            dkim_aligned: true,
            record: Some((domain, record.unwrap())),
            is_nonexistent: false,
            requested_policy: DmarcPolicyAction::None,
        },
        arc: ArcChain { result: ArcResult::None, sealers: Vec::new(), last_results: None },
    }
}

/// Never answers for names below `dead.test`.
struct PartlyDead(Arc<FakeResolver>);

impl Resolve for PartlyDead {
    fn lookup<'a>(&'a self, name: &'a DnsName, kind: QueryType) -> BoxFuture<'a, LookupResult> {
        match name.as_str().ends_with(".dead.test") {
            true => Box::pin(std::future::pending()),
            false => self.0.lookup(name, kind),
        }
    }
}

struct Posts(Arc<Mutex<Vec<(String, String)>>>);

impl ReportPoster for Posts {
    fn post<'a>(&'a self, url: &'a str, file: Bytes) -> BoxFuture<'a, Result<(), String>> {
        self.0.lock().push((url.to_owned(), unpack(&file)));
        Box::pin(std::future::ready(Ok(())))
    }
}

/// Store that fails permanently after some calls.
struct Dying {
    store: MemoryCluster,
    left: AtomicI64,
    carried_out: bool,
}

impl Dying {
    async fn call<T>(&self, call: StoreFuture<'_, T>) -> Result<T, StoreError> {
        let last = self.left.fetch_sub(1, Ordering::SeqCst) == 0;
        if last && !self.carried_out {
            self.store.set_reachable(false);
        }
        let answer = call.await;
        if last {
            self.store.set_reachable(false);
            return Err(StoreError::Unavailable("the process has died".to_owned()));
        }
        answer
    }
}

impl SharedTables for Dying {
    fn update(
        &self,
        changes: Vec<(SharedTableId, Vec<u8>, SharedTableOp)>,
    ) -> StoreFuture<'_, Vec<SharedTableReply>> {
        Box::pin(self.call(self.store.update(changes)))
    }

    fn get(&self, table: SharedTableId, key: Vec<u8>) -> StoreFuture<'_, Option<Vec<u8>>> {
        Box::pin(self.call(self.store.get(table, key)))
    }

    fn scan(
        &self,
        table: SharedTableId,
        prefix: Vec<u8>,
        limit: u32,
    ) -> StoreFuture<'_, Vec<(Vec<u8>, Vec<u8>)>> {
        Box::pin(self.call(self.store.scan(table, prefix, limit)))
    }

    fn scan_descending(
        &self,
        table: SharedTableId,
        keys: Range<Vec<u8>>,
        limit: u32,
    ) -> StoreFuture<'_, TablePage> {
        Box::pin(self.call(self.store.scan_descending(table, keys, limit)))
    }
}

/// Signs nothing, and makes all later replies disappear.
struct LosesAnswers(MemoryCluster);

impl ReportSigner for LosesAnswers {
    fn signature_fields<'a>(
        &'a self,
        _domain: &'a Domain,
        _message: Bytes,
    ) -> StoreFuture<'a, Vec<u8>> {
        self.0.set_loses_replies(true);
        Box::pin(std::future::ready(Ok(Vec::new())))
    }
}
