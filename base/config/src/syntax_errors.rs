//! Friendlier syntax errors. The TOML parser's own messages give neither the key nor a fix.

use std::ops::Range;

/// Typographic quotation marks, as inserted by word processors and web pages.
const TYPOGRAPHIC: [char; 9] = ['“', '”', '„', '‟', '«', '»', '‘', '’', '‚'];

/// Explains the syntax error at `span` of `text`; `message` is the TOML parser's message.
/// The parser has no error kinds, so only its message identifies a duplicate key.
pub fn explain_syntax_error(text: &str, span: Option<Range<usize>>, message: &str) -> String {
    let said = || message.replace('\n', ", ");
    let Some((line, wrong)) = span.and_then(|span| {
        let number = text.get(..span.start)?.matches('\n').count();
        Some((number, text.get(span)?))
    }) else {
        return said();
    };
    let lines: Vec<&str> = text.lines().collect();
    let content = lines.get(line).copied().unwrap_or_default();
    // Inside a correctly quoted string, typographic quotes are ordinary text.
    if content.contains(TYPOGRAPHIC) && !message.starts_with("duplicate") {
        return "this line has typographic quotation marks; use plain ones: \"…\"".to_owned();
    }
    if message.starts_with("duplicate key") {
        return find_duplicate(&lines, line, wrong);
    }
    if let Some(space) = unicode_space(content) {
        return format!(
            "this line has a no-break space or another invisible character (U+{:04X}); use a plain space",
            u32::from(space)
        );
    }
    unquoted(content).map_or_else(said, without_quotes)
}

/// Finds a space that TOML does not allow, outside of strings and comments.
fn unicode_space(line: &str) -> Option<char> {
    let outside = line.split(['"', '\'']).step_by(2).flat_map(str::chars);
    outside
        .take_while(|c| *c != '#')
        .find(|c| (c.is_whitespace() && !c.is_ascii()) || matches!(c, '\u{200b}' | '\u{2060}'))
}

/// Returns the line's value if it lacks quotes. The parser mistakes `info` for the number `inf`.
fn unquoted(line: &str) -> Option<&str> {
    let value = line.split_once('=')?.1;
    let value = value.split('#').next()?.trim();
    let begins = value.starts_with(|c: char| c.is_alphanumeric() || "/*.".contains(c));
    let is_number = value.bytes().all(|byte| byte.is_ascii_digit() || b"_.+-".contains(&byte));
    (begins && !is_number && !value.contains('"')).then_some(value)
}

fn without_quotes(value: &str) -> String {
    match value.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" => format!("{value} is not a valid value; use true"),
        "false" | "no" | "off" => format!("{value} is not a valid value; use false"),
        _ => format!("{value} must be quoted: \"{value}\""),
    }
}

/// Describes a duplicate key or table, with the line of the first one.
fn find_duplicate(lines: &[&str], line: usize, name: &str) -> String {
    let here = lines.get(line).copied().unwrap_or_default();
    let before = &lines[..line.min(lines.len())];
    if let Some(header) = table_header(here) {
        let first = before.iter().position(|other| table_header(other) == Some(header));
        return match first {
            Some(first) => format!(
                "table {header} is already defined on line {}; merge the two tables",
                first + 1
            ),
            None => format!("{header} is already defined in another form"),
        };
    }
    let key = key_of_line(here).unwrap_or(name);
    let section = before.iter().rposition(|other| table_header(other).is_some());
    let section = section.map_or(0, |at| at + 1);
    let first = before[section..].iter().position(|other| key_of_line(other) == Some(key));
    match first {
        Some(first) => {
            format!("{key} is already set on line {}; remove one of them", section + first + 1)
        }
        None => format!("{key} is already set; remove one of them"),
    }
}

/// Returns the table header on a line, such as `[smtp]` or `[[hook]]`.
fn table_header(line: &str) -> Option<&str> {
    let line = line.trim();
    let end = line.starts_with('[').then(|| line.rfind(']'))??;
    Some(&line[..=end])
}

/// Returns the key that a line sets.
pub fn key_of_line(line: &str) -> Option<&str> {
    let line = line.trim_start();
    let key = (!line.starts_with(['#', '['])).then(|| line.split_once('='))??.0;
    Some(key.trim().trim_matches('"'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_no_comment_and_no_header() {
        assert_eq!(key_of_line("  data_dir = \"/x\""), Some("data_dir"));
        for line in ["# data_dir = 1", "[a=b]", "data_dir", ""] {
            assert_eq!(key_of_line(line), None, "{line}");
        }
        assert_eq!(table_header(" [[hook]] # one"), Some("[[hook]]"));
        assert_eq!(table_header("a = [1]"), None);
    }

    #[test]
    fn words_and_addresses_need_quotes_and_numbers_do_not() {
        for value in ["info", "50MB", "/srv/mail", "192.0.2.1:25", "True"] {
            assert_eq!(unquoted(&format!("x = {value} # why")), Some(value));
        }
        for line in ["x = 5", "x = 1_000_", "x = \"a", "x = [a]", "x"] {
            assert_eq!(unquoted(line), None, "{line}");
        }
    }

    #[test]
    fn a_no_break_space_is_named() {
        for text in
            ["user\u{a0}= \"a\"", "user =\u{a0}\"a\"", "\u{a0}user = \"a\"", "user = \"a\"\u{a0}"]
        {
            let error = crate::Config::parse(text, "/m.toml".as_ref()).unwrap_err();
            assert!(error.to_string().contains("U+00A0"), "{text}: {error}");
        }
        assert_eq!(unicode_space("user = \"\u{a0}\" x # \u{a0}"), None);
    }
}
