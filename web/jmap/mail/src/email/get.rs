//! `Email/get` (RFC 8621 §4.2).

use std::{
    collections::HashSet,
    ops::Range,
    sync::atomic::{AtomicU64, Ordering},
};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_jmap::{
    Arguments, CallContext, GetArguments, GetResponse, Id, Invocation, MethodError,
    MethodErrorType, UtcDate,
};
use mailrook_store_api::{DetailSummary, StoreError, shard::EmailRecord};
use mailrook_types::{AccountId, BlobHash, MessageId};
use serde_json::{Map, Value, json};
use tokio::sync::Semaphore;

use super::{
    body_ranges::BodyRanges,
    decode_detail,
    decoded_size::count_base64,
    fields::{EmailFields, EmailProperty},
    message::Message,
};
use crate::{
    MailMethods,
    account::MailAccount,
    blob_id::BlobId,
    error::{store_error, unknown_account},
    ids::{email_id, mailbox_id, thread_id},
    index::{SYSTEM_KEYWORDS, merged_flags, visible_copies},
    stored_body::read_range,
};

/// Number of emails whose details are read in one batch.
const DETAIL_PAGE: usize = 64;

/// Number of bodies read concurrently: one batch, so that it takes one round trip to a remote node.
const IN_FLIGHT_MAX: usize = DETAIL_PAGE;

/// Maximum number of emails in a call that does not queue behind bulk work: a long conversation.
const INTERACTIVE_EMAILS_MAX: usize = 32;

/// Maximum concurrent decoding tasks per call, because the store's long reads share those threads.
const DECODING_MAX: usize = 8;

/// Maximum body bytes that one call reads if it requests several emails.
const BODY_BYTES_MAX: u64 = 64 << 20;

/// Maximum body bytes decoded on an I/O thread, which takes under a millisecond.
const INLINE_MAX: usize = 64 << 10;

/// Runs `Email/get`.
pub(crate) async fn get(
    methods: &MailMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Vec<Invocation>, MethodError> {
    let get = GetArguments::take(&mut arguments, &context.limits)?;
    let fields = EmailFields::take_for_get(&mut arguments, get.properties)?;
    arguments.finish()?;
    let account = methods.open(context, &get.account_id).await?;
    // Read the state first, so that a concurrent change is reported again rather than lost.
    let state = account.state().await?;
    let ids = match get.ids {
        Some(ids) => ids,
        None => all_ids(&account, context.limits.max_objects_in_get).await?,
    };
    let mut list = Vec::with_capacity(ids.len());
    let reader = EmailReader {
        methods,
        account: account.id,
        fields: &fields,
        may_be_long: ids.len() <= 1,
        is_bulk: ids.len() > INTERACTIVE_EMAILS_MAX,
        body_bytes: AtomicU64::new(0),
        decoding: Semaphore::new(DECODING_MAX),
    };
    let wanted: Vec<MessageId> =
        ids.iter().filter_map(|id| MessageId::parse(id.as_str())).collect();
    for page in wanted.chunks(DETAIL_PAGE) {
        let emails = account.emails(page.to_vec(), fields.needs_detail()).await;
        let emails = emails.map_err(store_error)?.ok_or_else(unknown_account)?;
        let objects = emails
            .into_iter()
            .filter(|email| visible_copies(email).next().is_some())
            .map(|email| reader.read(email));
        let objects = stream::iter(objects).buffered(IN_FLIGHT_MAX);
        let objects: Vec<Option<Map<String, Value>>> = objects.try_collect().await?;
        list.extend(objects.into_iter().flatten());
    }
    let found: HashSet<&str> = list.iter().filter_map(|email| email.get("id")?.as_str()).collect();
    let is_missing = |id: &Id| !found.contains(id.as_str());
    let not_found = ids.into_iter().filter(is_missing).collect();
    let response = GetResponse { account_id: get.account_id, state, list, not_found };
    Ok(vec![Invocation::reply("Email/get", &response)])
}

/// Lists the ids of all emails. Fails if their number exceeds `maxObjectsInGet`.
async fn all_ids(account: &MailAccount<'_>, count_max: usize) -> Result<Vec<Id>, MethodError> {
    let index = account.index().await?;
    let index = index.get();
    let emails = index.by_received();
    if emails.len() > count_max {
        let text = format!("{} emails exceed \"maxObjectsInGet\"", emails.len());
        return Err(MethodError::new(MethodErrorType::RequestTooLarge, text));
    }
    Ok(emails.map(|row| email_id(row.message)).collect())
}

struct EmailReader<'a> {
    methods: &'a MailMethods,
    account: AccountId,
    fields: &'a EmailFields,
    /// True if only one email is requested, so that the per-call limit on body bytes does not
    /// apply.
    may_be_long: bool,
    /// True if long texts are decoded in the bulk pool.
    is_bulk: bool,
    body_bytes: AtomicU64,
    /// Semaphore that limits concurrent decoding. Never closed.
    decoding: Semaphore,
}

impl EmailReader<'_> {
    /// Reads an email; `None` if it was destroyed meanwhile.
    async fn read(&self, email: EmailRecord) -> Result<Option<Map<String, Value>>, MethodError> {
        let mut object = Map::new();
        write_metadata(&email, self.fields, &mut object);
        let Some(stored) = &email.detail else {
            return Ok(Some(object));
        };
        let detail = decode_detail(stored).map_err(store_error)?;
        let blob = BlobId::message(email.message);
        let mut message = Message::stored(blob, stored.prefix.clone(), detail);
        message.use_summary(DetailSummary::of(&stored.detail), self.fields);
        let store = &*self.methods.store;
        if store.may_have_cold_tier() {
            message.expect_cold_parts();
        }
        let ranges = message.plan(self.fields).merge(stored.body_size);
        let len: usize = ranges.iter().map(ExactSizeIterator::len).sum();
        let all = self.body_bytes.fetch_add(len as u64, Ordering::Relaxed) + len as u64;
        if all > BODY_BYTES_MAX && !self.may_be_long {
            let text = "the bodies of these emails are too large for one call: request fewer, or set \"maxBodyValueBytes\"";
            return Err(MethodError::new(MethodErrorType::RequestTooLarge, text));
        }
        match self.read_body(&mut message, stored.hash, ranges).await {
            Ok(()) => {}
            // The email may have been destroyed: its body is deleted some time later.
            Err(error @ StoreError::Internal(_)) => {
                let message = vec![email.message];
                let found =
                    store.emails(self.account, message, false).await.map_err(store_error)?;
                return match found.is_some_and(|found| !found.is_empty()) {
                    true => Err(store_error(error)),
                    false => Ok(None),
                };
            }
            Err(error) => return Err(store_error(error)),
        }
        if len <= INLINE_MAX {
            message.write(self.fields, &mut object);
            tokio::task::yield_now().await;
            return Ok(Some(object));
        }
        let _permit = self.decoding.acquire().await;
        let fields = self.fields.clone();
        let write = move || {
            message.write(&fields, &mut object);
            object
        };
        if self.is_bulk {
            let written = store.bulk_pool().run(self.account, len, write).await;
            return written.map(Some).map_err(store_error);
        }
        let write = tokio::task::spawn_blocking(write);
        let failed =
            |error| store_error(StoreError::Internal(format!("cannot decode an email: {error}")));
        write.await.map(Some).map_err(failed)
    }

    /// Supplies a message with these ranges of its body, and with the part sizes that it lacks.
    async fn read_body(
        &self,
        message: &mut Message,
        hash: BlobHash,
        ranges: Vec<Range<u32>>,
    ) -> Result<(), StoreError> {
        let store = &*self.methods.store;
        for range in message.uncounted_parts(self.fields) {
            let _permit = self.decoding.acquire().await;
            let size = count_base64(store, self.account, hash, range.clone()).await?;
            message.set_part_size(range.start, size);
        }
        let mut body = BodyRanges::default();
        for range in ranges {
            let bytes = read_range(store, self.account, hash, range.clone()).await?;
            body.push(range.start, bytes);
        }
        message.set_body(body);
        Ok(())
    }
}

/// Writes the email's metadata properties.
fn write_metadata(email: &EmailRecord, fields: &EmailFields, object: &mut Map<String, Value>) {
    object.insert("id".to_owned(), json!(email_id(email.message)));
    for (name, property) in &fields.properties {
        let value = match property {
            EmailProperty::Id => continue,
            EmailProperty::BlobId => json!(BlobId::message(email.message).to_string()),
            EmailProperty::ThreadId => json!(thread_id(email.thread)),
            EmailProperty::MailboxIds => {
                let mailboxes = visible_copies(email).map(|copy| mailbox_id(copy.mailbox));
                true_for_each(mailboxes.map(String::from))
            }
            EmailProperty::Keywords => keywords_value(email),
            EmailProperty::Size => json!(email.size),
            EmailProperty::ReceivedAt => json!(UtcDate(email.received)),
            _ => continue,
        };
        object.insert(name.clone(), value);
    }
}

/// An email's keywords as a JMAP set.
fn keywords_value(email: &EmailRecord) -> Value {
    let (system, named) = merged_flags(email);
    let system = SYSTEM_KEYWORDS.iter().filter(|(flag, _)| system.contains(*flag));
    let system = system.map(|(_, name)| (*name).to_owned());
    true_for_each(system.chain(named.into_iter().map(String::from)))
}

/// Builds a JMAP set: an object that maps each name to `true`.
fn true_for_each(names: impl Iterator<Item = String>) -> Value {
    Value::Object(names.map(|name| (name, Value::Bool(true))).collect())
}
