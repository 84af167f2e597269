//! Tests of the trace and the audit log against the in-memory store.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use mailrook_shared_state::policies;
use mailrook_shared_state::table_ids::TRACE_INDEX;
use mailrook_store_api::{
    SharedTables, StoreFuture,
    shard::{SharedTableId, SharedTableOp, SharedTableReply, TablePage},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{Address, Timestamp};
use tokio::time::sleep;

use crate::{
    layout::NodeHash,
    time_scan::PAGE_ENTRIES_MAX,
    tracer::{REFUSAL_BURST, mail_bytes_max},
    writer::PENDING_SEGMENTS_MAX,
    *,
};

/// Tables that count their requests.
struct Counted {
    store: MemoryCluster,
    updates: AtomicUsize,
    reads: AtomicUsize,
    /// Tables of the available shards, if some are not.
    part: Option<MemoryCluster>,
}

impl SharedTables for Counted {
    fn update(
        &self,
        changes: Vec<(SharedTableId, Vec<u8>, SharedTableOp)>,
    ) -> StoreFuture<'_, Vec<SharedTableReply>> {
        self.updates.fetch_add(1, Ordering::Relaxed);
        self.store.update(changes)
    }

    fn get(&self, table: SharedTableId, key: Vec<u8>) -> StoreFuture<'_, Option<Vec<u8>>> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        SharedTables::get(&self.store, table, key)
    }

    fn scan(
        &self,
        table: SharedTableId,
        prefix: Vec<u8>,
        limit: u32,
    ) -> StoreFuture<'_, Vec<(Vec<u8>, Vec<u8>)>> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        SharedTables::scan(&self.store, table, prefix, limit)
    }

    fn scan_descending(
        &self,
        table: SharedTableId,
        keys: std::ops::Range<Vec<u8>>,
        limit: u32,
    ) -> StoreFuture<'_, TablePage> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.store.scan_descending(table, keys, limit)
    }

    fn available_part(&self) -> StoreFuture<'_, Option<Box<dyn SharedTables>>> {
        let part = self.part.clone().map(|part| -> Box<dyn SharedTables> { Box::new(part) });
        Box::pin(async move { Ok(part) })
    }
}

fn tables() -> Arc<Counted> {
    Arc::new(Counted {
        store: MemoryCluster::new(),
        updates: AtomicUsize::new(0),
        reads: AtomicUsize::new(0),
        part: None,
    })
}

fn start(node: &str, tables: &Arc<Counted>) -> Recorder {
    Recorder::start(node, Arc::clone(tables) as _, Arc::new(tables.store.clone()))
}

fn received(id: &str, to: &str) -> TraceEvent {
    TraceEvent {
        client: Some(Client { ip: Some("::ffff:192.0.2.1".parse().unwrap()), ..Client::default() }),
        sender: Some("Billing@supplier.test".to_owned()),
        message_id: Some(format!("Of-{id}@supplier.test")),
        steps: vec![TraceStep::for_address("accepted", to, "250")],
        ..TraceEvent::new(id)
    }
}

/// Lets the writer's next turn pass.
async fn settle() {
    sleep(Duration::from_secs(2)).await;
}

fn query(term: &str) -> TraceQuery {
    TraceQuery { terms: vec![term.to_owned()], limit: 20, ..TraceQuery::default() }
}

async fn ids(tables: &Counted, term: &str) -> Vec<String> {
    let found = search(tables, &query(term)).await.unwrap();
    assert!(!found.is_incomplete);
    found.messages.into_iter().map(|found| found.id).collect()
}

#[tokio::test(start_paused = true)]
async fn every_term_finds_the_whole_path_after_the_nodes_died() {
    let tables = tables();
    let (one, two) = (start("one", &tables), start("two", &tables));
    one.tracer().record(EventClass::Mail, received("s.1", "ann+bills@example.test"));
    let bounce = TraceEvent {
        queue_id: Some("3-1f".to_owned()),
        steps: vec![TraceStep::for_address("delivered", "x@far.test", "250")],
        ..TraceEvent::new("s.1-r")
    };
    two.tracer().record(EventClass::Mail, bounce);
    settle().await;
    drop((one, two));
    for term in [
        "billing@SUPPLIER.test",
        "supplier.test",
        "ann@example.test",
        "of-s.1@supplier.test",
        "192.0.2.1",
        "s.1",
        "s.1-r",
        "3-1f",
        "x@far.test",
    ] {
        let found = search(&*tables, &query(term)).await.unwrap();
        let events = found.messages.iter().flat_map(|message| &message.events);
        let path: Vec<_> = events.map(|(node, event)| (&**node, &*event.id)).collect();
        assert_eq!(path, [("one", "s.1"), ("two", "s.1-r")], "{term}");
    }
    assert!(ids(&tables, "bob@example.test").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn subject_search_finds_messages_with_all_words() {
    let tables = tables();
    let recorder = start("one", &tables);
    for (id, to, subject) in [
        ("s.1", "ann@example.test", "Re: Invoice #1234 für März"),
        ("s.2", "bob@example.test", "Invoice 99"),
        ("s.3", "bob@example.test", "2026年請求書の件"),
        ("s.4", "bob@example.test", "a b c d e f g h i j k l afterwards"),
    ] {
        let event = TraceEvent { subject: Some(subject.to_owned()), ..received(id, to) };
        recorder.tracer().record(EventClass::Mail, event);
        settle().await;
    }
    recorder.stop().await;
    for (term, subject, expected) in [
        (None, "INVOICE", "s.1 s.2"),
        (None, "MÄRZ, invoice", "s.1"),
        (None, "invoice 12345", ""),
        (None, "請求書", "s.3"),
        (None, "2026", "s.3"),
        (None, "afterwards k", "s.4"),
        (None, "example.test", ""),
        (Some("bob@example.test"), "voice", "s.2"),
    ] {
        let query = TraceQuery {
            terms: term.into_iter().map(str::to_owned).collect(),
            subject: subject.to_owned(),
            ..query("")
        };
        let found = search(&*tables, &query).await.unwrap().messages;
        let ids: Vec<String> = found.into_iter().map(|found| found.id).collect();
        assert_eq!(ids.join(" "), expected, "{subject}");
    }
}

#[tokio::test(start_paused = true)]
async fn terms_that_resemble_the_log_id_of_a_bounce_are_found() {
    let tables = tables();
    let recorder = start("one", &tables);
    // `git send-email` makes such ids.
    let message_id = "20261227120000.4711-1-ann@example.test";
    let event = TraceEvent {
        message_id: Some(message_id.to_owned()),
        ..received("s.1", "room.2-a@mail.1-2-3.test")
    };
    recorder.tracer().record(EventClass::Mail, event);
    recorder.stop().await;
    for term in [message_id, "room.2-a@mail.1-2-3.test", "mail.1-2-3.test"] {
        assert_eq!(ids(&tables, term).await, ["s.1"], "{term}");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_are_few_and_search_reads_do_not_grow_with_the_trace() {
    let tables = tables();
    let recorder = start("one", &tables);
    let tracer = recorder.tracer();
    settle().await;
    assert_eq!(tables.updates.load(Ordering::Relaxed), 0, "an idle node");
    tracer.record(EventClass::Mail, received("s.0", "rare@example.test"));
    let mut reads = Vec::new();
    for numbers in [1..2_000, 2_000..20_000] {
        for number in numbers {
            let event = received(&format!("s.{number}"), "ann@example.test");
            tracer.record(EventClass::Mail, event);
        }
        settle().await;
        tables.reads.store(0, Ordering::Relaxed);
        assert_eq!(ids(&tables, "rare@example.test").await, ["s.0"]);
        reads.push(tables.reads.load(Ordering::Relaxed));
    }
    assert_eq!(reads[0], reads[1]);
    assert!(tables.updates.load(Ordering::Relaxed) < 100);
    let latest = search(&*tables, &query("ann@example.test")).await.unwrap();
    assert!(latest.has_more && latest.messages.len() == 20);
    assert!(latest.messages.iter().any(|found| found.id == "s.19999"));
}

#[tokio::test(start_paused = true)]
async fn restarted_node_indexes_what_it_left_pending() {
    let tables = tables();
    for number in 0..PENDING_SEGMENTS_MAX {
        let recorder = start("one", &tables);
        let event = received(&format!("s.{number}"), "ann@example.test");
        recorder.tracer().record(EventClass::Mail, event);
        recorder.stop().await;
    }
    let prefix = NodeHash::of("one").pending_prefix();
    let pending = tables.scan(TRACE_INDEX, prefix, 1_000).await.unwrap();
    assert!(pending.is_empty());
    assert_eq!(ids(&tables, "s.0").await, ["s.0"]);
    assert_eq!(ids(&tables, "s.127").await, ["s.127"]);
}

#[tokio::test(start_paused = true)]
async fn flood_of_refusals_is_counted_and_displaces_no_mail() {
    let tables = tables();
    let recorder = start("one", &tables);
    let tracer = recorder.tracer();
    for _ in 0..REFUSAL_BURST + 7 {
        tracer.record(EventClass::Refusal, TraceEvent::new("f.1"));
    }
    tracer.record(EventClass::Mail, received("s.1", "ann@example.test"));
    settle().await;
    let found = search(&*tables, &query("ann@example.test")).await.unwrap();
    assert_eq!((found.messages.len(), found.dropped), (1, [0, 7]));
    assert_eq!(tracer.counts().dropped, [0, 7]);
}

#[tokio::test(start_paused = true)]
async fn outage_keeps_a_bounded_backlog() {
    let tables = tables();
    let recorder = start("one", &tables);
    let tracer = recorder.tracer();
    tables.store.set_reachable(false);
    tracer.record(EventClass::Mail, received("s.1", "ann@example.test"));
    settle().await;
    assert!(search(&*tables, &query("s.1")).await.is_err());
    let steps = vec![TraceStep::new("filter", "x".repeat(1_000)); 50];
    for _ in 0..mail_bytes_max() / 50_000 {
        tracer.record_steps("s.2", steps.clone());
    }
    let [dropped, _] = tracer.counts().dropped;
    assert!(dropped > 0);
    tables.store.set_reachable(true);
    settle().await;
    let found = search(&*tables, &query("s.1")).await.unwrap();
    assert_eq!((found.messages.len(), found.dropped), (1, [dropped, 0]));
}

#[tokio::test(start_paused = true)]
async fn setting_turns_tracing_off_and_on_and_events_expire() {
    let tables = tables();
    let recorder = start("one", &tables);
    for (id, retention_days) in [("s.1", 0), ("s.2", 1)] {
        let change = policies::put(TraceSettings::key(), &TraceSettings { retention_days });
        let changed = policies::change(&tables.store, vec![change]).await;
        changed.unwrap().unwrap();
        settle().await;
        let event = received(id, "ann@example.test");
        recorder.tracer().record(EventClass::Mail, event);
        settle().await;
    }
    assert_eq!(ids(&tables, "ann@example.test").await, ["s.2"]);
    let later = TraceQuery { since: Some(Timestamp(Timestamp::now().0 + 1)), ..query("s.2") };
    assert!(search(&*tables, &later).await.unwrap().messages.is_empty());
    tables.store.advance_log_time(Duration::from_secs(25 * 3_600));
    let any_write = layout::INDEX_ROWS.put(&[9], &Vec::new(), Some(Timestamp(0)));
    any_write.apply(&*tables).await.unwrap();
    assert!(ids(&tables, "ann@example.test").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn notes_for_many_recipients_are_all_kept() {
    let tables = tables();
    let recorder = start("one", &tables);
    note("rule", "outside any scope");
    let deliver = async {
        for number in 0..250 {
            let address = Address::parse(&format!("u{number}@example.test")).unwrap();
            note_for("stored", &address, "é".repeat(5_000));
        }
    };
    recorder.tracer().record_notes("s.1", deliver).await;
    recorder.stop().await;
    let found = search(&*tables, &query("u249@example.test")).await.unwrap();
    let events = found.messages[0].events.iter();
    let steps: Vec<_> = events.flat_map(|(_, event)| &event.steps).collect();
    assert_eq!(steps.len(), 250);
    assert!(steps.iter().all(|step| step.text.len() < 1_010));
}

fn actor() -> Actor {
    Actor::Token("127.0.0.1".parse().unwrap())
}

#[tokio::test(start_paused = true)]
async fn audit_entry_outlasts_an_outage_and_an_unfinished_command_is_listed() {
    let tables = tables();
    let recorder = start("one", &tables);
    let log = recorder.audit_log();
    tables.store.set_reachable(false);
    let entry = log.begin(actor(), "reload", None);
    log.finish(entry, AuditOutcome::Done).await;
    log.begin(actor(), "stop", None);
    sleep(Duration::from_secs(10)).await;
    assert!(log.is_overdue() && log.unwritten() == 2);
    tables.store.set_reachable(true);
    settle().await;
    assert!(!log.is_overdue());
    let page = read_audit(&*tables, None, None, 10, |_| true).await.unwrap();
    let entries = page.entries.iter();
    let listed: Vec<_> = entries.map(|one| (&*one.command, &one.outcome)).collect();
    let expected = [("stop", &AuditOutcome::Started), ("reload", &AuditOutcome::Done)];
    assert_eq!(listed, expected);
}

#[tokio::test(start_paused = true)]
async fn audit_pages_list_more_than_a_scan_returns_once_each() {
    let tables = tables();
    let recorder = start("one", &tables);
    let (log, total) = (recorder.audit_log(), 2 * PAGE_ENTRIES_MAX + 500);
    for number in 0..total {
        log.begin(actor(), "account-add", Some(number.to_string()));
        if number % 100 == 0 {
            // The entries need different times on the system clock.
            std::thread::sleep(Duration::from_millis(2));
        }
    }
    recorder.stop().await;
    let (mut listed, mut until, mut pages) = (Vec::new(), None, 0);
    while pages == 0 || until.is_some() {
        let page = read_audit(&*tables, None, until, 1, |_| true).await.unwrap();
        listed.extend(page.entries.into_iter().filter_map(|entry| entry.subject));
        (until, pages) = (page.unread_until, pages + 1);
    }
    let expected: Vec<_> = (0..total).rev().map(|number| number.to_string()).collect();
    assert!(listed == expected && pages > 1);
    tables.reads.store(0, Ordering::Relaxed);
    read_audit(&*tables, None, None, 1, |_| true).await.unwrap();
    assert_eq!(tables.reads.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn address_finds_the_subaddresses_that_it_owns() {
    use mailrook_store_api::{AccountDirectory, meta::MetaCommand};
    let tables = tables();
    let (name, value) = ("recipient-delimiters".to_owned(), Some(b"-".to_vec()));
    let set = MetaCommand::PutSetting { name, value };
    AccountDirectory::command(&tables.store, set).await.unwrap();
    let recorder = start("one", &tables);
    // In segments of their own, so that each is found only through its own terms.
    for (id, to) in [("s.1", "Ann-News@a.test"), ("s.2", "ann-marie@a.test")] {
        recorder.tracer().record(EventClass::Mail, received(id, to));
        settle().await;
    }
    let owners: &SubaddressOwners<'_> = &|addresses| {
        let owned = addresses.into_iter().filter(|one| one.local.as_str() == "ann-news");
        let owners = owned.map(|one| (one, Address::parse("ann@a.test").unwrap())).collect();
        Box::pin(async move { Ok(owners) })
    };
    let found = search_visible(&*tables, &query("ann@a.test"), &Some, owners).await.unwrap();
    assert_eq!(Vec::from_iter(found.messages.iter().map(|found| &*found.id)), ["s.1"]);
}

#[tokio::test(start_paused = true)]
async fn search_reads_the_available_shards_and_is_incomplete() {
    let available = tables();
    let node = start("one", &available);
    node.tracer().record(EventClass::Mail, received("s.1", "ann@a.test"));
    settle().await;
    let mut degraded = Arc::into_inner(tables()).unwrap();
    degraded.store.set_reachable(false);
    degraded.part = Some(available.store.clone());
    let found = search(&degraded, &query("ann@a.test")).await.unwrap();
    assert!(found.is_incomplete && found.messages.len() == 1);
}
