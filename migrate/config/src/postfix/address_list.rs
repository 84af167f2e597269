//! Splits the value of an alias entry, which is an address list (RFC 822 §6.1).
//!
//! Unlike a parser of headers, Postfix also takes white space as a separator, except within the
//! display name before `<`.

/// Returns the items of the list, without display names, comments and group names. Quoted strings
/// keep their quotes.
pub(super) fn split(text: &str) -> Result<Vec<String>, String> {
    let (mut items, mut word) = (Vec::<String>::new(), String::new());
    // The items from this index on are a display name if `<` or `:` follows.
    let mut phrase_start = 0;
    let (mut is_quoted, mut comment_depth) = (false, 0_usize);
    let mut chars = text.chars().chain([',']);
    while let Some(c) = chars.next() {
        match c {
            '\\' if comment_depth > 0 => {
                chars.next();
            }
            '\\' => word.extend(is_quoted.then_some(c).into_iter().chain(chars.next())),
            '(' if !is_quoted => comment_depth += 1,
            ')' if comment_depth > 0 => comment_depth -= 1,
            _ if comment_depth > 0 => {}
            '"' => {
                is_quoted = !is_quoted;
                word.push(c);
            }
            _ if is_quoted => word.push(c),
            // A colon also occurs in `:include:`, in commands, in paths and in address literals.
            ':' if word.is_empty() || word.contains([':', '|', '/', '[']) => word.push(c),
            '<' | ':' => {
                word.clear();
                items.truncate(phrase_start);
            }
            ' ' | '\t' if word.ends_with(['@', ':']) => {}
            '@' if word.is_empty() && items.len() > phrase_start => {
                word = items.pop().unwrap_or_default() + "@";
            }
            ' ' | '\t' | ',' | ';' | '>' => {
                if !word.is_empty() {
                    items.push(std::mem::take(&mut word));
                }
                if !c.is_whitespace() {
                    phrase_start = items.len();
                }
            }
            _ => word.push(c),
        }
    }
    match word.is_empty() && comment_depth == 0 {
        true => Ok(items),
        false => Err("a quote or parenthesis is not closed".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected items are those to which Postfix 3.7 delivers.
    #[test]
    fn display_names_and_comments_are_not_targets() {
        for (text, expected) in [
            ("Anna <cole@p.test>", "cole@p.test"),
            ("cole@p.test (Anna, (x) y)", "cole@p.test"),
            ("x@p.test Anna B <c@p.test> y@p.test", "c@p.test,y@p.test"),
            (r#""B, A" <c@p.test>, "a b"@p.test"#, r#"c@p.test,"a b"@p.test"#),
            ("team: x@p.test, y@p.test;", "x@p.test,y@p.test"),
            ("x@p.test; y@p.test", "x@p.test,y@p.test"),
            ("x @ p.test", "x@p.test"),
            ("anna # old", "anna,#,old"),
            (r"\root", "root"),
            (":include:/etc/list", ":include:/etc/list"),
        ] {
            assert_eq!(split(text).unwrap().join(","), expected);
        }
    }

    #[test]
    fn an_unclosed_quote_or_comment_is_an_error() {
        assert!(split("a, \"b, c").is_err() && split("a (b, c").is_err());
    }
}
