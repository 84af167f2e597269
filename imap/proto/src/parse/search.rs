//! SEARCH (RFC 9051 §6.4.4, RFC 3501 §6.4.4, RFC 5032, RFC 7162 §3.1.5, RFC 8474 §7, RFC 8514 §4.3), SORT and THREAD
//! (RFC 5256 §3, RFC 5267 §3).

use mailrook_types::SystemFlags;

use super::input::{Input, ParseResult};
use crate::{
    command::{
        ImapCommand, ResultRange, SearchCommand, SearchKey, SearchReturnOptions, SortCommand,
        SortCriterion, SortField, ThreadAlgorithm, ThreadCommand,
    },
    error::ParseError,
};

/// Maximum nesting depth of search keys, after flattening nested ORs. Far above what clients send;
/// it bounds the recursion when the search runs.
const DEPTH_MAX: usize = 50;
/// Maximum number of search keys, since each may be evaluated for every message. Clients use 2,000
/// keys to search for a long thread, which Dovecot also accepts.
const KEYS_MAX: usize = 2048;
/// Maximum number of pending operators and open parentheses: two for each search key.
const OPEN_MAX: usize = 2 * KEYS_MAX;

pub(super) fn search(input: &mut Input<'_>, by_uid: bool) -> ParseResult<ImapCommand> {
    let returns = returns(input, "search keys")?;
    unsaved(returns, keys_or_charset(input))
        .map(|key| ImapCommand::Search(SearchCommand { by_uid, returns, key }))
}

pub(super) fn sort(input: &mut Input<'_>, by_uid: bool) -> ParseResult<ImapCommand> {
    let returns = returns(input, "sort criteria")?;
    let arguments = |input: &mut Input<'_>| {
        let criteria = sort_criteria(input)?;
        input.expect_space("a charset")?;
        Ok((criteria, keys_in_charset(input)?))
    };
    unsaved(returns, arguments(input)).map(|(criteria, key)| {
        let search = SearchCommand { by_uid, returns, key };
        ImapCommand::Sort(SortCommand { search, criteria })
    })
}

pub(super) fn thread(input: &mut Input<'_>, by_uid: bool) -> ParseResult<ImapCommand> {
    input.expect_space("a threading algorithm")?;
    let algorithm = match input.word("a threading algorithm")?.as_str() {
        "ORDEREDSUBJECT" => ThreadAlgorithm::OrderedSubject,
        "REFERENCES" => ThreadAlgorithm::References,
        _ => return Err(ParseError::Unknown("threading algorithm")),
    };
    input.expect_space("a charset")?;
    let search = SearchCommand { by_uid, returns: None, key: keys_in_charset(input)? };
    Ok(ImapCommand::Thread(ThreadCommand { search, algorithm }))
}

/// Parses the space after the command's name, and `RETURN (…)` if present.
fn returns(input: &mut Input<'_>, next: &'static str) -> ParseResult<Option<SearchReturnOptions>> {
    input.expect_space(next)?;
    if !input.eat_word_and_space("RETURN") {
        return Ok(None);
    }
    let returns = result_options(input)?;
    input.expect_space(next)?;
    Ok(Some(returns))
}

/// Wraps a parse error if the search has the `SAVE` option.
fn unsaved<T>(returns: Option<SearchReturnOptions>, parsed: ParseResult<T>) -> ParseResult<T> {
    match parsed {
        Err(error) if returns.is_some_and(|returns| returns.save) => {
            Err(ParseError::SearchNotSaved(Box::new(error)))
        }
        parsed => parsed,
    }
}

/// Parses `(REVERSE DATE SUBJECT)`. Repeated fields are dropped, as they have no effect.
fn sort_criteria(input: &mut Input<'_>) -> ParseResult<Vec<SortCriterion>> {
    const EXPECTED: &str = "a sort criterion";
    let mut criteria: Vec<SortCriterion> = Vec::with_capacity(SortField::COUNT);
    input.list("sort criteria", false, |input| {
        let mut name = input.word(EXPECTED)?;
        let reverse = name == "REVERSE";
        if reverse {
            input.expect_space(EXPECTED)?;
            name = input.word(EXPECTED)?;
        }
        let field = match name.as_str() {
            "ARRIVAL" => SortField::Arrival,
            "CC" => SortField::Cc,
            "DATE" => SortField::Date,
            "FROM" => SortField::From,
            "SIZE" => SortField::Size,
            "SUBJECT" => SortField::Subject,
            "TO" => SortField::To,
            "DISPLAYFROM" => SortField::DisplayFrom,
            "DISPLAYTO" => SortField::DisplayTo,
            _ => return Err(ParseError::Unknown("sort criterion")),
        };
        if !criteria.iter().any(|known| known.field == field) {
            criteria.push(SortCriterion { field, reverse });
        }
        Ok(())
    })?;
    Ok(criteria)
}

fn keys_or_charset(input: &mut Input<'_>) -> ParseResult<SearchKey> {
    if input.eat_word_and_space("CHARSET") {
        return keys_in_charset(input);
    }
    keys(input, None)
}

fn keys_in_charset(input: &mut Input<'_>) -> ParseResult<SearchKey> {
    let label = input.text("a charset")?;
    // Decode an empty string to test whether the charset is supported.
    if mailrook_mime::decode_charset(&label, b"").is_none() {
        return Err(ParseError::BadCharset);
    }
    input.expect_space("search keys")?;
    let charset = Some(label).filter(|label| !label.eq_ignore_ascii_case("UTF-8"));
    keys(input, charset)
}

/// Parses search keys. `charset` is that of their strings, if it is not UTF-8.
fn keys(input: &mut Input<'_>, charset: Option<String>) -> ParseResult<SearchKey> {
    let mut keys = KeyParser { input, charset, count: 0 };
    let mut all = vec![keys.key()?];
    while keys.input.expect_end().is_err() {
        keys.input.expect_space("another search key")?;
        all.push(keys.key()?);
    }
    Ok(and(all).key)
}

fn result_options(input: &mut Input<'_>) -> ParseResult<SearchReturnOptions> {
    let mut returns = SearchReturnOptions::default();
    input.list("result options", true, |input| {
        match input.word("a result option")?.as_str() {
            "MIN" => returns.min = true,
            "MAX" => returns.max = true,
            "ALL" => returns.all = true,
            "COUNT" => returns.count = true,
            "SAVE" => returns.save = true,
            "PARTIAL" if returns.partial.is_none() => {
                returns.partial = Some(result_range(input)?);
            }
            _ => return Err(ParseError::Unknown("result option")),
        }
        Ok(())
    })?;
    // RFC 9394 §3.1
    if returns.all && returns.partial.is_some() {
        return Err(ParseError::Combination("ALL and PARTIAL are mutually exclusive"));
    }
    // RFC 9051 §6.4.4: an empty list means ALL.
    if returns == SearchReturnOptions::default() {
        returns.all = true;
    }
    Ok(returns)
}

/// Parses the range after `PARTIAL`, ` 1:500` or ` -1:-100` (RFC 9394 §4).
pub(super) fn result_range(input: &mut Input<'_>) -> ParseResult<ResultRange> {
    const EXPECTED: &str = "a range of results";
    input.expect_space(EXPECTED)?;
    let from_last = input.eat(b'-');
    let start = input.nz_number(EXPECTED)?;
    input.expect_byte(b':', EXPECTED)?;
    if input.eat(b'-') != from_last {
        return Err(ParseError::Expected("the same sign on both ends of the range"));
    }
    Ok(ResultRange { start, end: input.nz_number(EXPECTED)?, from_last })
}

/// Complete search key, and the depth of the keys nested in it.
struct ParsedKey {
    key: SearchKey,
    depth: usize,
}

/// Search operator or parenthesized list that is still waiting for keys. Kept on the heap, so that
/// deep nesting does not cause deep recursion.
enum PendingOperator {
    /// `(`
    Group(Vec<ParsedKey>),
    /// `NOT`
    Not,
    /// `OR`, with nested ORs flattened into one list.
    Or { keys: Vec<SearchKey>, depth: usize, missing: usize },
}

/// Combines keys with AND; a single key stays as it is.
fn and(mut keys: Vec<ParsedKey>) -> ParsedKey {
    if keys.len() == 1
        && let Some(only) = keys.pop()
    {
        return only;
    }
    ParsedKey {
        depth: 1 + keys.iter().map(|built| built.depth).max().unwrap_or(0),
        key: SearchKey::And(keys.into_iter().map(|built| built.key).collect()),
    }
}

struct KeyParser<'p, 'i> {
    input: &'p mut Input<'i>,
    /// Charset of the strings; UTF-8 if `None`.
    charset: Option<String>,
    count: usize,
}

impl KeyParser<'_, '_> {
    /// Parses one key with all keys nested in it.
    fn key(&mut self) -> ParseResult<ParsedKey> {
        let mut open = Vec::new();
        loop {
            if let Some(key) = self.simple_or_open(&mut open)?
                && let Some(whole) =
                    self.complete_operators(ParsedKey { key, depth: 0 }, &mut open)?
            {
                return Ok(whole);
            }
        }
    }

    /// Parses a search key without operands, or opens an operator or parenthesized list and returns
    /// `None`.
    fn simple_or_open(
        &mut self,
        open: &mut Vec<PendingOperator>,
    ) -> ParseResult<Option<SearchKey>> {
        if open.len() > OPEN_MAX {
            return Err(ParseError::TooDeep(DEPTH_MAX));
        }
        match self.input.peek() {
            Some(b'(') => {
                self.input.expect_byte(b'(', "'('")?;
                self.input.eat_spaces();
                open.push(PendingOperator::Group(Vec::new()));
                return Ok(None);
            }
            Some(b'0'..=b'9' | b'*' | b'$') => {
                self.count_key()?;
                return self.input.sequence_set().map(|set| Some(SearchKey::Sequence(set)));
            }
            _ => {}
        }
        let name = self.input.word("a search key")?;
        match name.as_str() {
            "NOT" => open.push(PendingOperator::Not),
            "OR" => match open.last_mut() {
                // A nested OR replaces one missing key with two.
                Some(PendingOperator::Or { missing, .. }) => *missing += 1,
                _ => open.push(PendingOperator::Or { keys: Vec::new(), depth: 0, missing: 2 }),
            },
            _ => {
                self.count_key()?;
                return match key_without_argument(&name) {
                    Some(key) => Ok(Some(key)),
                    None => self.key_with_argument(&name).map(Some),
                };
            }
        }
        self.input.expect_space("a search key")?;
        Ok(None)
    }

    fn count_key(&mut self) -> ParseResult<()> {
        self.count += 1;
        if self.count > KEYS_MAX {
            return Err(ParseError::TooMany { what: "search keys", max: KEYS_MAX });
        }
        Ok(())
    }

    /// Adds a key to the innermost pending operator, and closes every operator that now has all its
    /// keys. Returns the outermost key once it is complete.
    fn complete_operators(
        &mut self,
        mut built: ParsedKey,
        open: &mut Vec<PendingOperator>,
    ) -> ParseResult<Option<ParsedKey>> {
        loop {
            if built.depth > DEPTH_MAX {
                return Err(ParseError::TooDeep(DEPTH_MAX));
            }
            built = match open.pop() {
                None => return Ok(Some(built)),
                Some(PendingOperator::Not) => {
                    ParsedKey { key: SearchKey::Not(Box::new(built.key)), depth: built.depth + 1 }
                }
                Some(PendingOperator::Or { mut keys, depth, missing }) => {
                    let below = match built.key {
                        SearchKey::Or(more) => {
                            keys.extend(more);
                            built.depth
                        }
                        other => {
                            keys.push(other);
                            built.depth + 1
                        }
                    };
                    let depth = depth.max(below);
                    if missing > 1 {
                        open.push(PendingOperator::Or { keys, depth, missing: missing - 1 });
                        self.input.expect_space("another search key")?;
                        return Ok(None);
                    }
                    ParsedKey { key: SearchKey::Or(keys), depth }
                }
                Some(PendingOperator::Group(mut keys)) => {
                    keys.push(built);
                    let is_parted = self.input.eat_spaces();
                    if !self.input.eat(b')') {
                        if !is_parted {
                            return Err(ParseError::Expected("')'"));
                        }
                        open.push(PendingOperator::Group(keys));
                        return Ok(None);
                    }
                    and(keys)
                }
            };
        }
    }

    fn key_with_argument(&mut self, name: &str) -> ParseResult<SearchKey> {
        if !takes_argument(name) {
            return Err(ParseError::Unknown("search key"));
        }
        self.input.expect_space("the search key's argument")?;
        let to_key = match name {
            "FROM" => SearchKey::From,
            "TO" => SearchKey::To,
            "CC" => SearchKey::Cc,
            "BCC" => SearchKey::Bcc,
            "SUBJECT" => SearchKey::Subject,
            "BODY" => SearchKey::Body,
            "TEXT" => SearchKey::Text,
            "HEADER" => {
                let field = self.string()?;
                self.input.expect_space("a search string")?;
                return Ok(SearchKey::Header(field, self.string()?));
            }
            _ => return key_with_typed_argument(name, self.input),
        };
        self.string().map(to_key)
    }

    /// Parses a string in the specified charset, or UTF-8 by default. Invalid UTF-8 in the default
    /// case means that the client used some other charset.
    fn string(&mut self) -> ParseResult<String> {
        const EXPECTED: &str = "a search string";
        if let Some(charset) = &self.charset {
            let bytes = self.input.astring(EXPECTED)?;
            return mailrook_mime::decode_charset(charset, &bytes).ok_or(ParseError::BadCharset);
        }
        self.input.text(EXPECTED).map_err(|error| match error {
            ParseError::NotUtf8 => ParseError::BadCharset,
            other => other,
        })
    }
}

fn key_without_argument(name: &str) -> Option<SearchKey> {
    Some(match name {
        "ALL" => SearchKey::All,
        "ANSWERED" => SearchKey::Flag(SystemFlags::ANSWERED),
        "DELETED" => SearchKey::Flag(SystemFlags::DELETED),
        "DRAFT" => SearchKey::Flag(SystemFlags::DRAFT),
        "FLAGGED" => SearchKey::Flag(SystemFlags::FLAGGED),
        "SEEN" => SearchKey::Flag(SystemFlags::SEEN),
        "UNANSWERED" => SearchKey::NotFlag(SystemFlags::ANSWERED),
        "UNDELETED" => SearchKey::NotFlag(SystemFlags::DELETED),
        "UNDRAFT" => SearchKey::NotFlag(SystemFlags::DRAFT),
        "UNFLAGGED" => SearchKey::NotFlag(SystemFlags::FLAGGED),
        "UNSEEN" => SearchKey::NotFlag(SystemFlags::SEEN),
        "RECENT" => SearchKey::Recent,
        "NEW" => SearchKey::New,
        "OLD" => SearchKey::Old,
        // All messages have a save date.
        "SAVEDATESUPPORTED" => SearchKey::All,
        _ => return None,
    })
}

fn key_with_typed_argument(name: &str, input: &mut Input<'_>) -> ParseResult<SearchKey> {
    Ok(match name {
        "UID" => SearchKey::Uid(input.sequence_set()?),
        "KEYWORD" => SearchKey::Keyword(input.keyword()?),
        "UNKEYWORD" => SearchKey::NotKeyword(input.keyword()?),
        "BEFORE" => SearchKey::Before(input.date()?),
        "ON" => SearchKey::On(input.date()?),
        "SINCE" => SearchKey::Since(input.date()?),
        "SENTBEFORE" => SearchKey::SentBefore(input.date()?),
        "SENTON" => SearchKey::SentOn(input.date()?),
        "SENTSINCE" => SearchKey::SentSince(input.date()?),
        "SAVEDBEFORE" => SearchKey::SavedBefore(input.date()?),
        "SAVEDON" => SearchKey::SavedOn(input.date()?),
        "SAVEDSINCE" => SearchKey::SavedSince(input.date()?),
        "LARGER" => SearchKey::Larger(input.number64("size")?),
        "SMALLER" => SearchKey::Smaller(input.number64("size")?),
        "OLDER" => SearchKey::Older(input.nz_number("number of seconds")?.get()),
        "YOUNGER" => SearchKey::Younger(input.nz_number("number of seconds")?.get()),
        "MODSEQ" => mod_seq(input)?,
        "EMAILID" => SearchKey::EmailId(input.atom("an EMAILID")?.to_owned()),
        _ => SearchKey::ThreadId(input.atom("a THREADID")?.to_owned()),
    })
}

fn takes_argument(name: &str) -> bool {
    const NAMES: [&str; 27] = [
        "UID",
        "KEYWORD",
        "UNKEYWORD",
        "FROM",
        "TO",
        "CC",
        "BCC",
        "SUBJECT",
        "BODY",
        "TEXT",
        "HEADER",
        "BEFORE",
        "ON",
        "SINCE",
        "SENTBEFORE",
        "SENTON",
        "SENTSINCE",
        "SAVEDBEFORE",
        "SAVEDON",
        "SAVEDSINCE",
        "LARGER",
        "SMALLER",
        "OLDER",
        "YOUNGER",
        "MODSEQ",
        "EMAILID",
        "THREADID",
    ];
    NAMES.contains(&name)
}

/// Parses the `MODSEQ` key, with its optional entry name and type (RFC 7162 §3.1.5).
fn mod_seq(input: &mut Input<'_>) -> ParseResult<SearchKey> {
    if input.peek() == Some(b'"') {
        let entry = input.text("an entry name")?;
        if !entry.to_ascii_lowercase().starts_with("/flags/") {
            return Err(ParseError::Unknown("entry"));
        }
        input.expect_space("an entry type")?;
        if !["ALL", "PRIV", "SHARED"].contains(&input.word("an entry type")?.as_str()) {
            return Err(ParseError::Unknown("entry's type"));
        }
        input.expect_space("a MODSEQ")?;
    }
    input.mod_seq().map(SearchKey::ModSeq)
}
