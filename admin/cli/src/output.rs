//! Human-readable output (aligned tables) and JSON output. There are no colours, so pipes and
//! terminals get the same text.

use std::{
    io::{self, Write},
    sync::OnceLock,
};

pub use mailrook_admin_api::counted;
use mailrook_types::ShardId;
use serde::Serialize;
use unicode_width::UnicodeWidthStr;

use crate::json_names::to_json;

/// First error in writing to standard output. Global, because all writers share that stream.
static FAILURE: OnceLock<io::Error> = OnceLock::new();

/// Maximum width to which a column is padded. A longer cell shifts the rest of its own row only.
const COLUMN_WIDTH_MAX: usize = 100;

/// Prints results as text or as JSON.
#[derive(Clone, Copy, Debug)]
pub struct Output {
    json: bool,
}

impl Output {
    /// Creates an output that prints JSON if `json` is set, and text otherwise.
    pub const fn new(json: bool) -> Output {
        Output { json }
    }

    /// True if the output is JSON.
    pub const fn is_json(&self) -> bool {
        self.json
    }

    /// Prints `value` as JSON, or the result of `text`, depending on the mode.
    pub fn print(&self, value: &impl Serialize, text: impl FnOnce() -> String) {
        if self.json {
            self.raw(&(to_json(value) + "\n"));
        } else {
            let text = escaped_lines(&text());
            let end = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
            self.raw(&format!("{text}{end}"));
        }
    }

    /// Prints `text` verbatim.
    pub fn raw(&self, text: &str) {
        let mut stdout = io::stdout().lock();
        let written = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
        if let Err(error) = written {
            // Keep only the first error, which is the cause.
            let _ = FAILURE.set(error);
        }
    }

    /// True if a write to standard output has failed.
    pub fn has_failed(&self) -> bool {
        FAILURE.get().is_some()
    }

    /// Returns the error that caused output to be lost. A broken pipe is ignored, because it means
    /// that the reader stopped reading on purpose.
    pub fn loss(&self) -> Option<&'static io::Error> {
        let error = FAILURE.get()?;
        (error.kind() != io::ErrorKind::BrokenPipe).then_some(error)
    }

    /// Writes untrusted bytes unescaped, for redirection to a file or another program.
    pub fn octets(&self, octets: &[u8]) -> io::Result<()> {
        let mut stdout = io::stdout().lock();
        stdout.write_all(octets).and_then(|()| stdout.flush())
    }

    /// Prints a warning to standard error.
    pub fn warn(&self, text: &str) {
        let line = if self.json {
            serde_json::json!({ "warning": text }).to_string()
        } else {
            format!("mailrook: warning: {}", escaped_lines(text))
        };
        let _ = writeln!(io::stderr(), "{line}");
    }

    /// Prints an error to standard error.
    pub fn error(&self, text: &str) {
        let line = if self.json {
            serde_json::json!({ "error": text }).to_string()
        } else {
            format!("mailrook: {}", escaped_lines(text))
        };
        let _ = writeln!(io::stderr(), "{line}");
    }
}

/// Returns the display name of a shard: its number, or `meta`.
pub fn shard_name(shard: ShardId) -> String {
    match shard {
        ShardId::META => "meta".to_owned(),
        shard => shard.to_string(),
    }
}

/// Formats a table with aligned columns and right-aligned numbers, or returns `empty` if there are
/// no rows. Cells may contain untrusted text, so control characters are escaped.
pub fn table(heads: &[&str], rows: &[Vec<String>], empty: &str) -> String {
    if rows.is_empty() {
        return empty.to_owned();
    }
    let escape_row = |row: &Vec<String>| row.iter().map(|cell| escaped(cell)).collect();
    let rows: Vec<Vec<String>> = rows.iter().map(escape_row).collect();
    let width = |column: usize| {
        let cells = rows
            .iter()
            .filter_map(|row| row.get(column))
            .map(|cell| cell.width())
            .filter(|width| *width <= COLUMN_WIDTH_MAX);
        cells.chain([heads[column].width()]).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..heads.len()).map(width).collect();
    let is_number = |column: usize| {
        let mut cells = rows.iter().filter_map(|row| row.get(column));
        // Right-align counts and sizes, but not dates and names.
        let counts = |cell: &String| {
            cell.starts_with(|c: char| c.is_ascii_digit()) && !cell.contains([':', '@', '-'])
        };
        cells.all(|cell| cell == "-" || counts(cell))
    };
    let right: Vec<bool> = (0..heads.len()).map(is_number).collect();
    let line = |cells: &mut dyn Iterator<Item = &str>| {
        let mut text = String::new();
        for (column, cell) in cells.enumerate() {
            let gap = widths[column].saturating_sub(cell.width());
            let (before, after) = if right[column] { (gap, 0) } else { (0, gap) };
            text += &format!("{}{cell}{}  ", " ".repeat(before), " ".repeat(after));
        }
        format!("{}\n", text.trim_end())
    };
    let mut text = line(&mut heads.iter().copied());
    for row in &rows {
        text += &line(&mut row.iter().map(String::as_str));
    }
    text
}

/// Escapes control and bidirectional formatting characters, as in `\u{202e}`.
pub(crate) fn escaped(text: &str) -> String {
    escaped_except(text, &[])
}

/// Escapes multi-line text that may contain untrusted names, keeping newlines and tabs.
pub(crate) fn escaped_lines(text: &str) -> String {
    escaped_except(text, &['\n', '\t'])
}

fn escaped_except(text: &str, kept: &[char]) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        // Unicode's Bidi_Control (UAX #9 §2), and the line and paragraph separators.
        let reorders = matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        match (reorders || c.is_control()) && !kept.contains(&c) {
            true => safe.extend(c.escape_unicode()),
            false => safe.push(c),
        }
    }
    safe
}

/// Formats the properties of one object, one per line.
pub(crate) fn fields(rows: &[(&str, String)]) -> String {
    let lines = rows.iter().map(|(name, value)| format!("{name:<18}{value}"));
    lines.collect::<Vec<_>>().join("\n")
}

/// Formats a size for display: `1.5 MB`.
pub fn human_bytes(bytes: u64) -> String {
    const UNITS: [(&str, u64); 4] =
        [("TB", 1_000_000_000_000), ("GB", 1_000_000_000), ("MB", 1_000_000), ("KB", 1_000)];
    match UNITS.iter().find(|(_, factor)| bytes >= *factor) {
        Some((unit, factor)) => {
            // Compute tenths with integers, so that rounding is the same on all platforms.
            let tenths = bytes / (factor / 10);
            format!("{}.{} {unit}", tenths / 10, tenths % 10)
        }
        None => format!("{bytes} B"),
    }
}

/// Collapses untrusted text to one line without control characters, truncated to `chars_max`
/// characters.
pub fn one_line(text: &str, chars_max: usize) -> String {
    let words = text.split(|c: char| c.is_control() || c.is_whitespace());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let line = escaped(&words.join(" "));
    match line.char_indices().nth(chars_max) {
        Some((cut, _)) => format!("{}…", line[..cut].trim_end()),
        None => line,
    }
}

/// Formats an optional limit; `-` if there is none.
pub fn bound(value: Option<u64>, show: impl Fn(u64) -> String) -> String {
    value.map_or("-".to_owned(), show)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aligns() {
        let rows = vec![
            vec!["ä@b".to_owned(), "5".to_owned()],
            vec!["long@b".to_owned(), "1200".to_owned()],
        ];
        assert_eq!(table(&["USER", "N"], &rows, ""), "USER       N\nä@b        5\nlong@b  1200\n");
        assert_eq!(table(&["USER"], &[], "nobody"), "nobody");
    }

    #[test]
    fn one_long_cell_does_not_widen_the_other_rows() {
        let long = "a".repeat(COLUMN_WIDTH_MAX + 1);
        let rows = [long.as_str(), "b"].map(|name| vec![name.to_owned(), "x".to_owned()]);
        let expected = format!("NAME  V\n{long}  x\nb     x\n");
        assert_eq!(table(&["NAME", "V"], &rows, ""), expected);
    }

    #[test]
    fn table_escapes_controls_and_aligns_by_display_width() {
        let row = |name: &str| vec![name.to_owned(), "x".to_owned()];
        let rows = [row("a\u{202e}\n"), row("受信箱"), row("e\u{301}")];
        let lines = [
            "NAME            V",
            "a\\u{202e}\\u{a}  x",
            "受信箱          x",
            "e\u{301}               x",
        ];
        assert_eq!(table(&["NAME", "V"], &rows, ""), lines.join("\n") + "\n");
        assert_eq!(escaped_lines("a\u{202e}\n\tb"), "a\\u{202e}\n\tb");
        assert_eq!(one_line("a\u{2067}b", 99), "a\\u{2067}b");
    }

    #[test]
    fn what_others_wrote_stays_on_its_line() {
        assert_eq!(
            one_line("450 4.2.1 \x1b[2J later\r\n450 or\tnever", 99),
            "450 4.2.1 [2J later 450 or never"
        );
        assert_eq!(one_line("über alles", 4), "über…");
        assert_eq!(one_line("über", 4), "über");
    }

    #[test]
    fn large_counts_have_groups() {
        for (count, text) in [
            (0, "0 jobs"),
            (1, "1 job"),
            (999, "999 jobs"),
            (1_000, "1,000 jobs"),
            (1_234_567, "1,234,567 jobs"),
        ] {
            assert_eq!(counted(count, "job", "jobs"), text);
        }
    }

    #[test]
    fn bytes_are_read_at_a_glance() {
        for (bytes, text) in [(0, "0 B"), (999, "999 B"), (1500, "1.5 KB"), (50_000_000, "50.0 MB")]
        {
            assert_eq!(human_bytes(bytes), text);
        }
    }
}
