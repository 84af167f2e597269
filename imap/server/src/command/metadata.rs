//! GETMETADATA and SETMETADATA (RFC 5464), and annotations in LIST (RFC 9590).

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use mailrook_imap_proto::{
    command::{GetMetadataCommand, MetadataDepth, MetadataEntryName, SetMetadataCommand},
    response::ImapResponseCode,
};
use mailrook_store_api::shard::{
    AccountOperation, Annotation, AnnotationUpdate, MailboxInfo, SERVER_MAILBOX_ID,
    limits::ANNOTATION_LEN_MAX,
};
use mailrook_types::{AccountId, MailboxId, MailboxName, ModSeq, Rights};

use super::special_use;
use crate::{
    buffered_stream::FLUSH_LEN,
    command_result::{CommandError, CommandResult, TaggedResponse},
    session::ImapSession,
    shared_mailboxes::{no_such_mailbox, require_rights},
};

pub(crate) async fn get(session: &mut ImapSession, get: &GetMetadataCommand) -> CommandResult {
    session.account()?;
    let of = AnnotationTarget::find(session, &get.mailbox).await?;
    let store = Arc::clone(&session.context.store);
    let annotations = store.annotations(of.owner, Some(of.mailbox), true).await?;
    let mut annotations = annotations.unwrap_or_default();
    if of.mailbox == SERVER_MAILBOX_ID {
        annotations.extend(server_annotations(session)?);
    } else if !of.is_others && wants_special_use(get) {
        let list = store.mailboxes_by_prefix(of.owner, &of.name).await?;
        let mailboxes = list.unwrap_or_default().mailboxes;
        if let Some(info) = mailboxes.iter().find(|info| info.status.id == of.mailbox) {
            special_use::set_annotation(&mut annotations, info);
        }
    }
    // Private annotations belong to the owner; other users have none on this mailbox.
    annotations.retain(|annotation| !(of.is_others && is_private(annotation)));
    let values = MetadataValues::new(get, &annotations);
    values.print(session, &of.name).await?;
    let done = TaggedResponse::ok("GETMETADATA completed");
    Ok(match values.left_out {
        // RFC 5464 §4.2.1
        Some(largest) => done.with_code(ImapResponseCode::MetadataLongEntries(largest)),
        None => done,
    })
}

pub(crate) async fn set(session: &mut ImapSession, set: SetMetadataCommand) -> CommandResult {
    session.account()?;
    let of = AnnotationTarget::find(session, &set.mailbox).await?;
    let mut annotations = Vec::with_capacity(set.values.len());
    let mut use_change = None;
    for (name, mut value) in set.values {
        if of.mailbox == SERVER_MAILBOX_ID && !name.is_private() {
            // RFC 5464 §3.3: a server may restrict changes to server annotations.
            let text = "only the administrator can set shared server annotations";
            return Err(TaggedResponse::no(text).with_code(ImapResponseCode::NoPerm).into());
        }
        if of.is_others && name.is_private() {
            let text = "private annotations are not supported on other users' mailboxes";
            return Err(TaggedResponse::no(text)
                .with_code(ImapResponseCode::MetadataNoPrivate)
                .into());
        }
        if value.as_ref().map_or(0, Vec::len) > ANNOTATION_LEN_MAX {
            let code = ImapResponseCode::MetadataMaxSize(ANNOTATION_LEN_MAX as u64);
            return Err(TaggedResponse::no("annotation value is too long").with_code(code).into());
        }
        let entry = name.to_lowercase();
        if entry == special_use::ENTRY {
            // The special-use attribute is stored in the mailbox record. Remove any annotation
            // value stored by an older version.
            let change =
                special_use::operation(session, of.owner, of.mailbox, &of.name, value.take());
            use_change = Some(change.await?);
        }
        annotations.push(AnnotationUpdate { entry, value });
    }
    // Shared annotations are visible to all users of the mailbox, so changing them requires the
    // write right.
    require_rights(of.rights, Rights::WRITE)?;
    let change = AccountOperation::Annotate { mailbox: of.mailbox, annotations };
    let store = Arc::clone(&session.context.store);
    let account = session.account()?;
    account.apply_operation_to(&*store, of.owner, change).await?;
    if let Some(change) = use_change {
        account.apply_operation(&*store, change).await?;
    }
    Ok(TaggedResponse::ok("SETMETADATA completed"))
}

fn wants_special_use(get: &GetMetadataCommand) -> bool {
    let mut entries = get.entries.iter();
    entries.any(|name| matches_entry(&name.to_lowercase(), get.depth, special_use::ENTRY))
}

/// Reads annotations for LIST (RFC 9590), fetching each account's annotations only once.
pub(super) struct ListAnnotations {
    get: GetMetadataCommand,
    account: Option<AccountId>,
    by_mailbox: HashMap<MailboxId, Vec<Annotation>>,
}

impl ListAnnotations {
    /// Creates a reader for these metadata entries. With no entries, it reads and sends nothing.
    pub(super) fn new(entries: &[MetadataEntryName]) -> ListAnnotations {
        ListAnnotations {
            get: GetMetadataCommand { entries: entries.to_vec(), ..GetMetadataCommand::default() },
            account: None,
            by_mailbox: HashMap::new(),
        }
    }

    /// Sends the annotations of a mailbox to which the user has `rights`.
    pub(super) async fn send_for_mailbox(
        &mut self,
        session: &mut ImapSession,
        owner: AccountId,
        rights: Rights,
        info: &MailboxInfo,
    ) -> Result<(), CommandError> {
        if self.get.entries.is_empty() || require_access(rights).is_err() {
            return Ok(());
        }
        let is_others = owner != session.account()?.id;
        if self.account != Some(owner) {
            self.by_mailbox.clear();
            let store = Arc::clone(&session.context.store);
            let all = store.annotations(owner, None, true).await?;
            for annotation in all.unwrap_or_default() {
                if !(is_others && is_private(&annotation)) {
                    let own = self.by_mailbox.entry(annotation.mailbox).or_default();
                    own.push(annotation);
                }
            }
            self.account = Some(owner);
        }
        let own = self.by_mailbox.entry(info.status.id).or_default();
        if !is_others {
            special_use::set_annotation(own, info);
        }
        let values = MetadataValues::new(&self.get, own);
        values.print(session, info.name.as_str()).await
    }
}

/// Target of an annotation command: a mailbox or the server.
struct AnnotationTarget {
    owner: AccountId,
    mailbox: MailboxId,
    /// Internal name of the mailbox; empty for the server.
    name: String,
    /// True if the mailbox is another user's.
    is_others: bool,
    rights: Rights,
}

impl AnnotationTarget {
    async fn find(
        session: &mut ImapSession,
        mailbox: &str,
    ) -> Result<AnnotationTarget, CommandError> {
        if mailbox.is_empty() {
            return Ok(AnnotationTarget {
                owner: session.account()?.id,
                mailbox: SERVER_MAILBOX_ID,
                name: String::new(),
                is_others: false,
                rights: Rights::ALL,
            });
        }
        MailboxName::parse(mailbox).map_err(|_| no_such_mailbox())?;
        let (target, status) = session.find_target(mailbox).await?;
        let status = status.ok_or_else(no_such_mailbox)?;
        let store = Arc::clone(&session.context.store);
        let rights = target.rights(&*store).await?;
        require_access(rights)?;
        Ok(AnnotationTarget {
            owner: target.owner,
            mailbox: status.id,
            name: target.internal_name()?.as_str().to_owned(),
            is_others: target.guest.is_some(),
            rights,
        })
    }
}

/// Fails unless the user has the lookup right and at least one access right on the mailbox
/// (RFC 5464 §3.3).
fn require_access(rights: Rights) -> Result<(), TaggedResponse> {
    let access_rights = Rights::READ
        .union(Rights::SEEN)
        .union(Rights::WRITE)
        .union(Rights::INSERT)
        .union(Rights::POST);
    match rights.has_any(access_rights) {
        true => require_rights(rights, Rights::LOOKUP),
        false => require_rights(rights, Rights::LOOKUP.union(Rights::READ)),
    }
}

fn is_private(annotation: &Annotation) -> bool {
    annotation.entry.starts_with("/private/")
}

/// Server annotations provided by the administrator (RFC 5464 §3.2.1.1).
fn server_annotations(session: &mut ImapSession) -> Result<Vec<Annotation>, TaggedResponse> {
    let comment = session.context.settings.imap.comment.clone();
    // Every domain has a postmaster address (RFC 5321 §4.5.1).
    let postmaster = format!("mailto:postmaster@{}", session.account()?.domain());
    let annotation = |entry: &str, value: String| Annotation {
        mailbox: SERVER_MAILBOX_ID,
        entry: entry.to_owned(),
        modseq: ModSeq::ZERO,
        value: value.into_bytes(),
    };
    let comment = comment.map(|comment| annotation("/shared/comment", comment));
    let admin = annotation("/shared/admin", postmaster);
    Ok(comment.into_iter().chain([admin]).collect())
}

/// Requested annotations with their values.
struct MetadataValues<'a> {
    values: Vec<(&'a str, Option<&'a [u8]>)>,
    /// Size of the largest value omitted for exceeding MAXSIZE.
    left_out: Option<u64>,
}

impl<'a> MetadataValues<'a> {
    fn new(get: &'a GetMetadataCommand, annotations: &'a [Annotation]) -> MetadataValues<'a> {
        let mut values = MetadataValues { values: Vec::new(), left_out: None };
        let mut seen = BTreeSet::new();
        for name in &get.entries {
            let wanted = name.to_lowercase();
            let mut is_known = false;
            for annotation in annotations {
                if !matches_entry(&wanted, get.depth, &annotation.entry) {
                    continue;
                }
                is_known = true;
                if !seen.insert(&*annotation.entry) {
                    continue;
                }
                let size = annotation.value.len() as u64;
                if get.max_size.is_some_and(|most| size > most) {
                    values.left_out = values.left_out.max(Some(size));
                    continue;
                }
                // Echo the client's spelling, because the client may compare names
                // case-sensitively.
                let entry = match annotation.entry == wanted {
                    true => name.as_str(),
                    false => &annotation.entry,
                };
                values.values.push((entry, Some(&annotation.value)));
            }
            if !is_known {
                values.values.push((name.as_str(), None));
            }
        }
        values
    }

    /// Writes the annotations, split over several responses if they are long, as RFC 5464 §4.4
    /// permits.
    async fn print(&self, session: &mut ImapSession, mailbox: &str) -> Result<(), CommandError> {
        let mut rest = &*self.values;
        while !rest.is_empty() {
            let mut bytes = 0;
            let fits = |(entry, value): &&(&str, Option<&[u8]>)| {
                bytes += entry.len() + value.map_or(0, <[u8]>::len);
                bytes <= FLUSH_LEN
            };
            let count = rest.iter().take_while(fits).count().max(1);
            let (now, later) = rest.split_at(count);
            session.writer().metadata(mailbox, now.iter().copied());
            session.stream.flush_if_large().await?;
            rest = later;
        }
        Ok(())
    }
}

/// True if an annotation is the requested one, or within `depth` levels below it.
fn matches_entry(wanted: &str, depth: MetadataDepth, entry: &str) -> bool {
    let Some(rest) = entry.strip_prefix(wanted) else {
        return false;
    };
    let below = rest.strip_prefix('/');
    match depth {
        MetadataDepth::Zero => rest.is_empty(),
        MetadataDepth::One => rest.is_empty() || below.is_some_and(|below| !below.contains('/')),
        MetadataDepth::Infinity => rest.is_empty() || below.is_some(),
    }
}
