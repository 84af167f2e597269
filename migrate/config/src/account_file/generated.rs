//! Seeded records, written as spreadsheets, databases and Dovecot's tools write them. Each one is
//! read back unchanged, or fails at its line; with the right options, none fails.

use std::collections::HashSet;

use encoding_rs::{Encoding, SHIFT_JIS, UTF_8, UTF_16LE, WINDOWS_1251, WINDOWS_1252};
use mailrook_admin_api::{ImportResult, ImportedSecret};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};

use super::{
    Defaults, Entry, decode,
    header::SEPARATORS,
    options::{CommentedRows, Dialect, FormatOptions},
    parse,
};

pub(super) const SEEDS: u64 = 300;

const PIECES: [&str; 17] = [
    "#", "#1", "\"", "'", ",", ";", "|", "a\tb", "a b", "\\", "=", "-", "!k", "sep=", "z@y.test",
    "email", "k:9",
];
/// Titles of the address, password, name and remark.
const TITLES: [[&str; 4]; 3] = [
    ["email", "password", "name", "notes"],
    ["E-Mail", "Passwort", "Anzeigename", "Bemerkung"],
    ["Courriel", "Mot de passe", "Nom", "Remarque"],
];

pub(super) struct Person {
    pub(super) address: String,
    pub(super) password: String,
    name: String,
}

/// Generated file.
pub(super) struct Sheet {
    pub(super) bytes: Vec<u8>,
    /// First line of each record.
    pub(super) lines: Vec<usize>,
    /// Options that leave nothing to guess.
    pub(super) options: FormatOptions,
}

struct Writer {
    random: StdRng,
    encoding: &'static Encoding,
    /// Text in the writer's language.
    word: &'static str,
    /// True if the content has one meaning, and must be read without options.
    is_ordinary: bool,
}

impl Sheet {
    pub(super) fn of_people(seed: u64) -> (Vec<Person>, Sheet) {
        let mut writer = Writer::new(seed);
        let people = writer.people();
        let mut rows = vec![writer.pick(&TITLES).map(str::to_owned).to_vec()];
        for one in &people {
            let remark = writer.remark();
            rows.push(vec![one.address.clone(), one.password.clone(), one.name.clone(), remark]);
        }
        (people, writer.table(&rows))
    }

    /// Asserts that each line has its `expected` record, or has failed if it `may_fail`.
    fn check(&self, seed: u64, format: FormatOptions, expected: &[String], may_fail: bool) {
        let text = decode(&self.bytes, &format).unwrap();
        let defaults = plaintext_defaults(format);
        let context = format!("seed {seed}:\n{text}");
        let rows = parse(&self.bytes, &defaults).expect(&context).rows;
        let lines = Vec::from_iter(rows.iter().map(|row| row.line));
        assert_eq!(lines, self.lines, "{context}");
        for (row, expected) in rows.iter().zip(expected) {
            match &row.outcome {
                Some(of) => {
                    assert!(may_fail && of.result == ImportResult::Failed, "{row:?}, {context}")
                }
                None => assert_eq!(shown(&row.entry), *expected, "{context}"),
            }
        }
    }

    fn check_with_and_without_options(mut self, seed: u64, expected: &[String]) {
        let options = std::mem::take(&mut self.options);
        let may_fail = !Writer::new(seed).is_ordinary;
        let encoding = options.encoding.filter(|_| may_fail);
        self.check(
            seed,
            FormatOptions { encoding, ..FormatOptions::default() },
            expected,
            may_fail,
        );
        self.check(seed, options, expected, false);
    }
}

impl Person {
    fn shown(&self) -> String {
        format!("{} {} {}", self.address, self.password, self.name)
    }
}

fn plaintext_defaults(format: FormatOptions) -> Defaults {
    Defaults { scheme: Some("PLAIN".to_owned()), format, ..Defaults::default() }
}

impl Writer {
    fn new(seed: u64) -> Writer {
        let (mut random, is_ordinary) = (StdRng::seed_from_u64(seed), seed < SEEDS / 4);
        let locales = [
            (UTF_8, "Zoë李"),
            (UTF_16LE, "Dvořák"),
            (WINDOWS_1252, "Müller"),
            (WINDOWS_1251, "Александра Петрова"),
            (SHIFT_JIS, "やまだ"),
        ];
        let count = if is_ordinary { 2 } else { locales.len() };
        let (encoding, word) = locales[random.random_range(0..count)];
        Writer { random, encoding, word, is_ordinary }
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.random.random_range(0..items.len())]
    }

    fn content(&mut self) -> String {
        let pieces = [self.pick(&PIECES), self.pick(&PIECES)].concat();
        match (self.is_ordinary, self.random.random_bool(0.3)) {
            (true, _) => format!("{}{}", self.word, pieces.replace(['\\', '\t', '@'], "/")),
            (false, true) => format!("{pieces} {}", self.word),
            (false, false) => pieces,
        }
    }

    fn remark(&mut self) -> String {
        let content = self.content();
        format!("{content}{}", self.pick(&["", "\nmore", "\n\n# more"]))
    }

    fn people(&mut self) -> Vec<Person> {
        let count = self.pick(&[1, 2, 5, 9]);
        let person = |number: usize| Person {
            address: format!("{}{number}@a.test", self.pick(&["u", "o'neil", "a.b-c"])),
            password: self.content(),
            name: self.content(),
        };
        (0..count).map(person).collect()
    }

    /// Writes a header row and records, with the columns in any order.
    fn table(&mut self, rows: &[Vec<String>]) -> Sheet {
        let mut order = Vec::from_iter(0..rows[0].len());
        order.shuffle(&mut self.random);
        let (separator, quotes_all) = (self.pick(&SEPARATORS), self.random.random_bool(0.3));
        // Only `--dialect sql` tells the unbalanced quotes of `mysql --batch` from damage.
        let is_batch =
            separator == '\t' && quotes_all && !rows.concat().concat().contains(['"', '\t', '\\']);
        let write = |cell: &str| match quotes_all || cell.contains([separator, '"', '\n']) {
            _ if is_batch => cell.replace('\n', "\\n"),
            true => format!("\"{}\"", cell.replace('"', "\"\"")),
            false => cell.to_owned(),
        };
        let (mut text, mut lines) = (self.pick(&["", "Staff\n\n"]).to_owned(), Vec::new());
        for row in rows {
            lines.push(text.matches('\n').count() + 1);
            let cells = Vec::from_iter(order.iter().map(|at| write(&row[*at])));
            text += &cells.join(&separator.to_string());
            text += self.pick(&["\n", "\n", "\n\n"]);
        }
        let mut sheet = self.save(&text, lines.split_off(1));
        sheet.options.dialect = Some(if is_batch { Dialect::Sql } else { Dialect::Csv });
        sheet
    }

    fn save(&mut self, text: &str, lines: Vec<usize>) -> Sheet {
        let text = text.replace('\n', self.pick(&["\n", "\r\n", "\r"]));
        let marked = format!("\u{feff}{text}");
        let bytes = match self.encoding == UTF_16LE {
            true => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            false => self.encoding.encode(&text).0.into_owned(),
        };
        let options = FormatOptions {
            encoding: Some(self.encoding),
            commented_rows: Some(CommentedRows::Read),
            ..FormatOptions::default()
        };
        Sheet { bytes, lines, options }
    }
}

fn shown(entry: &Entry) -> String {
    match entry {
        Entry::Account(account) => {
            let password = match &account.password {
                Some(ImportedSecret::Plaintext(password)) => password.reveal(),
                _ => "",
            };
            let name = account.name.as_deref().unwrap_or_default();
            format!("{} {password} {name}", account.address)
        }
        Entry::Alias { address, targets, .. } => {
            let targets = Vec::from_iter(targets.iter().map(ToString::to_string));
            format!("{address} {}", targets.join(" "))
        }
        other => format!("{other:?}"),
    }
}

#[test]
fn generated_account_tables_are_read_exactly_or_name_the_line() {
    for seed in 0..SEEDS {
        let (people, sheet) = Sheet::of_people(seed);
        let expected = Vec::from_iter(people.iter().map(Person::shown));
        sheet.check_with_and_without_options(seed, &expected);
    }
}

#[test]
fn generated_alias_tables_are_read_exactly_or_name_the_line() {
    for seed in 0..SEEDS {
        let mut writer = Writer::new(seed);
        let titles = writer.pick(&[["address", "goto", "notes"], ["Source", "Destination", "id"]]);
        let (mut rows, mut expected) = (vec![titles.map(str::to_owned).to_vec()], Vec::new());
        for alias in writer.people() {
            let targets = Vec::from_iter(writer.people().into_iter().map(|one| one.address));
            expected.push(format!("{} {}", alias.address, targets.join(" ")));
            let targets = targets.join(writer.pick(&[",", ", ", ";", " "]));
            rows.push(vec![alias.address, targets, writer.content()]);
        }
        writer.table(&rows).check_with_and_without_options(seed, &expected);
    }
}

#[test]
fn generated_passwd_files_are_read_exactly_or_name_the_line() {
    for seed in 0..SEEDS {
        let mut writer = Writer::new(seed);
        let (mut text, mut lines, mut expected) = (String::new(), Vec::new(), Vec::new());
        for mut one in writer.people() {
            // The format has no escapes.
            one.password = one.password.replace(':', ".");
            one.name = one.name.replace([':', ','], ".");
            text += writer.pick(&["", "\n", "# new staff\n"]);
            lines.push(text.matches('\n').count() + 1);
            let prefix = writer.pick(&["", "{PLAIN}"]);
            let ids = writer.pick(&[":", "5000:5000", "vmail:vmail"]);
            let end = writer.pick(&["", ":::", ",,,:/srv/u::userdb_mail=maildir:~/mail"]);
            text += &format!("{}:{prefix}{}:{ids}:{}{end}\n", one.address, one.password, one.name);
            expected.push(one.shown());
        }
        writer.save(&text, lines).check_with_and_without_options(seed, &expected);
    }
}

#[test]
fn damaged_files_yield_rows_at_their_lines_and_no_account_twice() {
    let mut imported = 0;
    for seed in 0..SEEDS * 3 {
        let (_, Sheet { mut bytes, options, .. }) = Sheet::of_people(seed / 3);
        let mut random = StdRng::seed_from_u64(seed);
        if seed.is_multiple_of(10) {
            bytes.fill_with(|| random.random_range(1..=u8::MAX));
        }
        for _ in 0..=seed % 4 {
            let end = random.random_range(0..=bytes.len());
            let start = end.saturating_sub(random.random_range(0..4));
            let inserted: Vec<u8> = match random.random_range(0..4_u8) {
                0 => vec![random.random()],
                1 => vec![b'\n'],
                2 => PIECES[random.random_range(0..PIECES.len())].into(),
                _ => bytes[start / 2..].to_vec(),
            };
            bytes = [&bytes[..start], &inserted[..], &bytes[end..]].concat();
        }
        for format in [FormatOptions::default(), options] {
            let Ok(text) = decode(&bytes, &format) else {
                continue;
            };
            let lines = Vec::from_iter(text.lines());
            let mut accounts = HashSet::new();
            for row in parse(&bytes, &plaintext_defaults(format)).unwrap_or_default().rows {
                assert!(!lines[row.line - 1].is_empty(), "seed {seed}: {row:?}");
                if let (Entry::Account(account), None) = (&row.entry, &row.outcome) {
                    assert!(accounts.insert(account.address.to_lowercase()), "seed {seed}");
                    imported += 1;
                }
            }
        }
    }
    assert!(imported > SEEDS, "only {imported} accounts were read");
}
