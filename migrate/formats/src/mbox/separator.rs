//! The `From ` line before each message (RFC 4155 Appendix A).

use mailrook_mime::parse_date;
use mailrook_types::Timestamp;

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
    match words(line)
        .first()
        .map(|sender| sender.strip_suffix("@xxx").ok_or(sender))
    {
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
    let is_year = |word: &str| word.len() == 4 && word.bytes().all(|byte| byte.is_ascii_digit());
    // The sender may be missing, or contain spaces.
    (3..words.len()).find_map(|at| {
        let word = |at: usize| words.get(at).map_or("", String::as_str);
        let (time, next, last) = (word(at), word(at + 1), word(at + 2));
        // A line that continues after the date is body text.
        if !time.contains(':') || words.len() > at + 4 {
            return None;
        }
        let (month, day) = (word(at - 2), word(at - 1));
        let text = match (is_year(next), is_year(last)) {
            (true, _) => format!("{day} {month} {next} {time} {last}"),
            (_, true) => format!("{day} {month} {last} {time} {next}"),
            _ => format!("{} {next}", words[at - 3..=at].join(" ")),
        };
        Some(parse_date(text.as_bytes())?.at)
    })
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
