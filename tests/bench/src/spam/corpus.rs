//! The corpus in date order, without its collectors' header fields, split into training and test mail.

use std::fs;
use std::io::{self, BufRead};
use std::path::Path;

use crate::header;

/// Number of recipients.
pub(super) const USERS: usize = 3;
/// First day of the test mail. Over 1,000 messages of each class are older, and a third of the hard
/// ham is not.
const TEST_START: Day = (2002, 8, 11);
/// Training mail is drawn from so many of each class, the last before the test mail.
const TRAINING_POOL: usize = 1_000;
/// Test messages per category: enough to tell 1 % of false positives from none.
const TESTS_MAX: usize = 300;
const GROUPS: [(&str, Category); 5] = [
    ("easy-ham-1", Category::EasyHam),
    ("easy-ham-2", Category::EasyHam),
    ("hard-ham-1", Category::HardHam),
    ("spam-1", Category::Spam),
    ("spam-2", Category::Spam),
];
/// Fields that authors and lists write, besides `List-*` and `Content-*`. Others may reveal the
/// mailbox that a message was collected from, or an earlier filter's verdict.
const KEPT_FIELDS: &str = "from sender reply-to subject message-id in-reply-to references \
    mime-version organization precedence importance user-agent x-mailer x-priority \
    x-msmail-priority x-mimeole";
const MONTHS: &str = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec";

/// Year, month and day.
type Day = (usize, usize, usize);

/// Label that the corpus's maintainers gave a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Category {
    Spam,
    EasyHam,
    /// Wanted mail that resembles spam, mostly newsletters.
    HardHam,
}

impl Category {
    pub(super) const ALL: [Self; 3] = [Self::Spam, Self::EasyHam, Self::HardHam];
}

/// A labelled message.
pub(super) struct Mail {
    /// Position in date order, which is also in `X-Serial`.
    pub serial: usize,
    pub category: Category,
    pub text: Vec<u8>,
}

impl Mail {
    pub(super) fn is_spam(&self) -> bool {
        self.category == Category::Spam
    }

    /// Index of the recipient's account.
    pub(super) fn user(&self) -> usize {
        self.serial % USERS
    }
}

/// All dated messages.
pub(super) struct Corpus {
    mail: Vec<Mail>,
    first_test: usize,
}

impl Corpus {
    pub(super) fn read(folder: &Path) -> io::Result<Self> {
        let mut originals = Vec::new();
        for (group, category) in GROUPS {
            let paths = fs::read_dir(folder.join(group))?.map(|entry| Ok(entry?.path()));
            let mut paths = paths.collect::<io::Result<Vec<_>>>()?;
            paths.sort();
            for path in paths {
                originals.push((category, with_crlf(&fs::read(path)?)?));
            }
        }
        Ok(Self::new(&originals))
    }

    fn new(originals: &[(Category, Vec<u8>)]) -> Self {
        let dated = originals.iter().filter_map(|original| Some((arrival(&original.1)?, original)));
        let mut dated: Vec<_> = dated.collect();
        dated.sort_by(|a, b| a.0.cmp(&b.0));
        let mail = dated.iter().enumerate().map(|(serial, (_, (category, text)))| Mail {
            serial,
            category: *category,
            text: readdress(serial, text),
        });
        Self {
            mail: mail.collect(),
            first_test: dated.partition_point(|((day, _), _)| *day < TEST_START),
        }
    }

    /// So many spam and ham messages each, in date order.
    pub(super) fn training(&self, count: usize) -> Vec<&Mail> {
        let classes = [true, false].map(|is_spam| {
            let older = self.mail[..self.first_test].iter();
            let mut class: Vec<_> = older.filter(|mail| mail.is_spam() == is_spam).collect();
            class.split_off(class.len().saturating_sub(TRAINING_POOL))
        });
        sample(&classes, count)
    }

    /// The test mail, in date order.
    pub(super) fn tests(&self) -> Vec<&Mail> {
        let categories = Category::ALL.map(|category| {
            let newer = self.mail[self.first_test..].iter();
            newer.filter(|mail| mail.category == category).collect()
        });
        sample(&categories, TESTS_MAX)
    }
}

fn with_crlf(file: &[u8]) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    for line in BufRead::split(file, b'\n') {
        let mut line = line?;
        if line.contains(&b'\r') {
            line.retain(|byte| *byte != b'\r');
        }
        text.append(&mut line);
        text.extend_from_slice(b"\r\n");
    }
    Ok(text)
}

/// Merges up to `count` evenly spaced messages of each set.
fn sample<'a>(sets: &[Vec<&'a Mail>], count: usize) -> Vec<&'a Mail> {
    let mut chosen = Vec::new();
    for set in sets {
        let count = count.min(set.len());
        chosen.extend((0..count).map(|index| set[index * set.len() / count]));
    }
    chosen.sort_by_key(|mail| mail.serial);
    chosen
}

/// Day and local time of the last hop. Spammers forge `Date`.
fn arrival(text: &[u8]) -> Option<(Day, String)> {
    let received = header::value(text, "received")?;
    let words: Vec<_> = received.rsplit(';').next()?.split_whitespace().collect();
    words.windows(4).find_map(|words| {
        let month = MONTHS.split(' ').position(|month| month == words[1])? + 1;
        let day = (words[2].parse().ok()?, month, words[0].parse().ok()?);
        Some((day, words[3].to_owned()))
    })
}

fn readdress(serial: usize, original: &[u8]) -> Vec<u8> {
    let (mut fields, body) = header::split(original);
    fields.retain(|field| {
        let name = header::name(field);
        name.starts_with("list-")
            || name.starts_with("content-")
            || KEPT_FIELDS.split(' ').any(|kept| kept == name)
    });
    let own = format!(
        "X-Serial: {serial}\r\nDate: Sun, 11 Aug 2002 12:00:00 +0000\r\nTo: user{}@example.test\r\n",
        serial % USERS + 1
    );
    [own.as_bytes(), &fields.concat(), body].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spam_corpus_loses_the_fields_that_reveal_labels() {
        let kept = "Subject: a\r\n b\r\nList-Id: <l>\r\n\r\nX-Spam: body\r\n";
        let original = format!("From trap\r\nX-Spam: yes,\r\n\ttrap\r\nTo: trap\r\n{kept}");
        let text = String::from_utf8(readdress(0, original.as_bytes())).unwrap();
        assert!(text.ends_with(kept) && !text.contains("trap"), "{text}");
    }

    #[test]
    fn spam_corpus_tests_only_mail_that_is_later_than_the_training() {
        let original = |day| {
            let text = format!("Received: by a;\r\n {day} 2002 10:00:00\r\nSubject: {day}\r\n");
            (Category::Spam, text.into_bytes())
        };
        let corpus = Corpus::new(&["1 Sep", "10 Aug", "never", "11 Aug", "30 Jul"].map(original));
        let days = |mail: Vec<&Mail>| -> Vec<_> {
            mail.iter().filter_map(|mail| header::value(&mail.text, "subject")).collect()
        };
        assert_eq!(days(corpus.training(50)), ["30 Jul", "10 Aug"]);
        assert_eq!(days(corpus.tests()), ["11 Aug", "1 Sep"]);
    }
}
