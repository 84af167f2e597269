//! `BODY` and `TEXT` with and without `imap.search_visible_text`.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use mailrook_mime::parse_structure;
use mailrook_search_text::{Fields, Keyword, KeywordMatcher, SearchedText, TermPattern};
use mailrook_store_api::{
    AttachmentTexts, KeywordMatches, Mailstore, MailstoreCalls, MessageSet, WordMatches,
    shard::shard_query,
};
use mailrook_store_memory::DetailFormat;
use mailrook_types::MessageId;
use proptest::{
    prelude::*,
    test_runner::{RngAlgorithm, TestRng},
};
use unicode_normalization::UnicodeNormalization;

use super::{
    flaky::with_word_index,
    rig::{Rig, Wire},
};

const WORDS: [&str; 10] =
    ["invoice", "invoices", "margin", "quote", "García", "O'Connell", "red", "fox", "東京都", "€"];

/// Strings that no message has as they are typed, or that have no word.
const OTHER_STRINGS: [&str; 9] =
    ["garcia", "O’Connell", "red-fox", "", "<", "'", "!?", "x-tag: r", "scan"];

/// Message whose texts are known by construction.
#[derive(Clone, Default)]
struct Sample {
    fields: Vec<String>,
    /// Body as it is sent.
    markup: String,
    /// Text of hidden elements, which precede the visible text.
    hidden: String,
    visible: String,
    /// Text of the attached document.
    document: Option<String>,
}

impl Sample {
    fn new(subject: &str, subtype: &str, markup: &str, document: Option<&str>) -> Sample {
        let fields = vec![
            format!("Subject: {subject}"),
            "Content-Type: multipart/mixed; boundary=b".to_owned(),
            format!("Content-Type: text/{subtype}; charset=utf-8"),
            "Content-Type: application/pdf; name=scan.pdf".to_owned(),
        ];
        let (markup, document) = (markup.to_owned(), document.map(str::to_owned));
        Sample { fields, markup, document, ..Sample::default() }
    }

    fn raw(&self) -> String {
        let [top @ .., text, document] = &self.fields[..] else { unreachable!() };
        let (top, markup) = (top.join("\r\n"), &self.markup);
        format!(
            "{top}\r\n\r\n--b\r\n{text}\r\n\r\n{markup}\r\n--b\r\n{document}\r\n\r\n%PDF\r\n--b--\r\n"
        )
    }

    fn searched_text(&self) -> SearchedText {
        let raw = self.raw().into_bytes();
        let mut text = SearchedText::from_message(&raw, &parse_structure(&raw).1);
        text.add_attachment(vec![2], self.document.clone().unwrap_or_default());
        text
    }
}

/// Word index of the samples, whose message IDs count from 1.
pub(super) struct SampleIndex {
    samples: Vec<Sample>,
    terms: Vec<Vec<Vec<u8>>>,
    /// Number of samples that are indexed; with 0, the index does not answer.
    covered: AtomicUsize,
    /// Number of keywords in all lookups.
    asked: AtomicUsize,
}

impl SampleIndex {
    pub(super) fn find(&self, keywords: &[Keyword]) -> WordMatches {
        self.asked.fetch_add(keywords.len(), Relaxed);
        let covered = &self.terms[..self.covered.load(Relaxed)];
        if covered.is_empty() {
            return WordMatches::default();
        }
        let with_all = |patterns: &[TermPattern]| {
            let found = (1..).zip(covered).filter(|(_, terms)| {
                let has = |pattern: &TermPattern| terms.iter().any(|term| pattern.matches(term));
                !patterns.is_empty() && patterns.iter().all(has)
            });
            MessageSet::from_ascending(found.map(|(id, _)| id))
        };
        let keywords = keywords.iter().map(KeywordMatcher::new).map(|matcher| KeywordMatches {
            certain: with_all(matcher.sufficient()),
            possible: with_all(matcher.necessary()),
        });
        let indexed = MessageSet::from_ascending(1..=covered.len() as u64);
        WordMatches { indexed, keywords: keywords.collect(), ..WordMatches::default() }
    }

    pub(super) fn documents(&self, message: MessageId) -> AttachmentTexts {
        let document = &self.samples[message.0 as usize - 1].document;
        document.iter().map(|text| (vec![2], text.clone())).collect()
    }
}

/// Starts a front end with the setting on, and the samples in INBOX.
async fn start(samples: &[Sample]) -> (Rig, Arc<SampleIndex>) {
    start_with_format(samples, DetailFormat::Current).await
}

/// Stores the samples with details of this format.
async fn start_with_format(samples: &[Sample], format: DetailFormat) -> (Rig, Arc<SampleIndex>) {
    let terms = samples.iter().map(|sample| {
        let mut terms = Vec::new();
        sample.searched_text().for_each_term(|term| terms.push(term.to_vec()));
        terms
    });
    let index = Arc::new(SampleIndex {
        samples: samples.to_vec(),
        terms: terms.collect(),
        covered: AtomicUsize::new(samples.len()),
        asked: AtomicUsize::new(0),
    });
    let rig = Rig::with(|settings| settings.imap.search_visible_text = true).await;
    rig.twin.set_detail_format(format);
    rig.add_raw(samples.iter().map(Sample::raw)).await;
    rig.twin.set_detail_format(DetailFormat::Current);
    (with_word_index(rig, Arc::clone(&index)), index)
}

fn reload(rig: &Rig, search_visible_text: bool) {
    let mut imap = rig.context.settings.imap.clone();
    imap.search_visible_text = search_visible_text;
    rig.context.reload(&imap);
}

/// Runs a command, and returns the numbers of its SEARCH, SORT or THREAD response.
async fn found(client: &mut Wire, command: &str) -> BTreeSet<u32> {
    client.send(format!("r1 {command}\r\n").as_bytes()).await;
    let mut lines = client.lines_until("r1 ").await;
    assert!(lines.pop().unwrap().starts_with("r1 OK"), "{command}: {lines:?}");
    lines.retain(|line| ["* SEARCH", "* SORT", "* THREAD"].iter().any(|it| line.starts_with(it)));
    let numbers = lines.iter().flat_map(|line| line.split(|c: char| !c.is_ascii_digit()));
    numbers.filter_map(|number| number.parse().ok()).collect()
}

struct Generator(TestRng);

impl Generator {
    fn below(&mut self, end: usize) -> usize {
        self.0.next_u32() as usize % end
    }

    fn word(&mut self) -> &'static str {
        WORDS[self.below(WORDS.len())]
    }

    fn words(&mut self, count: usize) -> String {
        (0..count).map(|_| self.word()).collect::<Vec<_>>().join(" ")
    }

    fn sample(&mut self) -> Sample {
        let (subject, document) = (self.word(), (self.below(3) == 0).then(|| self.words(3)));
        let is_html = self.below(3) > 0;
        let subtype = if is_html { "html" } else { "plain" };
        let mut sample = Sample::new(subject, subtype, "", document.as_deref());
        sample.fields.insert(0, format!("X-Tag: {}", self.word()));
        if is_html && self.below(3) == 0 {
            sample.hidden = self.word().to_owned();
            sample.markup = format!("<div style=\"display:none\">{}</div>", sample.hidden);
        }
        for _ in 0..3 {
            let word = self.word();
            let (head, tail) = word.split_at(word.ceil_char_boundary(self.below(word.len())));
            sample.markup += &match self.below(if is_html { 6 } else { 1 }) {
                0 => word.to_owned(),
                1 => format!("{head}<b>{tail}</b>"),
                2 => word.chars().map(|c| format!("&#{};", u32::from(c))).collect(),
                3 => format!("<blockquote>{word}</blockquote>"),
                4 => format!("<a title=\"{}\">{word}</a>", self.word()),
                _ => format!("<style>p {{ margin: 0 }}</style><!-- {} -->{word}", self.word()),
            };
            sample.markup += [" ", "\r\n"][self.below(2)];
            sample.visible += &format!("{word} ");
        }
        sample
    }

    /// Returns `BODY` or `TEXT`, and its string.
    fn key(&mut self) -> (&'static str, String) {
        let text = match self.below(5) {
            0 => self.word().to_owned(),
            1 => OTHER_STRINGS[self.below(OTHER_STRINGS.len())].to_owned(),
            2 | 3 => self.words(2).to_uppercase(),
            _ => self.words(2).chars().skip(self.below(4)).take(2 + self.below(8)).collect(),
        };
        (["BODY", "TEXT"][self.below(2)], text.trim().to_owned())
    }
}

/// Substring test of RFC 5051 for the generated texts, in which any white space is one space.
fn has(text: &str, string: &str) -> bool {
    let fold = |text: &str| {
        let spaced = text.split_whitespace().collect::<Vec<_>>().join(" ");
        spaced.replace("都 東", "都東").to_lowercase().nfd().collect::<String>()
    };
    fold(text).contains(&fold(string))
}

/// Model of a key. `is_indexed` is `None` with the setting off.
fn matches(sample: &Sample, (key, string): &(&str, String), is_indexed: Option<bool>) -> bool {
    if *key == "TEXT" && sample.fields.iter().any(|field| has(field, string)) {
        return true;
    }
    let Some(is_indexed) = is_indexed else {
        let rendered = format!("{} {}", sample.hidden, sample.visible);
        return has(&sample.markup, string) || has(&rendered, string);
    };
    // JMAP evaluates its conditions `text` and `body` this way.
    let fields = if *key == "TEXT" { Fields::ALL } else { Fields::BODY };
    let quoted = Keyword::parse_all(&format!("\"{string}\""), fields);
    let has_phrase = |phrase| KeywordMatcher::new(phrase).matches(&sample.searched_text());
    has(&sample.visible, string) || (is_indexed && quoted.iter().any(has_phrase))
}

#[tokio::test]
async fn results_follow_the_model_with_the_setting_off_and_on() {
    // More than one page of index entries, and enough for a segment of the search index.
    const COUNT: u32 = 70;
    for seed in 0..2 {
        let mut random = Generator(TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]));
        let samples: Vec<Sample> = (0..COUNT).map(|_| random.sample()).collect();
        let (rig, index) = start(&samples).await;
        let mut client = rig.selected().await;
        // Some messages are in the mailbox twice, and others have left it.
        for command in ["UID COPY 1:5 INBOX", "UID MOVE 3:9 Trash", "NOOP"] {
            found(&mut client, command).await;
        }
        let all: BTreeSet<u32> = (1..=2).chain(10..=COUNT + 5).collect();
        for step in 0..40 {
            let covered = [None, Some(0), Some(30), Some(COUNT), Some(COUNT)][step % 5];
            reload(&rig, covered.is_some());
            index.covered.store(covered.unwrap_or(COUNT) as usize, Relaxed);
            let keys = [random.key(), random.key()];
            let [one, other] = keys.each_ref().map(|key| -> BTreeSet<u32> {
                let is_match = |uid: &u32| {
                    let at = (uid - 1) % COUNT;
                    matches(&samples[at as usize], key, covered.map(|covered| at < covered))
                };
                all.iter().copied().filter(is_match).collect()
            });
            let [a, b] = keys.map(|(key, string)| format!("{key} \"{string}\""));
            for (search, expected) in [
                (a.clone(), one.clone()),
                (format!("NOT {a}"), &all - &one),
                (format!("LARGER 1 {b}"), other.clone()),
                (format!("UID 20:50 {b}"), other.range(20..=50).copied().collect()),
                (format!("OR {a} {b}"), &one | &other),
                (format!("{a} {b}"), &one & &other),
                (format!("{a} NOT {b}"), &one - &other),
            ] {
                let uids = found(&mut client, &format!("UID SEARCH {search}")).await;
                assert_eq!(uids, expected, "seed {seed}, {covered:?} indexed: {search}");
            }
        }
    }
}

/// Checks the searches of iOS Mail, Thunderbird and Roundcube, with the setting on and then off.
async fn assert_clients_find(samples: &[Sample], text: &str, on: &[u32], off: &[u32]) {
    let (rig, _) = start(samples).await;
    let mut client = rig.selected().await;
    let literal = format!("{{{}+}}\r\n{text}", text.len());
    for (is_on, expected) in [(true, on), (false, off)] {
        reload(&rig, is_on);
        for command in [
            format!(
                "UID SEARCH CHARSET UTF-8 1:* OR FROM {literal} OR TO {literal} OR CC {literal} \
                 OR SUBJECT {literal} BODY {literal} NOT DELETED"
            ),
            format!("uid SEARCH CHARSET UTF-8 UNDELETED BODY {literal}"),
            format!("UID SORT (DATE) UTF-8 ALL UNDELETED TEXT {literal}"),
            format!("UID THREAD REFERENCES UTF-8 ALL UNDELETED BODY {literal}"),
        ] {
            let uids = Vec::from_iter(found(&mut client, &command).await);
            assert_eq!(uids, expected, "{is_on}: {command}");
        }
    }
}

fn documents() -> [Sample; 3] {
    ["Order 4711 has shipped", "Shipped: order 4712", "4711"]
        .map(|document| Sample::new("post", "plain", "See the file.", Some(document)))
}

#[tokio::test]
async fn clients_find_attached_documents() {
    assert_clients_find(&documents(), "4711", &[1, 3], &[]).await;
    assert_clients_find(&documents(), "has shipped", &[1], &[]).await;
    assert_clients_find(&documents(), "shipped order", &[2], &[]).await;
    let mut table = Sample::new("staff", "plain", "name,room\r\nOkafor,12", None);
    table.fields[2] = "Content-Type: application/vnd.ms-excel; name=staff.csv".to_owned();
    assert_clients_find(&[table], "okafor", &[1], &[]).await;
}

#[tokio::test]
async fn clients_do_not_find_markup() {
    let samples = [
        ("html", "<blockquote style=\"margin:0\">Hello</blockquote>"),
        ("html", "Your qu<b>o</b>t&#101;s leave a mar<wbr>ginal profit."),
        ("plain", "<blockquote style=\"margin:0\"> is a tag."),
        ("calendar", "BEGIN:VEVENT\r\nUID:quote\r\nSUMMARY:Margins\r\nEND:VEVENT"),
    ];
    let samples = samples.map(|(subtype, markup)| Sample::new("note", subtype, markup, None));
    assert_clients_find(&samples, "quote", &[2, 3], &[1, 2, 3, 4]).await;
    assert_clients_find(&samples, "margin", &[2, 3, 4], &[1, 2, 3, 4]).await;
}

#[tokio::test]
async fn clients_find_words_without_their_accents_but_not_other_forms() {
    let samples = ["Ana García", "Sean O'Connell", "invoice"]
        .map(|text| Sample::new("note", "plain", text, None));
    assert_clients_find(&samples, "garcia", &[1], &[]).await;
    assert_clients_find(&samples, "O’Connell", &[2], &[]).await;
    assert_clients_find(&samples, "invoices", &[], &[]).await;
}

#[tokio::test]
async fn shared_mailbox_has_only_its_own_hits_and_saves_them() {
    let (rig, _) = start(&documents()).await;
    let mut owner = rig.selected().await;
    for command in ["CREATE Team", "MOVE 2:3 Team", "SETACL Team user2@example.test lr"] {
        found(&mut owner, command).await;
    }
    let mut guest = rig.logged_in_as("user2@example.test").await;
    guest
        .play(
            r#"C: a1 EXAMINE "Other Users/user1@example.test/Team"
               S~ a1 OK ...
               C: a2 UID SEARCH RETURN (COUNT SAVE) BODY 4711
               S: * ESEARCH (TAG "a2") UID COUNT 1
               S: a2 OK ...
               C: a3 UID SEARCH $
               S: * SEARCH 2
               S: a3 OK ...
               C: a4 UID SEARCH RETURN (MAX) BODY "shipped order"
               S: * ESEARCH (TAG "a4") UID MAX 1
               S: a4 OK ..."#,
        )
        .await;
}

#[tokio::test]
async fn word_index_gets_a_bounded_number_of_different_phrases() {
    let (rig, index) = start(&documents()).await;
    let mut client = rig.selected().await;
    let absent: String = (0..500).map(|number| format!("NOT BODY x{number} ")).collect();
    for (search, uids, asked) in [
        (format!("{}ALL", "BODY 4711 ".repeat(500)), vec![1, 3], 1),
        (format!("BODY 4711 {absent}BODY file"), vec![1, 3], 64),
        (format!("BODY {}", "x".repeat(Keyword::SEARCH_BYTES_MAX + 1)), vec![], 0),
        ("BODY \"\" BODY . SUBJECT post NOT HEADER Subject 4711".to_owned(), vec![1, 2, 3], 0),
    ] {
        assert_eq!(Vec::from_iter(found(&mut client, &format!("SEARCH {search}")).await), uids);
        assert_eq!(index.asked.swap(0, Relaxed), asked);
    }
}

#[tokio::test]
async fn search_uses_the_email_index_but_does_not_build_it() {
    let (rig, _) = start_with_format(&documents(), DetailFormat::WithoutThreadKeys).await;
    let (mut client, store): (_, &dyn Mailstore) = (rig.selected().await, &rig.twin);
    for is_indexed in [false, true] {
        assert_eq!(found(&mut client, "UID SEARCH BODY \"has shipped\"").await, [1].into());
        let probe = shard_query::emails(rig.account, vec![MessageId(1)], false);
        assert_eq!(store.read_account(rig.account, probe).await.unwrap().is_ok(), is_indexed);
        store.index_emails(rig.account).await.unwrap();
    }
}
