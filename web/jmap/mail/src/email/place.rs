//! Mailboxes and keywords of an email, as clients set them (RFC 8621 §4.1.1).

use std::collections::BTreeSet;

use mailrook_jmap::{CallContext, IdReference, PatchObject, SetError};
use mailrook_store_api::shard::{EmailLocation, EmailRecord, EmailUpdate, MailboxesUpdate};
use mailrook_types::{FlagUpdate, Flags, Keyword, MailboxId, SystemFlags};
use serde_json::{Map, Value, json};

use crate::index::{SYSTEM_KEYWORDS, merged_flags, visible_copies};

/// Takes `mailboxIds` out of the properties of a new email.
pub(crate) fn take_mailboxes(
    properties: &mut Map<String, Value>,
    context: &CallContext,
) -> Result<Vec<MailboxId>, SetError> {
    let wrong = |text: &str| SetError::invalid_properties(["mailboxIds"], text);
    let ids = properties.remove("mailboxIds").unwrap_or_else(|| json!({}));
    let ids = into_set(ids).ok_or_else(|| wrong("expected {\"id\": true}"))?;
    let parse = |(id, value): (&String, &Value)| match value {
        Value::Bool(true) => Some(parse_mailbox(id, context)),
        Value::Bool(false) | Value::Null => None,
        _ => Some(Err(wrong("expected {\"id\": true}"))),
    };
    let mailboxes: BTreeSet<MailboxId> = ids.iter().filter_map(parse).collect::<Result<_, _>>()?;
    match mailboxes.is_empty() {
        true => Err(wrong("an email must be in at least one mailbox")),
        false => Ok(mailboxes.into_iter().collect()),
    }
}

/// Takes `keywords` out of the properties of a new email.
pub(crate) fn take_keywords(
    properties: &mut Map<String, Value>,
) -> Result<Option<Flags>, SetError> {
    match properties.remove("keywords") {
        None | Some(Value::Null) => Ok(None),
        Some(value) => parse_keywords(value).map(Some),
    }
}

fn parse_mailbox(id: &str, context: &CallContext) -> Result<MailboxId, SetError> {
    let reference = IdReference::parse(id).ok();
    let id = reference.and_then(|reference| context.resolve(&reference));
    let mailbox = id.and_then(|id| MailboxId::parse(id.as_str()));
    mailbox.ok_or_else(|| SetError::invalid_properties(["mailboxIds"], "there is no such mailbox"))
}

/// Parses a JMAP set, an object with `true` for each member. Also accepts an array, which aerc
/// sends when it moves a message.
fn into_set(value: Value) -> Option<Map<String, Value>> {
    let member = |name: &Value| Some((name.as_str()?.to_owned(), Value::Bool(true)));
    match value {
        Value::Object(set) => Some(set),
        Value::Array(members) => members.iter().map(member).collect(),
        _ => None,
    }
}

fn parse_keywords(value: Value) -> Result<Flags, SetError> {
    let wrong = || SetError::invalid_properties(["keywords"], "expected {\"keyword\": true}");
    let keywords = into_set(value).ok_or_else(wrong)?;
    let mut flags = Flags::default();
    for (keyword, value) in &keywords {
        match value {
            Value::Bool(true) => add_keyword(keyword, &mut flags)?,
            Value::Bool(false) | Value::Null => {}
            _ => return Err(wrong()),
        }
    }
    Ok(flags)
}

fn add_keyword(keyword: &str, flags: &mut Flags) -> Result<(), SetError> {
    let lower = keyword.to_ascii_lowercase();
    if let Some((flag, _)) = SYSTEM_KEYWORDS.iter().find(|(_, name)| *name == lower) {
        flags.system |= *flag;
        return Ok(());
    }
    let keyword = Keyword::parse(&lower);
    let keyword = keyword.map_err(|error| SetError::invalid_properties(["keywords"], error))?;
    flags.insert_keyword(keyword);
    Ok(())
}

/// Converts a patch into an email update; `None` if the patch changes nothing.
///
/// # Errors
/// Fails if the patch is invalid, changes other properties, or leaves the email in no mailbox.
pub(crate) fn parse_update(
    email: &EmailRecord,
    patch: Map<String, Value>,
    context: &CallContext,
) -> Result<Option<EmailUpdate>, SetError> {
    let before: BTreeSet<MailboxId> = visible_copies(email).map(|copy| copy.mailbox).collect();
    let known = email_flags(email);
    let (mut after, mut add, mut remove) = (before.clone(), Flags::default(), Flags::default());
    for patch in PatchObject::parse(patch)?.into_patches() {
        let path: Vec<&str> = patch.path.iter().map(String::as_str).collect();
        match (&path[..], patch.value) {
            (["mailboxIds"], value) => {
                let mut properties = Map::from_iter([("mailboxIds".to_owned(), value)]);
                after = take_mailboxes(&mut properties, context)?.into_iter().collect();
            }
            (["mailboxIds", id], Value::Bool(true)) => {
                after.insert(parse_mailbox(id, context)?);
            }
            (["mailboxIds", id], Value::Null | Value::Bool(false)) => {
                after.remove(&parse_mailbox(id, context)?);
            }
            (["keywords"], Value::Null) => remove = known.clone(),
            (["keywords"], value) => {
                add = parse_keywords(value)?;
                remove = known.clone();
                remove.system = remove.system - add.system;
                remove.keywords.retain(|keyword| !add.keywords.contains(keyword));
            }
            (["keywords", keyword], Value::Bool(true)) => add_keyword(keyword, &mut add)?,
            (["keywords", keyword], Value::Null | Value::Bool(false)) => {
                add_keyword(keyword, &mut remove)?
            }
            _ => {
                let text =
                    "only keywords and mailboxIds can change; their entries must be true or null";
                return Err(SetError::invalid_properties([patch.path.join("/")], text));
            }
        }
    }
    if after.is_empty() {
        let text = "an email must be in at least one mailbox; destroy the email to remove it from all mailboxes";
        return Err(SetError::invalid_properties(["mailboxIds"], text));
    }
    // A copy marked as deleted is undeleted if the client adds the email to that mailbox.
    let returns = |copy: &EmailLocation| {
        let is_hidden = !before.contains(&copy.mailbox);
        is_hidden && after.contains(&copy.mailbox)
    };
    let mut leaves: BTreeSet<MailboxId> = before.difference(&after).copied().collect();
    if email.locations.iter().any(returns) {
        remove.system |= SystemFlags::DELETED;
        // Flag changes apply to all copies, and deleted copies in other mailboxes must not
        // reappear.
        let all = email.locations.iter().map(|copy| copy.mailbox);
        leaves.extend(all.filter(|mailbox| !after.contains(mailbox)));
    }
    let flags = flag_updates(email, &known, add, remove);
    let mailboxes = (after != before).then(|| MailboxesUpdate::Change {
        add: after.difference(&before).copied().collect(),
        remove: leaves.into_iter().collect(),
    });
    let update = EmailUpdate {
        message: email.message,
        flags: (!flags.is_empty()).then_some(flags),
        mailboxes,
    };
    Ok((update.flags.is_some() || update.mailboxes.is_some()).then_some(update))
}

/// Operations on an email's flags, without those that would change nothing.
fn flag_updates(
    email: &EmailRecord,
    known: &Flags,
    mut add: Flags,
    mut remove: Flags,
) -> Vec<(FlagUpdate, Flags)> {
    add.system = add.system - known.system;
    let is_new = |keyword: &Keyword| !known.keywords.contains(keyword);
    add.keywords.retain(is_new);
    remove.keywords.retain(|keyword| !is_new(keyword));
    // A copy may have a flag that the merged email does not.
    let copies = email.locations.iter().map(|copy| copy.flags.system);
    let any_copy = copies.fold(SystemFlags::NONE, |all, flags| all | flags);
    remove.system = SystemFlags::from_bits(remove.system.bits() & any_copy.bits());
    [(FlagUpdate::Add, add), (FlagUpdate::Remove, remove)]
        .into_iter()
        .filter(|(_, flags)| *flags != Flags::default())
        .collect()
}

/// Merged flags of an email's copies in all its mailboxes.
pub(crate) fn email_flags(email: &EmailRecord) -> Flags {
    let (system, keywords) = merged_flags(email);
    // Keywords from the store are always valid.
    let keywords = keywords.iter().filter_map(|name| Keyword::parse(name).ok());
    Flags { system, keywords: keywords.collect() }
}
