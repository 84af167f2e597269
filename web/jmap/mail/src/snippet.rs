//! `SearchSnippet/get` (RFC 8621 §5): excerpts of a message with the search matches highlighted.
//!
//! Snippets are HTML whose only markup is `<mark>`. All message text is escaped.

use std::{collections::HashSet, ops::Range};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_jmap::{
    Arguments, CallContext, Filter, FilterOperator, Id, Invocation, MethodError, MethodErrorType,
    QueryArguments,
};
use mailrook_mime::{body_range, read_part_text, render_html};
use mailrook_search::TextMatcher;
use mailrook_store_api::{
    StoreError,
    shard::{EmailDetail, EmailRecord},
};
use mailrook_types::{AccountId, BodyPart, MessageId};
use serde::Serialize;

use crate::{
    MailMethods,
    email::{decode_detail, readable_parts},
    error::{store_error, unknown_account},
    header::text_value,
    ids::email_id,
    index::visible_copies,
    query::{EmailCondition, parse_words},
    stored_body::read_range,
};

/// Number of emails whose details are read in one batch.
const DETAIL_PAGE: usize = 64;

/// Number of emails searched concurrently, and thus in one round trip to a remote node.
const IN_FLIGHT_MAX: usize = 16;

/// Bytes of each text that are searched for a snippet.
const TEXT_BYTES_MAX: usize = 256 << 10;

/// Maximum octets in a preview (RFC 8621 §5).
const PREVIEW_BYTES_MAX: usize = 255;

/// Maximum octets in a preview before the first match.
const LEAD_BYTES_MAX: usize = 70;

/// Maximum number of words to highlight.
const WORDS_MAX: usize = 16;

/// Maximum occurrences of one word to highlight.
const PLACES_MAX: usize = 100;

const MARK: &str = "<mark>";
const END_MARK: &str = "</mark>";
const ELLIPSIS: &str = "…";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SnippetResponse {
    account_id: Id,
    list: Vec<SearchSnippet>,
    not_found: Option<Vec<Id>>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
struct SearchSnippet {
    email_id: Id,
    subject: Option<String>,
    preview: Option<String>,
}

/// Words that a filter looks for.
#[derive(Debug, Default)]
struct SearchedWords {
    subject: Vec<TextMatcher>,
    body: Vec<TextMatcher>,
}

impl SearchedWords {
    fn add(&mut self, filter: &Filter<EmailCondition>) {
        let condition = match filter {
            Filter::Condition(condition) => condition,
            // Negated terms are not highlighted.
            Filter::Operator(FilterOperator::Not, _) => return,
            Filter::Operator(_, parts) => return parts.iter().for_each(|part| self.add(part)),
        };
        let words = |texts: [&Option<String>; 2]| {
            let texts = texts.into_iter().flatten();
            let words = texts.flat_map(|text| parse_words(text));
            words
                .map(|word| TextMatcher::new(&word))
                .collect::<Vec<TextMatcher>>()
        };
        self.subject
            .extend(words([&condition.text, &condition.subject]));
        self.body.extend(words([&condition.text, &condition.body]));
        self.subject.truncate(WORDS_MAX);
        self.body.truncate(WORDS_MAX);
    }
}

/// Runs `SearchSnippet/get`.
pub(crate) async fn get(
    methods: &MailMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Vec<Invocation>, MethodError> {
    let ids: Vec<Id> = arguments.take("emailIds")?;
    // The filter is that of a query, whose other arguments have no meaning here.
    let query = QueryArguments::<EmailCondition>::take(&mut arguments)?;
    arguments.finish()?;
    if ids.len() > context.limits.max_objects_in_get {
        let text = format!("{} emails exceed \"maxObjectsInGet\"", ids.len());
        return Err(MethodError::new(MethodErrorType::RequestTooLarge, text));
    }
    let account = methods.open(context, &query.account_id).await?;
    let mut words = SearchedWords::default();
    query.filter.iter().for_each(|filter| words.add(filter));
    let wanted: Vec<MessageId> = ids
        .iter()
        .filter_map(|id| MessageId::parse(id.as_str()))
        .collect();
    let mut list = Vec::with_capacity(wanted.len());
    for page in wanted.chunks(DETAIL_PAGE) {
        let emails = account.emails(page.to_vec(), true).await;
        let emails = emails.map_err(store_error)?.ok_or_else(unknown_account)?;
        let visible = emails
            .into_iter()
            .filter(|email| visible_copies(email).next().is_some());
        let snippets = visible.map(|email| snippet(methods, account.id, email, &words));
        let snippets = stream::iter(snippets).buffered(IN_FLIGHT_MAX);
        let snippets: Vec<SearchSnippet> = snippets.try_collect().await.map_err(store_error)?;
        list.extend(snippets);
    }
    let found: HashSet<&Id> = list.iter().map(|snippet| &snippet.email_id).collect();
    let not_found: Vec<Id> = ids
        .iter()
        .filter(|id| !found.contains(id))
        .cloned()
        .collect();
    let response = SnippetResponse {
        account_id: query.account_id,
        list,
        not_found: Some(not_found).filter(|ids| !ids.is_empty()),
    };
    Ok(vec![Invocation::reply("SearchSnippet/get", &response)])
}

async fn snippet(
    methods: &MailMethods,
    account: AccountId,
    email: EmailRecord,
    words: &SearchedWords,
) -> Result<SearchSnippet, StoreError> {
    let mut snippet = SearchSnippet {
        email_id: email_id(email.message),
        subject: None,
        preview: None,
    };
    let Some(stored) = email.detail else {
        return Ok(snippet);
    };
    let detail = decode_detail(&stored)?;
    let subject = text_value(detail.envelope.subject.as_deref().unwrap_or_default());
    snippet.subject = mark_all(&subject, &words.subject);
    if words.body.is_empty() {
        return Ok(snippet);
    }
    for part in readable_parts(&detail.structure) {
        let text = read_text(methods, account, &stored, part).await?;
        snippet.preview = excerpt(&text, &words.body);
        if snippet.preview.is_some() {
            break;
        }
        tokio::task::yield_now().await;
    }
    Ok(snippet)
}

async fn read_text(
    methods: &MailMethods,
    account: AccountId,
    stored: &EmailDetail,
    part: &BodyPart,
) -> Result<String, StoreError> {
    let offset = |at: usize| u32::try_from(at).unwrap_or(u32::MAX).min(stored.body_size);
    let body = body_range(part);
    let range = offset(body.start)..offset(body.end.min(body.start + TEXT_BYTES_MAX));
    let body = match read_range(&*methods.store, account, stored.hash, range).await {
        Ok(body) => body,
        // The message was destroyed meanwhile.
        Err(StoreError::Internal(_)) => return Ok(String::new()),
        Err(error) => return Err(error),
    };
    let text = read_part_text(&body, part, TEXT_BYTES_MAX).text;
    match part.fields.media_subtype.eq_ignore_ascii_case("html") {
        true => Ok(render_html(&text)),
        false => Ok(text),
    }
}

/// Ranges of all matches, sorted and disjoint.
fn find_places(text: &str, words: &[TextMatcher]) -> Vec<Range<usize>> {
    let places = words
        .iter()
        .flat_map(|word| word.find_all(text, PLACES_MAX));
    let mut places: Vec<Range<usize>> = places.collect();
    places.sort_by_key(|place| place.start);
    let mut apart: Vec<Range<usize>> = Vec::new();
    for place in places {
        match apart.last_mut() {
            Some(last) if place.start <= last.end => last.end = last.end.max(place.end),
            _ => apart.push(place),
        }
    }
    apart
}

/// The whole text with its matches marked; `None` if there are none.
fn mark_all(text: &str, words: &[TextMatcher]) -> Option<String> {
    let places = find_places(text, words);
    if places.is_empty() {
        return None;
    }
    let mut html = String::with_capacity(text.len() + places.len() * 16);
    let mut at = 0;
    for place in places {
        text[at..place.start]
            .chars()
            .for_each(|c| push_escaped(c, &mut html));
        html.push_str(MARK);
        text[place.clone()]
            .chars()
            .for_each(|c| push_escaped(c, &mut html));
        html.push_str(END_MARK);
        at = place.end;
    }
    text[at..].chars().for_each(|c| push_escaped(c, &mut html));
    Some(html)
}

/// Excerpt around the first match, with all matches in it highlighted; `None` if there is no match.
fn excerpt(text: &str, words: &[TextMatcher]) -> Option<String> {
    let places = find_places(text, words);
    let first = places.first()?;
    let start = excerpt_start(text, first.start);
    let mut html = String::new();
    if start > 0 {
        html.push_str(ELLIPSIS);
    }
    let mut places = places.iter().peekable();
    let mut is_marked = false;
    for (at, c) in text[start..].char_indices().map(|(at, c)| (start + at, c)) {
        if is_marked && places.next_if(|place| at >= place.end).is_some() {
            html.push_str(END_MARK);
            is_marked = false;
        }
        let begins = !is_marked && places.peek().is_some_and(|place| at >= place.start);
        let mut next = String::new();
        if begins {
            next.push_str(MARK);
        }
        match c.is_whitespace() {
            true if html.is_empty() || html.ends_with(' ') => {}
            true => next.push(' '),
            false => push_escaped(c, &mut next),
        }
        let closing = if is_marked || begins {
            END_MARK.len()
        } else {
            0
        };
        if html.len() + next.len() + closing + ELLIPSIS.len() > PREVIEW_BYTES_MAX {
            if is_marked {
                html.push_str(END_MARK);
            }
            html.push_str(ELLIPSIS);
            return Some(html);
        }
        is_marked |= begins;
        html.push_str(&next);
    }
    if is_marked {
        html.push_str(END_MARK);
    }
    Some(html.trim_end().to_owned())
}

/// Start of the excerpt before a match, at a word boundary if one is near.
fn excerpt_start(text: &str, first: usize) -> usize {
    let (mut len, mut start, mut word) = (0, first, None);
    for (at, c) in text[..first].char_indices().rev() {
        let mut escaped = String::new();
        push_escaped(c, &mut escaped);
        len += escaped.len();
        if len > LEAD_BYTES_MAX {
            return word.unwrap_or(start);
        }
        if c.is_whitespace() {
            word = Some(at + c.len_utf8());
        }
        start = at;
    }
    start
}

fn push_escaped(c: char, html: &mut String) {
    match c {
        '<' => html.push_str("&lt;"),
        '>' => html.push_str("&gt;"),
        '&' => html.push_str("&amp;"),
        '"' => html.push_str("&quot;"),
        '\'' => html.push_str("&#39;"),
        c if c.is_control() => html.push(' '),
        c => html.push(c),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<TextMatcher> {
        parse_words(text)
            .iter()
            .map(|word| TextMatcher::new(word))
            .collect()
    }

    #[test]
    fn matches_are_marked_and_all_else_is_escaped() {
        let mark = |text: &str, searched: &str| mark_all(text, &words(searched));
        let expected = "The <mark>Foo</mark>sball competition";
        assert_eq!(
            mark("The Foosball competition", "foo").as_deref(),
            Some(expected)
        );
        assert_eq!(mark("none", "foo"), None);
        let hostile = "<script>foo</script> & \"foo\" <mark>";
        let expected = "&lt;script&gt;<mark>foo</mark>&lt;/script&gt; &amp; &quot;<mark>foo</mark>&quot; &lt;mark&gt;";
        assert_eq!(mark(hostile, "foo").as_deref(), Some(expected));
        assert_eq!(mark("a<b", "a<b").as_deref(), Some("<mark>a&lt;b</mark>"));
        assert_eq!(
            mark("abcd", "abc bcd").as_deref(),
            Some("<mark>abcd</mark>")
        );
    }

    #[test]
    fn excerpts_are_short_and_whole() {
        let long = format!(
            "{} the Foo/bar\r\n\r\nmethod returns <1 widget {}",
            "before ".repeat(50),
            "after ".repeat(100)
        );
        let found = excerpt(&long, &words("foo")).unwrap();
        assert!(found.len() <= PREVIEW_BYTES_MAX, "{}", found.len());
        assert!(
            found.starts_with("…before ") && found.ends_with('…'),
            "{found}"
        );
        assert!(
            found.contains("the <mark>Foo</mark>/bar method returns &lt;1 widget"),
            "{found}"
        );
        assert_eq!(
            excerpt("foo", &words("foo")).as_deref(),
            Some("<mark>foo</mark>")
        );
        assert_eq!(
            excerpt("x foo\n", &words("foo")).as_deref(),
            Some("x <mark>foo</mark>")
        );
        assert_eq!(excerpt("none", &words("foo")), None);
        for text in [
            "&".repeat(1000) + "foo" + &"<".repeat(1000),
            "foo ".repeat(500),
            "ä".repeat(500) + "foo",
        ] {
            for searched in [
                "foo",
                "\"foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo\" foo",
            ] {
                let found = excerpt(&text, &words(searched)).unwrap();
                assert!(found.len() <= PREVIEW_BYTES_MAX, "{}: {found}", found.len());
                let count = |tag: &str| found.matches(tag).count();
                assert!(count(MARK) > 0 && count(MARK) == count(END_MARK), "{found}");
            }
        }
    }
}
