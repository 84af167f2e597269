//! Mail that repeats itself as office mail does, generated from a seed.
//!
//! A reply quotes its thread, with the signature images and screenshots of all earlier messages.
//! Documents and pictures come back in other threads. Sizes and probabilities are fitted to two
//! sets of real mail: run `mailrook-bench corpus` after any change.

use base64::Engine as _;
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};

use super::headers::{list_fields, provider_fields};
use super::{BASE64, Message, Vocabulary, base64_lines, log_normal, quoted_printable};

const NAMES: [&str; 6] = ["Ann Lee", "Jörg Weiß", "Zoé Petit", "Ольга Ким", "佐藤 花子", "Sam Roy"];
const FILE_STEMS: [&str; 5] = ["Minutes", "Rechnung März", "l'été", "Отчёт", "見積書"];
/// Number of threads that go on side by side.
const OPEN_THREADS: usize = 4;
/// Number of recent attachments that can be forwarded.
const RECENT_FILES: usize = 16;
const AUTHORS: usize = 300;
/// Number of authors, from the first, with an image in their signature.
const LOGOS: usize = 100;
const AUTHORS_PER_THREAD: usize = 3;
const LISTS: usize = 12;
const THREAD_LEN_MAX: usize = 10;

/// Generator of threads.
pub struct Correspondence {
    random: StdRng,
    vocabulary: Vocabulary,
    /// MIME parts with the signature images, by author.
    logos: Vec<Vec<u8>>,
    /// MIME parts of recent attachments.
    files: Vec<Vec<u8>>,
    threads: [Thread; OPEN_THREADS],
    threads_started: usize,
}

/// State of a thread after its latest message.
#[derive(Default)]
struct Thread {
    number: usize,
    authors: [usize; AUTHORS_PER_THREAD],
    subject: String,
    message_ids: Vec<String>,
    plain: String,
    html: String,
    /// MIME parts of the images that `html` shows.
    images: Vec<Vec<u8>>,
    latest: Vec<u8>,
}

impl Correspondence {
    /// Makes a generator: the same seed produces the same mail.
    pub fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let logo = |author| inline_image(&format!("logo{author}"), &noise(&mut random, 6_000));
        Self {
            logos: (0..LOGOS).map(logo).collect(),
            vocabulary: Vocabulary::new(&mut random),
            random,
            files: Vec::new(),
            threads: Default::default(),
            threads_started: 0,
        }
    }

    /// Generates the next message of one of the threads: about 80 KB on average.
    pub fn message(&mut self) -> Message {
        self.threaded_message().1
    }

    /// Like [`Correspondence::message`], with the number of the message's thread.
    pub fn threaded_message(&mut self) -> (usize, Message) {
        let slot = self.random.random_range(0..OPEN_THREADS);
        let mut thread = std::mem::take(&mut self.threads[slot]);
        let mut attachments = Vec::new();
        if matches!(thread.message_ids.len(), 0 | THREAD_LEN_MAX) || self.random.random_ratio(1, 3)
        {
            let ended = std::mem::replace(&mut thread, self.new_thread());
            if !ended.latest.is_empty() && self.random.random_ratio(1, 16) {
                attachments
                    .push([b"Content-Type: message/rfc822\r\n\r\n", &ended.latest[..]].concat());
            }
        }
        if self.random.random_ratio(1, 8) {
            attachments.push(self.attachment());
        }
        let author = thread.authors[self.random.random_range(0..AUTHORS_PER_THREAD)];
        let text = self.text(1_700);
        thread.plain = format!("{text}\r\n{}\r\n{}", name(author), quote(&thread.plain));
        self.extend_html(&mut thread, author, &text);
        let texts = [text_part("plain", &thread.plain), text_part("html", &thread.html)];
        let mut content = self.multipart("alternative", &texts);
        for (subtype, parts) in [("related", &thread.images), ("mixed", &attachments)] {
            if !parts.is_empty() {
                content = self.multipart(subtype, &[&[content], &parts[..]].concat());
            }
        }
        let domain = self.domain(author);
        let fields = provider_fields(&mut self.random, &domain);
        let mut message = self.header(&mut thread, author);
        message.bytes = [fields.into_bytes(), message.bytes, content].concat();
        thread.latest.clone_from(&message.bytes);
        self.threads[slot] = thread;
        (self.threads[slot].number, message)
    }

    /// Generates a plain-text message that shares nothing with others: 5 KB on average.
    pub fn short_text(&mut self) -> Message {
        let mut thread = self.new_thread();
        let [author, other, _] = thread.authors;
        let mut text = self.text(1_450);
        if self.random.random() {
            for _ in 0..self.random.random_range(1..4) {
                let id = format!("{:016x}", self.random.next_u64());
                thread.message_ids.push(message_id(&id, &self.domain(other)));
            }
            text = format!("{} wrote:\r\n{}\r\n{text}", name(other), quote(&self.text(300)));
        }
        let mut message = self.header(&mut thread, author);
        message.bytes.extend(text_part("plain", &text));
        message
    }

    fn new_thread(&mut self) -> Thread {
        self.threads_started += 1;
        Thread {
            number: self.threads_started,
            authors: std::array::from_fn(|_| self.random.random_range(0..AUTHORS)),
            subject: self.vocabulary.prose(&mut self.random, 35).trim_end().replace("\r\n", " "),
            ..Thread::default()
        }
    }

    fn text(&mut self, median_len: usize) -> String {
        let len = length(&mut self.random, median_len, 1.1);
        self.vocabulary.prose(&mut self.random, len)
    }

    fn domain(&self, author: usize) -> String {
        format!("{}.example", self.vocabulary.nth(1_000 + author))
    }

    /// Puts a reply above the thread's HTML, with the author's logo and sometimes a screenshot.
    fn extend_html(&mut self, thread: &mut Thread, author: usize, text: &str) {
        let mut html = String::new();
        for sentence in text.split_inclusive(". ") {
            html += &format!("<p class=\"MsoNormal\">{sentence}</p>\r\n");
        }
        if self.random.random_ratio(1, 7) {
            let id = format!("{:016x}", self.random.next_u64());
            html += &format!("<img src=\"cid:{id}@example.org\">\r\n");
            thread.images.push(inline_image(&id, &noise(&mut self.random, 37_000)));
        }
        if let Some(logo) = self.logos.get(author) {
            html += &format!("<img src=\"cid:logo{author}@example.org\">\r\n");
            if !thread.images.contains(logo) {
                thread.images.push(logo.clone());
            }
        }
        thread.html = format!(
            "{html}<p>{}</p>\r\n<blockquote>{}</blockquote>\r\n",
            name(author),
            thread.html
        );
    }

    /// Adds a message to a thread. Returns its header, without the content fields.
    fn header(&mut self, thread: &mut Thread, author: usize) -> Message {
        let threading = match thread.message_ids.last() {
            Some(parent) => format!(
                "Subject: Re: {}\r\nIn-Reply-To: {parent}\r\nReferences: {}",
                thread.subject,
                thread.message_ids.join("\r\n ")
            ),
            None => format!("Subject: {}", thread.subject),
        };
        let [hour, minute, second] = [24, 60, 60].map(|end| self.random.random_range(0..end));
        let day = 1 + thread.number % 20 + thread.message_ids.len();
        let date = format!("{day} Jun 2026 {hour:02}:{minute:02}:{second:02} +0200");
        let (id, domain) = (format!("{:016x}", self.random.next_u64()), self.domain(author));
        let list = self.vocabulary.nth(50 + thread.number % LISTS);
        let address = |author| {
            let (name, user) = (encoded_word(name(author)), self.vocabulary.nth(2_000 + author));
            format!("{name} <{user}@{}>", self.domain(author))
        };
        let copied = thread.authors.iter().take(1 + thread.message_ids.len());
        let cc: Vec<_> = copied.copied().map(address).collect();
        let (from, cc, message_id) = (address(author), cc.join(",\r\n "), message_id(&id, &domain));
        let to = format!("Discussion of {list} <{list}@lists.{list}.example>");
        let header = format!(
            "{}Date: {date}\r\nFrom: {from}\r\nTo: {to}\r\nCc: {cc}\r\nReply-To: {to}\r\n\
             {threading}\r\nMessage-ID: {message_id}\r\nX-Ledger-Id: {id}\r\nMIME-Version: 1.0\r\n",
            list_fields(&mut self.random, &domain, list, &date)
        );
        thread.message_ids.push(message_id);
        Message { id, bytes: header.into_bytes() }
    }

    /// Returns a recent attachment again, or a new picture or document.
    fn attachment(&mut self) -> Vec<u8> {
        if !self.files.is_empty() && self.random.random_ratio(1, 5) {
            return self.files[self.random.random_range(0..self.files.len())].clone();
        }
        let stem = FILE_STEMS[self.random.random_range(0..FILE_STEMS.len())];
        let mut content = noise(&mut self.random, 64_000);
        let (media_type, name) = if self.random.random() {
            ("image/jpeg", format!("{stem}.jpg"))
        } else {
            // Unlike a picture, a document is partly compressible.
            content.extend(self.vocabulary.text(&mut self.random, 400).bytes());
            ("application/pdf", format!("{stem}.pdf"))
        };
        // Senders use RFC 2231 §4, or an encoded word despite RFC 2047 §5.
        let parameter = if self.random.random() {
            let escapes: Vec<_> = name.bytes().map(|byte| format!("%{byte:02X}")).collect();
            format!("filename*=UTF-8''{}", escapes.concat())
        } else {
            format!("filename=\"{}\"", encoded_word(&name))
        };
        let header = format!("{media_type}\r\nContent-Disposition: attachment;\r\n {parameter}");
        let part = binary_part(&header, &content);
        self.files.insert(0, part.clone());
        self.files.truncate(RECENT_FILES);
        part
    }

    fn multipart(&mut self, subtype: &str, parts: &[Vec<u8>]) -> Vec<u8> {
        let boundary = format!("=_{:016x}", self.random.next_u64());
        let mut bytes =
            format!("Content-Type: multipart/{subtype}; boundary=\"{boundary}\"\r\n").into_bytes();
        for part in parts {
            bytes.extend(format!("\r\n--{boundary}\r\n").bytes());
            bytes.extend_from_slice(part);
        }
        bytes.extend(format!("\r\n--{boundary}--\r\n").bytes());
        bytes
    }
}

fn name(author: usize) -> &'static str {
    NAMES[author % NAMES.len()]
}

fn message_id(id: &str, domain: &str) -> String {
    format!("<202606.{id}.JavaMail@mail.{domain}>")
}

fn quote(text: &str) -> String {
    text.lines().flat_map(|line| ["> ", line, "\r\n"]).collect()
}

/// Draws a log-normal length, bounded so that no single part decides a measurement.
fn length(random: &mut StdRng, median: usize, sigma: f64) -> usize {
    (log_normal(random, median as f64, sigma) as usize).min(30 * median)
}

fn inline_image(id: &str, content: &[u8]) -> Vec<u8> {
    let header =
        format!("image/png\r\nContent-ID: <{id}@example.org>\r\nContent-Disposition: inline");
    binary_part(&header, content)
}

/// Incompressible data.
fn noise(random: &mut StdRng, median_len: usize) -> Vec<u8> {
    let mut bytes = vec![0; length(random, median_len, 0.8)];
    random.fill_bytes(&mut bytes);
    bytes
}

fn encoded_word(text: &str) -> String {
    format!("=?UTF-8?B?{}?=", BASE64.encode(text))
}

/// `header` is the media type, followed by any further fields.
fn binary_part(header: &str, content: &[u8]) -> Vec<u8> {
    let header = format!("Content-Type: {header}\r\nContent-Transfer-Encoding: base64\r\n\r\n");
    [header.into_bytes(), base64_lines(content)].concat()
}

fn text_part(subtype: &str, text: &str) -> Vec<u8> {
    let header = format!(
        "Content-Type: text/{subtype}; charset=utf-8\r\n\
         Content-Transfer-Encoding: quoted-printable\r\n\r\n"
    );
    [header.into_bytes(), quoted_printable(text.as_bytes())].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeded_threads_repeat_text_images_and_files() {
        let generate = |count| {
            let mut source = Correspondence::new(4);
            let messages: Vec<_> = (0..count).map(|_| source.message().bytes).collect();
            (String::from_utf8(messages.concat()).unwrap(), source)
        };
        let (mail, source) = generate(120);
        assert!(mail.starts_with(&generate(40).0));
        for feature in ["\r\n> > ", "message/rfc822", "filename*=", "filename=\"=?"] {
            assert!(mail.contains(feature), "{feature}");
        }
        let parts: Vec<_> = mail.split("Content-Type: ").map(str::as_bytes).collect();
        let recurs = |part: &Vec<u8>| {
            let part = &part["Content-Type: ".len()..];
            parts.iter().filter(|it| it.starts_with(part)).count() > 1
        };
        assert!(source.logos.iter().any(recurs) && source.files.iter().any(recurs));
    }
}
