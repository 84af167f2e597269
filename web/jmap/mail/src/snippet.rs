//! `SearchSnippet/get` (RFC 8621 §5): excerpts of a message with the search matches highlighted.

mod marking;

use std::{collections::HashSet, ops::Range, sync::Arc};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_jmap::{
    Arguments, CallContext, Filter, FilterOperator, Id, Invocation, MethodError, MethodErrorType,
    QueryArguments,
};
use mailrook_message_scan::with_searched_text;
use mailrook_search_text::{Field, Fields, Keyword, KeywordMatcher, SearchedText};
use mailrook_store_api::{StoreError, shard::EmailRecord};
use mailrook_types::{AccountId, BodyPart, MessageId};
use serde::Serialize;

use self::marking::{excerpt, find_places, mark_all};
use crate::{
    MailMethods,
    email::enclosing_part,
    error::{store_error, unknown_account},
    ids::email_id,
    index::visible_copies,
    query::{EmailCondition, parse_search},
};

/// Number of emails whose details are read in one batch.
const DETAIL_PAGE: usize = 64;

/// Number of emails searched concurrently, and thus in one round trip to a remote node.
const IN_FLIGHT_MAX: usize = 16;

/// Maximum number of words to highlight.
const WORDS_MAX: usize = 16;

/// Maximum number of strings in `matches`.
const MATCHES_MAX: usize = 32;

/// Maximum length of one of them.
const MATCH_BYTES_MAX: usize = 255;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SnippetResponse {
    account_id: Id,
    list: Vec<SearchSnippet>,
    not_found: Option<Vec<Id>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SearchSnippet {
    email_id: Id,
    subject: Option<String>,
    preview: Option<String>,
    #[serde(flatten)]
    details: Option<MatchDetails>,
}

/// Properties that the extra argument `withMatches` adds to a snippet.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct MatchDetails {
    /// Matches in the subject and body as they are written, for a client to mark.
    matches: Vec<String>,
    /// Attachments whose text matches, then those whose name does.
    attachments: Vec<MatchedAttachment>,
    /// Attachment from which the preview is taken.
    preview_part_id: Option<String>,
}

#[derive(PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
struct MatchedAttachment {
    part_id: String,
    name: Option<String>,
}

/// Builds the snippets of one call.
struct SnippetBuilder {
    words: Vec<KeywordMatcher>,
    needs_body: bool,
    with_matches: bool,
}

/// Fields that snippets report, in the order of preference for the preview.
const REPORTED_FIELDS: [Field; 4] =
    [Field::Subject, Field::Body, Field::Attachment, Field::FileName];

/// Runs `SearchSnippet/get`.
pub(crate) async fn get(
    methods: &MailMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Vec<Invocation>, MethodError> {
    let ids: Vec<Id> = arguments.take("emailIds")?;
    let with_matches = arguments.take_or("withMatches", false)?;
    // The filter is that of a query, whose other arguments have no meaning here.
    let query = QueryArguments::<EmailCondition>::take(&mut arguments)?;
    arguments.finish()?;
    if ids.len() > context.limits.max_objects_in_get {
        let text = format!("{} emails exceed \"maxObjectsInGet\"", ids.len());
        return Err(MethodError::new(MethodErrorType::RequestTooLarge, text));
    }
    let account = methods.open(context, &query.account_id).await?;
    let mut words = Vec::new();
    if let Some(filter) = &query.filter {
        collect_words(filter, &mut words)?;
    }
    let builder = Arc::new(SnippetBuilder {
        words: words.iter().map(KeywordMatcher::new).collect(),
        needs_body: words.iter().any(|word| word.fields.intersects(Fields::BODY)),
        with_matches,
    });
    let wanted: Vec<MessageId> =
        ids.iter().filter_map(|id| MessageId::parse(id.as_str())).collect();
    let mut list = Vec::with_capacity(wanted.len());
    for page in wanted.chunks(DETAIL_PAGE) {
        let emails = account.emails(page.to_vec(), true).await;
        let emails = emails.map_err(store_error)?.ok_or_else(unknown_account)?;
        let visible = emails.into_iter().filter(|email| visible_copies(email).next().is_some());
        let snippets =
            visible.map(|email| snippet(methods, account.id, email, Arc::clone(&builder)));
        let snippets = stream::iter(snippets).buffered(IN_FLIGHT_MAX);
        let snippets: Vec<SearchSnippet> = snippets.try_collect().await.map_err(store_error)?;
        list.extend(snippets);
    }
    let found: HashSet<&Id> = list.iter().map(|snippet| &snippet.email_id).collect();
    let not_found: Vec<Id> = ids.iter().filter(|id| !found.contains(id)).cloned().collect();
    let response = SnippetResponse {
        account_id: query.account_id,
        list,
        not_found: Some(not_found).filter(|ids| !ids.is_empty()),
    };
    Ok(vec![Invocation::reply("SearchSnippet/get", &response)])
}

/// Collects the words of a filter that a snippet can show.
fn collect_words(
    filter: &Filter<EmailCondition>,
    words: &mut Vec<Keyword>,
) -> Result<(), MethodError> {
    match filter {
        // Negated terms are not highlighted.
        Filter::Operator(FilterOperator::Not, _) => Ok(()),
        Filter::Operator(_, parts) => parts.iter().try_for_each(|part| collect_words(part, words)),
        Filter::Condition(condition) => {
            for (text, fields) in condition.searches() {
                if words.len() < WORDS_MAX
                    && REPORTED_FIELDS.iter().any(|field| fields.contains(*field))
                {
                    words.extend(parse_search(text, fields)?);
                }
            }
            words.truncate(WORDS_MAX);
            Ok(())
        }
    }
}

async fn snippet(
    methods: &MailMethods,
    account: AccountId,
    email: EmailRecord,
    builder: Arc<SnippetBuilder>,
) -> Result<SearchSnippet, StoreError> {
    let (message, needs_body) = (email.message, builder.needs_body);
    let empty = builder.empty(message);
    if builder.words.is_empty() {
        return Ok(empty);
    }
    let build =
        move |text: &SearchedText, structure: &BodyPart| builder.build(message, text, structure);
    let email = (message, email.detail);
    match with_searched_text(&*methods.store, account, email, needs_body, build).await {
        Ok(Some((snippet, _))) => Ok(snippet),
        // RFC 8621 §5: null if the server cannot determine a snippet.
        Ok(None) | Err(StoreError::Internal(_) | StoreError::Damaged(_)) => Ok(empty),
        Err(error) => Err(error),
    }
}

impl SnippetBuilder {
    fn empty(&self, message: MessageId) -> SearchSnippet {
        SearchSnippet {
            email_id: email_id(message),
            subject: None,
            preview: None,
            details: self.with_matches.then(MatchDetails::default),
        }
    }

    fn build(
        &self,
        message: MessageId,
        text: &SearchedText,
        structure: &BodyPart,
    ) -> SearchSnippet {
        let (mut snippet, mut details) = (self.empty(message), MatchDetails::default());
        let passages = REPORTED_FIELDS
            .into_iter()
            .flat_map(|field| text.passages.iter().filter(move |passage| passage.field == field));
        for passage in passages {
            if snippet.preview.is_some() && !self.with_matches {
                break;
            }
            let places = find_places(passage, &self.words);
            if places.is_empty() {
                continue;
            }
            let attachment = passage.part.as_ref().map(|section| {
                let (part_id, name) = enclosing_part(structure, section);
                MatchedAttachment { part_id, name }
            });
            if passage.field == Field::Subject {
                snippet.subject = mark_all(&passage.text, &places);
            } else if passage.field != Field::FileName && snippet.preview.is_none() {
                snippet.preview = excerpt(&passage.text, &places);
                details.preview_part_id = attachment.as_ref().map(|part| part.part_id.clone());
            }
            match attachment {
                Some(attachment) if details.attachments.contains(&attachment) => {}
                Some(attachment) => details.attachments.push(attachment),
                None => details.add_matches(&passage.text, places),
            }
        }
        snippet.details = self.with_matches.then_some(details);
        snippet
    }
}

impl MatchDetails {
    fn add_matches(&mut self, text: &str, places: Vec<Range<usize>>) {
        for place in places.into_iter().filter(|place| place.len() <= MATCH_BYTES_MAX) {
            let words: Vec<&str> = text[place].split_whitespace().collect();
            let written = words.join(" ");
            if self.matches.len() < MATCHES_MAX && !self.matches.contains(&written) {
                self.matches.push(written);
            }
        }
    }
}
