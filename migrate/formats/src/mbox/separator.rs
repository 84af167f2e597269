//! The `From ` line before each message (RFC 4155 Appendix A).

use mailrook_mime::parse_date;
use mailrook_types::Timestamp;

/// Starts of month names in western European locales that would not be read correctly as English.
#[rustfmt::skip]
const LOCAL_MONTHS: [(&str, &[&str]); 12] = [
    ("Jan", &["jän", "ene", "gen"]), ("Feb", &["fév", "fev"]), ("Mar", &["mär", "mrz", "mrt"]),
    ("Apr", &["avr", "abr"]), ("May", &["mai", "mag", "mei", "maj"]), ("Jun", &["juin", "giu"]),
    ("Jul", &["juil", "lug"]), ("Aug", &["aoû", "ago"]), ("Sep", &["set"]),
    ("Oct", &["okt", "ott", "out"]), ("Nov", &["marras"]), ("Dec", &["dez", "déc", "dic", "des"]),
];

/// Maximum number of words in a separator: pipermail's sender, a date with a zone, and UUCP's
/// `remote from host`.
const WORDS_MAX: usize = 12;

/// Program that wrote a separator line; only programs that need special handling are distinguished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// `From - date` or only `From `. The date is that of the download or of the last compaction.
    Thunderbird,
    /// `From 123@xxx date`.
    Takeout,
    Other,
}

pub(super) fn origin(line: &[u8]) -> Origin {
    match words(line).first().map(|sender| sender.strip_suffix("@xxx").ok_or(sender)) {
        None => Origin::Thunderbird,
        Some(Err(sender)) if sender == "-" => Origin::Thunderbird,
        Some(Ok(id)) if id.bytes().all(|byte| byte.is_ascii_digit()) => Origin::Takeout,
        Some(_) => Origin::Other,
    }
}

/// Parses the date: as by ctime(3), with a zone before or after the year, or as in RFC 5322.
/// Without a zone it is in UTC.
pub(super) fn date(line: &[u8]) -> Option<Timestamp> {
    let words = words(line);
    // The sender may be missing, or contain spaces.
    (3..words.len()).find_map(|at| {
        let word = |at: usize| words.get(at).map_or("", String::as_str);
        let (time, next, last) = (word(at), word(at + 1), word(at + 2));
        // A line that continues after the date is body text.
        if !time.contains(':') || words.len() > at + 4 {
            return None;
        }
        let (month, day) = (english_month(word(at - 2)), word(at - 1));
        let text = match (is_year(next), is_year(last)) {
            (true, _) => format!("{day} {month} {next} {time} {last}"),
            (_, true) => format!("{day} {month} {last} {time} {next}"),
            _ => format!("{} {next}", words[at - 3..=at].join(" ")),
        };
        Some(parse_date(text.as_bytes())?.at)
    })
}

/// True if the line has a date and time as a program writes them, in any language.
pub(super) fn has_timestamp(line: &[u8]) -> bool {
    let words = words(line);
    let text = words.join(" ");
    let has_year = text.split(|c: char| !c.is_ascii_digit()).any(is_year);
    let mut numbers = text.split(|c: char| !matches!(c, '0'..='9' | ':' | '.'));
    let has_seconds = numbers.any(|number| is_time(number, 3));
    let ends_like_ctime =
        matches!(&words[..], [_, _, _, .., time, year] if is_time(time, 2) && is_year(year));
    let is_prose = words.len() > WORDS_MAX || line.trim_ascii_end().ends_with(b":");
    !is_prose
        && ((has_year && has_seconds)
            || ends_like_ctime
            || (has_sender(line) && date(line).is_some()))
}

/// True if the first word after `From` is an address, or a usual substitute for one.
pub(super) fn has_sender(line: &[u8]) -> bool {
    words(line).first().is_some_and(|sender| {
        sender.contains('@') || matches!(sender.as_str(), "-" | "<>" | "MAILER-DAEMON")
    })
}

fn is_year(word: &str) -> bool {
    word.len() == 4 && word.bytes().all(|byte| byte.is_ascii_digit())
}

/// True if the word starts with `parts` numbers of one or two digits, as `9:00:00` does.
fn is_time(word: &str, parts: usize) -> bool {
    let is_number = |part: &&str| part.len() <= 2 && part.parse::<u8>().is_ok();
    word.split([':', '.']).take_while(is_number).count() >= parts
}

fn english_month(name: &str) -> &str {
    let lower = name.to_lowercase();
    let known = LOCAL_MONTHS
        .into_iter()
        .find(|(_, starts)| starts.iter().any(|start| lower.starts_with(*start)));
    known.map_or(name, |(english, _)| english)
}

/// True if the text starts with a header field name: printable ASCII up to a colon
/// (RFC 5322 §3.6.8).
pub fn starts_with_field(text: &[u8]) -> bool {
    let is_name = |byte: &&u8| byte.is_ascii_graphic() && **byte != b':';
    let name = text.iter().take_while(is_name).count();
    name > 0 && text.get(name) == Some(&b':')
}

/// Returns the words after `From` in a separator line.
fn words(line: &[u8]) -> Vec<String> {
    let line = String::from_utf8_lossy(line);
    line.split_whitespace().skip(1).map(str::to_owned).collect()
}
