//! Splits a row of a table into cells (RFC 4180 §2).
//!
//! A cell may be a password, so no quote is dropped on a guess. Quotes that do not enclose a whole
//! cell are part of it, as in the output of `mysql --batch`, and one that is not closed is an error.
//!
//! The csv crate is not used: it accepts an unclosed quote, reads `"a"b` as `ab`, and splits
//! `, "a,b"` in two. It returns no raw cells, so a guard would have to parse the row again.

const UNCLOSED: &str =
    "a double quote is not closed; enclose the whole cell in quotes, and double those within it";

/// Content of a cell, without the quotes around it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cell {
    pub(crate) text: String,
    pub(crate) is_quoted: bool,
}

impl Cell {
    pub(crate) fn trimmed(&self) -> &str {
        self.text.trim()
    }
}

/// Reads the first row of `text`, and returns its cells, at least one, and the text after it.
pub(crate) fn read(mut text: &str, separator: char) -> Result<(Vec<Cell>, &str), &'static str> {
    let ends = [separator, '\n'];
    let mut cells = Vec::new();
    loop {
        let quoted = text.trim_start_matches(' ').strip_prefix('"');
        let (cell, is_quoted, rest) = match quoted.map(split_at_closing_quote).transpose()? {
            Some((content, rest)) if rest.is_empty() || rest.starts_with(ends) => {
                (content.replace("\"\"", "\""), true, rest)
            }
            Some((content, _)) if content.contains(ends) => return Err(UNCLOSED),
            _ => {
                let (cell, rest) = text.split_at(text.find(ends).unwrap_or(text.len()));
                (cell.to_owned(), false, rest)
            }
        };
        cells.push(Cell { text: cell, is_quoted });
        match rest.strip_prefix(separator) {
            Some(next) => text = next,
            None => return Ok((cells, rest.strip_prefix('\n').unwrap_or(rest))),
        }
    }
}

/// Like [`read`], for `mysql --batch` and PostgreSQL's `COPY`, which have escapes instead of quotes.
pub(super) fn read_escaped(text: &str) -> (Vec<Cell>, &str) {
    let (line, rest) = text.split_once('\n').unwrap_or((text, ""));
    let unescape = |part: &str| part.replace("\\t", "\t").replace("\\n", "\n");
    let cells = line.split('\t').map(|cell| Cell {
        text: Vec::from_iter(cell.split("\\\\").map(unescape)).join("\\"),
        is_quoted: false,
    });
    (cells.collect(), rest)
}

/// Splits at the first quote that is not doubled, and drops the spaces after it.
fn split_at_closing_quote(text: &str) -> Result<(&str, &str), &'static str> {
    let mut at = 0;
    loop {
        at += text[at..].find('"').ok_or(UNCLOSED)?;
        if !text[at + 1..].starts_with('"') {
            return Ok((&text[..at], text[at + 1..].trim_start_matches(' ')));
        }
        at += 2;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_quoted_cell_reads_back_unchanged() {
        let pieces = ["", "ä", "\"", ",", "\n", " "];
        for number in 0..6_usize.pow(4) {
            let cell = [1, 6, 36, 216].map(|unit| pieces[number / unit % 6]).concat();
            let text = format!("\"{0}\", \"{0}\" \nnext", cell.replace('"', "\"\""));
            let cell = Cell { text: cell, is_quoted: true };
            assert_eq!(read(&text, ','), Ok((vec![cell; 2], "next")));
        }
    }
}
