//! The search index on a large realistic mailbox: its size, body reads, and the first page.
//!
//! Xapian would take hours for that mailbox, so Dovecot gets only its first messages. Mailrook is
//! compared with that Dovecot twice: with the same messages, and with all of them.

mod searcher;

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use mailrook_tests::client::set_patience;
use mailrook_tests::corpus::Message;
use mailrook_tests::peer::install;

use self::searcher::Searcher;
use super::body_reads::BodyReads;
use super::loads::append_all;
use super::marked_mail::{COMMON, RARE, WordClass, marked_mail};
use super::sample::{Metric, Sample, Stopwatch, settle};
use super::storage::{bytes_of_mail, bytes_of_search_index, evict};
use super::system::{Kind, System};
use super::table::{Row, collect, markdown};
use super::xapian;

/// Messages that are stored at once: about 6 MB.
const BATCH: usize = 250;
/// Timeout of a search, which reads all mail in a release without the index.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(600);
/// Words, with the rows of their first page from a cold and from a warm page cache.
const PAGES: [(WordClass, Metric, Metric); 2] = [
    (
        RARE,
        Metric::cost("first page, rare word, cold page cache", "ms").target(1.0),
        Metric::cost("first page, rare word, warm", "ms").target(1.0),
    ),
    (
        COMMON,
        Metric::cost("first page, common word, cold page cache", "ms").target(1.0),
        Metric::cost("first page, common word, warm", "ms").target(1.0),
    ),
];
/// Label of the rows for which Mailrook has the whole mailbox.
const ALL_MAIL: &str = "all mail";
const INDEXING: Metric = Metric::cost("storing and indexing the mail", "s");
const CRASH_READS: Metric = Metric::cost("body reads to find 16 words, after kill -9", "reads");
const READS: Metric = Metric::cost("the same after a graceful restart", "reads");
const OF_STORED: Metric = Metric::cost("index size, of the mail on disk", "%");
const OF_RECEIVED: Metric = Metric::cost("index size, of the mail as received", "%");

/// Options of a run.
#[derive(Debug, Clone)]
pub struct FullTextOptions {
    /// Size of Mailrook's mailbox.
    pub octets: usize,
    /// Indexing time after which Dovecot gets no more mail.
    pub peer_indexing: Duration,
    /// Number of rounds.
    pub rounds: usize,
    /// Folder for the servers' data.
    pub folder: PathBuf,
}

/// Fills and measures both servers; returns a table. Each figure also goes to `progress` at once.
pub fn measure_full_text(
    options: &FullTextOptions,
    progress: &mut dyn Write,
) -> io::Result<String> {
    install()?;
    set_patience(SEARCH_TIMEOUT);
    let mut peer = Mailbox::start(Kind::MdboxXapian, options)?;
    peer.fill_peer(options)?;
    writeln!(progress, "Dovecot has indexed {} messages", peer.messages)?;
    let mut report = Report { rows: Vec::new(), progress };
    let mut own = Mailbox::start(Kind::Mailrook, options)?;
    let mut indexing = own.fill_while(|own| own.messages < peer.messages)?;
    let peer_octets = own.octets;
    report.compare("same mail", [&mut peer, &mut own], options.rounds)?;

    indexing += own.fill_while(|own| own.octets < options.octets)?;
    report.add_own(INDEXING, indexing.as_secs_f64())?;
    // Before any graceful stop, which could save what a crash loses.
    own.system.kill9()?;
    report.add_own(CRASH_READS, own.body_reads()?.0 as f64)?;
    let (reads, disk) = own.body_reads()?;
    disk.check_counting(&own.system)?;
    report.add_own(READS, reads as f64)?;
    settle(&own.system.processes());
    let folder = own.system.mail_folder();
    let index = bytes_of_search_index(&folder)? as f64;
    report.add_own(OF_STORED, 100.0 * index / bytes_of_mail(&folder)? as f64)?;
    report.add_own(OF_RECEIVED, 100.0 * index / own.octets as f64)?;
    report.compare(ALL_MAIL, [&mut peer, &mut own], options.rounds)?;
    Ok(format!(
        "Dovecot has {} messages ({} MB) in every row. `{ALL_MAIL}` is {} messages ({} MB).\n{}",
        peer.messages,
        peer_octets / 1_000_000,
        own.messages,
        own.octets / 1_000_000,
        markdown(&report.rows, options.rounds)
    ))
}

/// Rows so far.
struct Report<'a> {
    rows: Vec<Row>,
    progress: &'a mut dyn Write,
}

impl Report<'_> {
    /// Measures the first pages of both servers in turn.
    fn compare(
        &mut self,
        load: &'static str,
        mut mailboxes: [&mut Mailbox; 2],
        rounds: usize,
    ) -> io::Result<()> {
        for _ in 0..rounds {
            for mailbox in &mut mailboxes {
                for sample in mailbox.first_pages()? {
                    self.add(load, mailbox.system.kind, sample)?;
                }
            }
        }
        Ok(())
    }

    fn add_own(&mut self, metric: Metric, value: f64) -> io::Result<()> {
        self.add(ALL_MAIL, Kind::Mailrook, Sample::plain(metric, value))
    }

    fn add(&mut self, load: &'static str, kind: Kind, sample: Sample) -> io::Result<()> {
        let (Metric { name, unit, .. }, value) = (sample.metric, sample.value);
        collect(load, Kind::Mailrook, vec![(kind, sample)], &mut self.rows);
        writeln!(self.progress, "{load}, {name}, {}: {value:.2} {unit}", kind.name())
    }
}

/// A server whose only mailbox has the first messages of [`marked_mail`].
struct Mailbox {
    system: System,
    source: Box<dyn Iterator<Item = Message>>,
    messages: usize,
    octets: usize,
}

impl Mailbox {
    fn start(kind: Kind, options: &FullTextOptions) -> io::Result<Self> {
        Ok(Self {
            system: System::start(kind, &options.folder.join(format!("{kind:?}")), 1, None)?,
            source: Box::new(marked_mail()),
            messages: 0,
            octets: 0,
        })
    }

    /// Stores mail, and waits for Mailrook's index. Returns the time for both.
    fn fill_while(&mut self, needs_more: impl Fn(&Self) -> bool) -> io::Result<Duration> {
        let begin = Instant::now();
        while needs_more(self) {
            self.octets += append_batch(&self.system, &mut self.source)?;
            self.messages += BATCH;
        }
        self.system.await_index()?;
        Ok(begin.elapsed())
    }

    /// Stores and indexes mail until Xapian has used its time.
    fn fill_peer(&mut self, options: &FullTextOptions) -> io::Result<()> {
        let peer = self.system.indexed_peer();
        let peer = peer.ok_or_else(|| io::Error::other("the peer has no index"))?;
        let parameters = format!("{} {:?}", options.octets, options.peer_indexing);
        let first: Vec<_> = marked_mail().take(BATCH).collect();
        xapian::cached(peer, &parameters, &first, || {
            let (mut octets, mut indexing) = (0, Duration::ZERO);
            while indexing < options.peer_indexing && octets < options.octets {
                octets += append_batch(&self.system, &mut self.source)?;
                let begin = Instant::now();
                xapian::index(peer)?;
                indexing += begin.elapsed();
            }
            Ok(())
        })?;
        let mut imap = self.system.imap(0)?;
        self.messages = imap.ok("SELECT INBOX")?.exists().unwrap_or(0) as usize;
        // Fills Dovecot's cache.
        imap.fetch_discarding("FETCH 1:* (INTERNALDATE RFC822.SIZE ENVELOPE)")?;
        imap.logout()
    }

    /// Restarts the server, and at once counts the body reads of a search for each word.
    fn body_reads(&mut self) -> io::Result<(u64, BodyReads)> {
        let disk = BodyReads::restart(&mut self.system)?;
        let mut searcher = Searcher::open(&self.system, self.messages)?;
        let mut words = RARE.words().into_iter().chain(COMMON.words());
        let reads = disk.count(|| words.try_for_each(|word| searcher.find_all(word)))?;
        Ok((reads, disk))
    }

    /// Measures one round. No timed word was searched since the last restart.
    fn first_pages(&mut self) -> io::Result<Vec<Sample>> {
        let mut samples = Vec::new();
        for (class, cold, warm) in PAGES {
            let [first, others @ ..] = class.words();
            let mut searcher = self.restart()?;
            evict(&self.system.mail_folder())?;
            samples.push(Stopwatch::new(&self.system).time(cold, || searcher.first_page(first))?.1);
            // These fill the page cache.
            others.iter().try_for_each(|word| searcher.first_page(*word))?;
            drop(searcher);

            let mut searcher = self.restart()?;
            searcher.first_page(first)?;
            let (stopwatch, mut repeats) = (Stopwatch::new(&self.system), Vec::new());
            for word in others {
                repeats.push(stopwatch.time(warm, || searcher.first_page(word))?.1);
            }
            samples.push(Sample::median_of(repeats));
        }
        Ok(samples)
    }

    fn restart(&mut self) -> io::Result<Searcher> {
        self.system.restart()?;
        Searcher::open(&self.system, self.messages)
    }
}

/// Returns the octets appended.
fn append_batch(system: &System, source: impl Iterator<Item = Message>) -> io::Result<usize> {
    let (mut imap, batch) = (system.imap(0)?, Vec::from_iter(source.take(BATCH)));
    append_all(&mut imap, "INBOX", &batch)?;
    imap.logout()?;
    Ok(batch.iter().map(|message| message.bytes.len()).sum())
}
