//! Mail that repeats itself as office mail does, generated from a seed.
//!
//! A reply quotes its thread and carries the signature images of all earlier authors. Documents and
//! pictures come back in forwards. The proportions are estimates, not calibrated against real mail.

use base64::Engine as _;
use rand::rngs::StdRng;
use rand::{Rng, RngCore, SeedableRng};

use super::{BASE64, Message, Vocabulary, base64_lines, quoted_printable};

const AUTHORS: [&str; 6] = [
    "Ann Lee",
    "Jörg Weiß",
    "Zoé Petit",
    "Ольга Ким",
    "佐藤 花子",
    "Sam Roy",
];
const FILE_STEMS: [&str; 5] = ["Minutes", "Rechnung März", "l'été", "Отчёт", "見積書"];
/// Number of threads that go on side by side.
const OPEN_THREADS: usize = 4;
/// Number of recent attachments that can be forwarded.
const RECENT_FILES: usize = 16;

/// Generator of threads. To model several accounts, deliver each message to some of them.
pub struct Correspondence {
    random: StdRng,
    vocabulary: Vocabulary,
    /// MIME part with each author's signature image.
    logos: Vec<Vec<u8>>,
    /// MIME parts of recent attachments.
    files: Vec<Vec<u8>>,
    threads: [Thread; OPEN_THREADS],
}

/// State of a thread after its latest message.
#[derive(Default)]
struct Thread {
    subject: String,
    message_ids: Vec<String>,
    /// Index into [`AUTHORS`] for each message.
    authors: Vec<usize>,
    plain: String,
    html: String,
    latest: Vec<u8>,
}

impl Correspondence {
    /// Makes a generator: the same seed produces the same mail.
    pub fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let logo = |author| {
            let header = format!(
                "image/png\r\nContent-ID: <logo{author}@example.org>\r\nContent-Disposition: inline"
            );
            binary_part(&header, &noise(&mut random, 3_000))
        };
        Self {
            logos: (0..AUTHORS.len()).map(logo).collect(),
            vocabulary: Vocabulary::new(&mut random),
            random,
            files: Vec::new(),
            threads: Default::default(),
        }
    }

    /// Generates the next message of one of the threads.
    pub fn message(&mut self) -> Message {
        let slot = self.random.random_range(0..OPEN_THREADS);
        let mut thread = std::mem::take(&mut self.threads[slot]);
        let mut attachments = Vec::new();
        if self.random.random_ratio(1, 4) {
            let ended = std::mem::take(&mut thread);
            if !ended.latest.is_empty() && self.random.random_ratio(1, 3) {
                attachments
                    .push([b"Content-Type: message/rfc822\r\n\r\n", &ended.latest[..]].concat());
            }
        }
        if self.random.random_ratio(1, 3) {
            attachments.push(self.attachment());
        }
        let mut message = self.advance(&mut thread);
        let texts = [
            text_part("plain", &thread.plain),
            text_part("html", &thread.html),
        ];
        let mut related = vec![self.multipart("alternative", &texts)];
        let authors = (0..AUTHORS.len()).filter(|author| thread.authors.contains(author));
        related.extend(authors.map(|author| self.logos[author].clone()));
        let mut content = self.multipart("related", &related);
        if !attachments.is_empty() {
            attachments.insert(0, content);
            content = self.multipart("mixed", &attachments);
        }
        message.bytes.extend(content);
        thread.latest.clone_from(&message.bytes);
        self.threads[slot] = thread;
        message
    }

    /// Generates a few lines of plain text, outside any thread.
    pub fn short_text(&mut self) -> Message {
        let mut thread = Thread::default();
        let mut message = self.advance(&mut thread);
        message.bytes.extend(text_part("plain", &thread.plain));
        message
    }

    /// Adds a message's text to a thread. Returns its header, without the content fields.
    fn advance(&mut self, thread: &mut Thread) -> Message {
        let author = self.random.random_range(0..AUTHORS.len());
        let name = AUTHORS[author];
        let lines = self.random.random_range(1..20);
        let text = self.vocabulary.text(&mut self.random, lines);
        let quoted: String = thread
            .plain
            .lines()
            .flat_map(|line| ["> ", line, "\r\n"])
            .collect();
        thread.plain = format!("{text}\r\n{name}\r\n{quoted}");
        thread.html = format!(
            "<p>{text}</p><p>{name} <img src=\"cid:logo{author}@example.org\"></p>\r\n\
             <blockquote>{}</blockquote>\r\n",
            thread.html
        );
        let threading = match thread.message_ids.last() {
            Some(parent) => format!(
                "Subject: Re: {}\r\nIn-Reply-To: {parent}\r\nReferences: {}",
                thread.subject,
                thread.message_ids.join("\r\n ")
            ),
            None => {
                thread.subject = text.split(' ').take(4).collect::<Vec<_>>().join(" ");
                format!("Subject: {}", thread.subject)
            }
        };
        let id = format!("{:016x}", self.random.next_u64());
        let header = format!(
            "Date: {} Jun 2026 09:30:00 +0200\r\nFrom: {} <author{author}@example.org>\r\n\
             To: team@example.net\r\n{threading}\r\nMessage-ID: <{id}@example.org>\r\n\
             X-Ledger-Id: {id}\r\nMIME-Version: 1.0\r\n",
            1 + thread.authors.len().min(29),
            encoded_word(name)
        );
        thread.message_ids.push(format!("<{id}@example.org>"));
        thread.authors.push(author);
        Message {
            id,
            bytes: header.into_bytes(),
        }
    }

    /// Returns a recent attachment again, or a new picture or document.
    fn attachment(&mut self) -> Vec<u8> {
        if !self.files.is_empty() && self.random.random_ratio(2, 5) {
            return self.files[self.random.random_range(0..self.files.len())].clone();
        }
        let stem = FILE_STEMS[self.random.random_range(0..FILE_STEMS.len())];
        let mut content = noise(&mut self.random, 40_000);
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

/// Incompressible data, of one to six times `len_min` bytes.
fn noise(random: &mut StdRng, len_min: usize) -> Vec<u8> {
    let mut bytes = vec![0; random.random_range(len_min..6 * len_min)];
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
        let generate = || {
            let mut source = Correspondence::new(4);
            let messages: Vec<_> = (0..40).map(|_| source.message().bytes).collect();
            (String::from_utf8(messages.concat()).unwrap(), source)
        };
        let (mail, source) = generate();
        assert!(mail == generate().0);
        for feature in ["\r\n> > ", "message/rfc822", "filename*=", "filename=\"=?"] {
            assert!(mail.contains(feature), "{feature}");
        }
        let recurs = |part: &Vec<u8>| mail.matches(str::from_utf8(part).unwrap()).count() > 1;
        assert!(source.logos.iter().any(recurs) && source.files.iter().any(recurs));
    }
}
