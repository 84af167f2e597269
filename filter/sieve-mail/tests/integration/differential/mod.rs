//! Generated scripts and messages give the same result as Pigeonhole's `sieve-test`, from Debian's
//! `dovecot-sieve`.
//!
//! The cases come from `grammar.txt`, which leaves out the differences that
//! docs/reference/standards.md lists. A failure prints each differing case, reduced, with its seed.
//! `MAILROOK_SIEVE_SEED` sets the first seed, and `MAILROOK_SIEVE_CASES` the number of cases of
//! each test.

mod case;
mod grammar;
mod ours;
mod pigeonhole;

use std::{collections::BTreeSet, env};

use self::{
    case::{Case, Mode},
    grammar::Grammar,
    pigeonhole::Pigeonhole,
};

/// Factor for the number of cases under `MAILROOK_LONG`.
const LONG_FACTOR: u64 = 20;

/// Number of differing cases after which a test stops.
const DIFFERENCES_MAX: usize = 20;

/// Result of a case: one line for each action or message.
type Observation = BTreeSet<String>;

const COMPILE_ERROR: &str = "compile error";
const RUNTIME_ERROR: &str = "runtime error";

#[test]
#[ignore = "needs --system"]
fn actions_and_flags_match_pigeonhole() {
    let kinds = compare(Mode::Actions, 250);
    for kind in ["store", "redirect", "reject", "vacation", "notify", "runtime"] {
        assert!(kinds.contains(kind), "no case had a {kind}");
    }
}

#[test]
#[ignore = "needs --system"]
fn edited_headers_and_sent_mail_match_pigeonhole() {
    let kinds = compare(Mode::Messages, 100);
    for kind in ["stored", "redirected", "sent"] {
        assert!(kinds.contains(kind), "no case {kind} a message");
    }
}

#[test]
#[ignore = "needs --long"]
fn damaged_scripts_compile_only_if_pigeonhole_compiles_them() {
    let kinds = compare(Mode::Syntax, 200);
    assert!(kinds.contains("compile") && kinds.contains("accepted"));
}

/// Runs the cases, and returns the first words of all that was observed.
fn compare(mode: Mode, quick_count: u64) -> BTreeSet<String> {
    let number = |name| Some(env::var(name).ok()?.parse::<u64>().expect("a number"));
    let factor = env::var_os("MAILROOK_LONG").map_or(1, |_| LONG_FACTOR);
    let count = number("MAILROOK_SIEVE_CASES").unwrap_or(quick_count * factor);
    let first = number("MAILROOK_SIEVE_SEED").unwrap_or(0);
    let (grammar, pigeonhole) = (Grammar::load(), Pigeonhole::new());
    let observe = |case: &Case| Some((ours::observe(case), pigeonhole.observe(case)?));
    let differs = |case: &Case| observe(case).is_some_and(|(ours, theirs)| ours != theirs);
    let (mut kinds, mut differences, mut crashes) = (BTreeSet::new(), Vec::new(), 0);
    for seed in first..first + count {
        let case = Case::generate(&grammar, mode, seed);
        let Some((ours, theirs)) = observe(&case) else {
            crashes += 1;
            continue;
        };
        kinds.extend(theirs.iter().filter_map(|line| Some(line.split(' ').next()?.to_owned())));
        if ours == theirs {
            continue;
        }
        let case = case.reduce(differs);
        let (ours, theirs) = observe(&case).unwrap_or((ours, theirs));
        differences.push(format!(
            "--- seed {seed}\n{case}\nonly Mailrook:   {:?}\nonly Pigeonhole: {:?}\n",
            Vec::from_iter(ours.difference(&theirs)),
            Vec::from_iter(theirs.difference(&ours)),
        ));
        if differences.len() == DIFFERENCES_MAX {
            break;
        }
    }
    assert!(differences.is_empty(), "\n{}", differences.concat());
    assert!(crashes <= count / 20, "sieve-test crashed {crashes} times");
    kinds
}

/// Text as `sieve-test` lists it: shortened, and with `?` for control characters.
fn listed(text: &str) -> String {
    let visible = |c: char| if c.is_control() { '?' } else { c };
    let text = &text[..text.floor_char_boundary(100)];
    text.chars().map(visible).collect()
}

/// Flags as a set, in which case does not count.
fn flag_set<'a>(flags: impl Iterator<Item = &'a str>) -> String {
    let flags: BTreeSet<String> = flags.map(str::to_ascii_lowercase).collect();
    Vec::from_iter(flags).join(" ")
}

/// Decoded fields of a header, without those that Pigeonhole adds to mark its mail.
fn header_summary(message: &[u8]) -> String {
    let fields = mailrook_mime::parse_header_fields(message);
    let added = [&b"X-Sieve"[..], b"Message-ID: <dovecot-"];
    let fields = fields.filter(|field| !added.iter().any(|start| field.raw.starts_with(start)));
    let lines = fields.map(|field| {
        let name = String::from_utf8_lossy(field.name).to_lowercase();
        format!("{name}: {}", words(&mailrook_mime::decode_header(field.value)))
    });
    Vec::from_iter(lines).join(" | ")
}

/// Decoded subject of a vacation reply. That of a notification has no fixed default.
fn reply_subject(message: &[u8]) -> String {
    let value = |name| {
        let field = mailrook_mime::parse_header_fields(message).find(|field| field.has_name(name));
        words(&mailrook_mime::decode_header(field.map_or(&[], |field| field.value)))
    };
    match value("Auto-Submitted").starts_with("auto-replied") {
        true => value("Subject"),
        false => String::new(),
    }
}

/// Text without regard to folding and line endings.
fn words(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}
