//! Rewriting of the mailbox names in a script, for an account that is migrated to another server.

use super::lexer::{Lexer, Token};
use super::{Argument, Node, parse};
use crate::diagnostic::{Diagnostic, Position};

/// Replaces each mailbox name in `source` for which `rename` returns a new one, and keeps all other
/// bytes. Names with variables are passed as they are written. A script with a syntax error is
/// returned unchanged.
pub fn rename_mailboxes(source: &[u8], rename: &dyn Fn(&[u8]) -> Option<Vec<u8>>) -> Vec<u8> {
    let mut starts = Vec::new();
    find_names(&parse(source).unwrap_or_default(), &mut starts);
    starts.sort_unstable();
    let (mut renamed, mut copied) = (Vec::new(), 0);
    for start in starts {
        let mut lexer = Lexer::new(&source[start..]);
        if let Ok((_, Token::String(name))) = lexer.next_token()
            && let Some(new) = rename(&name).filter(|new| *new != name)
        {
            renamed.extend_from_slice(&source[copied..start]);
            renamed.push(b'"');
            for byte in new {
                if matches!(byte, b'"' | b'\\') {
                    renamed.push(b'\\');
                }
                renamed.push(byte);
            }
            renamed.push(b'"');
            copied = start + lexer.offset();
        }
    }
    renamed.extend_from_slice(&source[copied..]);
    renamed
}

/// Lists the mailbox of each `fileinto` as it is written, with a flag that is true if the mailbox
/// must exist. Empty for a script with a syntax error.
pub fn filing_targets(source: &[u8]) -> Vec<(Vec<u8>, bool)> {
    let mut targets = Vec::new();
    find_targets(&parse(source).unwrap_or_default(), &mut targets);
    targets
}

/// Lists the strings that may name a mailbox, as they are written. The values of variables count
/// too. Empty for a script with a syntax error.
pub fn written_mailboxes(source: &[u8]) -> Vec<String> {
    located_mailboxes(source).into_iter().map(|(_, name)| name).collect()
}

/// Places each warning, given as a mailbox name and a message, at the first use of that name.
pub fn locate_mailbox_warnings(source: &[u8], warnings: Vec<(String, String)>) -> Vec<Diagnostic> {
    let names = located_mailboxes(source);
    let locate = |(name, message): (String, String)| {
        let offset = names.iter().filter(|it| it.1 == name).map(|it| it.0).min().unwrap_or(0);
        let line = memchr::memchr_iter(b'\n', &source[..offset]).count() as u32 + 1;
        Position { line, offset }.problem(message).locate(source)
    };
    warnings.into_iter().map(locate).collect()
}

/// Lists the [`written_mailboxes`], each with its offset.
fn located_mailboxes(source: &[u8]) -> Vec<(usize, String)> {
    let (nodes, mut starts) = (parse(source).unwrap_or_default(), Vec::new());
    find_names(&nodes, &mut starts);
    find_values(&nodes, &mut starts);
    let read = |start: usize| match Lexer::new(&source[start..]).next_token() {
        Ok((_, Token::String(name))) => Some((start, String::from_utf8(name).ok()?)),
        _ => None,
    };
    starts.into_iter().filter_map(read).collect()
}

/// Collects the offsets of the values of `set` (RFC 5229 §4).
fn find_values(nodes: &[Node], starts: &mut Vec<usize>) {
    for node in nodes {
        if node.name == "set"
            && let Some((at, Argument::String(_))) = node.arguments.last()
        {
            starts.push(at.offset);
        }
        find_values(node.block.as_deref().unwrap_or_default(), starts);
    }
}

fn find_targets(nodes: &[Node], targets: &mut Vec<(Vec<u8>, bool)>) {
    for node in nodes {
        if node.name == "fileinto"
            && let Some((_, Argument::String(name))) = node.arguments.last()
        {
            let has_fallback = node.arguments.iter().any(|(_, argument)| {
                matches!(argument, Argument::Tag(tag) if tag == "create" || tag == "specialuse")
            });
            targets.push((name.clone(), !has_fallback));
        }
        find_targets(node.block.as_deref().unwrap_or_default(), targets);
    }
}

/// Collects the offsets of the strings that name a mailbox.
fn find_names(nodes: &[Node], starts: &mut Vec<usize>) {
    for node in nodes {
        let count = node.arguments.len();
        let positional = match node.name.as_str() {
            // RFC 5228 §4.1, RFC 5490 §3.1.
            "fileinto" | "mailboxexists" => count.checked_sub(1),
            // RFC 5490 §3.4, RFC 8579 §3.
            "metadataexists" | "specialuse_exists" => count.checked_sub(2),
            // RFC 5490 §3.3.
            "metadata" => count.checked_sub(3),
            _ => None,
        };
        // RFC 8580 §3.
        let is_fcc =
            |(_, argument): &(_, Argument)| matches!(argument, Argument::Tag(tag) if tag == "fcc");
        let fcc = node.arguments.iter().position(is_fcc).map(|tag| tag + 1);
        match positional.or(fcc).and_then(|at| node.arguments.get(at)) {
            Some((at, Argument::String(_))) => starts.push(at.offset),
            Some((_, Argument::List(names))) => {
                starts.extend(names.iter().map(|(at, _)| at.offset))
            }
            _ => {}
        }
        find_names(&node.tests, starts);
        find_names(node.block.as_deref().unwrap_or_default(), starts);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mailbox_names_are_renamed() {
        let rename = |name: &[u8]| Some([name.strip_prefix(b"INBOX.")?, b"\""].concat());
        let script = r#"# fileinto "INBOX.a";
            if allof (mailboxexists ["INBOX.a", "b"], header :is "subject" "INBOX.a") {
                FileInto :flags "INBOX.a" :copy "INBOX.${c}"; }
            vacation :fcc "INBOX.d" "INBOX.a";"#;
        let expected = r#"# fileinto "INBOX.a";
            if allof (mailboxexists ["a\"", "b"], header :is "subject" "INBOX.a") {
                FileInto :flags "INBOX.a" :copy "${c}\""; }
            vacation :fcc "d\"" "INBOX.a";"#;
        let renamed = rename_mailboxes(script.as_bytes(), &rename);
        assert_eq!(String::from_utf8(renamed).unwrap(), expected);
        let broken = b"fileinto \"INBOX.a\"; }";
        assert_eq!(rename_mailboxes(broken, &rename), broken);
    }
}
