//! Preparation of a received message for delivery and for the queue: filter changes are applied, submitted messages are
//! completed and re-encoded, outgoing ones are signed, and the result is prepared once for all recipients.

use std::{borrow::Cow, sync::Arc};

use bytes::Bytes;
use mailrook_mime::{has_long_line, requires_binary};
use mailrook_smtp_proto::{BodyType, EnhancedCode, MailCommand, ReplyCode, SmtpReply};
use mailrook_store_api::{PreparedMessage, StoreError};
use mailrook_types::BlobHash;

use crate::{
    client_rights::{ClientRights, Right},
    delivery::{DeliveryContext, reply_to_error},
    outgoing::{
        MessageSigners, MissingFields, SignatureFields, encode_body_parts, encode_header_text,
        has_private_fields, header, without_private_fields,
    },
    policy,
};

/// Maximum size of a message that is prepared on the current thread. Below it, offloading costs
/// more than it saves (64 KiB takes well under a millisecond).
const PREPARE_HERE_MAX: usize = 64 * 1024;

/// Maximum header size of a submitted message: 256 KiB, more than twice what Postfix accepts
/// (`header_size_limit`, 100 KiB). The entire header is checked, so an author field cannot be
/// hidden past the limit.
const SUBMITTED_HEADER_MAX: usize = 256 * 1024;

/// Message that is ready for delivery and for the queue.
pub(crate) struct DeliverableMessage {
    pub(crate) prepared: Arc<PreparedMessage>,
    /// Hash of the message as received. It identifies a retry regardless of later modifications.
    pub(crate) received_hash: BlobHash,
    /// Signature fields for copies to remote recipients.
    pub(crate) signatures: SignatureFields,
    /// True if the message contains non-ASCII octets.
    pub(crate) eight_bit: bool,
    /// True if the header contains non-ASCII octets.
    pub(crate) has_utf8_header: bool,
    /// True if there are octets that only BDAT can carry (RFC 3030 §3).
    pub(crate) is_binary: bool,
}

/// Input for the preparation of a message.
struct MessagePreparation {
    received: Bytes,
    changed: Option<Bytes>,
    /// True if a user submits the message.
    submitted: bool,
    /// Header fields that the server adds. They are signed with the message.
    added_fields: Vec<u8>,
    signers: MessageSigners,
    body: Option<BodyType>,
}

/// Checks the header of a submitted message, and returns the fields that it lacks (RFC 6409 §6, §8).
pub(crate) async fn check_submitted_header(
    context: &DeliveryContext<'_>,
    mail: &MailCommand,
    octets: &[u8],
) -> Result<Vec<u8>, SmtpReply> {
    if !context.is_first_hop() {
        return Ok(Vec::new());
    }
    check_authors(context, octets).await?;
    let trace = &context.trace;
    let missing = MissingFields {
        author: &mail.reverse_path,
        hostname: trace.hostname,
        id: trace.id,
        at: trace.at,
    };
    Ok(missing.build(octets))
}

/// Checks that the client has a right to the authors of a submitted message.
pub(crate) async fn check_authors(
    context: &DeliveryContext<'_>,
    octets: &[u8],
) -> Result<(), SmtpReply> {
    let Some(user) = context.user else {
        return Ok(());
    };
    let header = header(octets);
    if header.len() > SUBMITTED_HEADER_MAX {
        let text = format!("the message header exceeds {SUBMITTED_HEADER_MAX} octets");
        return Err(SmtpReply::new(ReplyCode::TransactionFailed554, EnhancedCode::SYSTEM, text));
    }
    let mut own = Cow::Borrowed(&user.senders[..]);
    if let Some(rights) = context.rights {
        match rights.allowed_authors(header) {
            Some(allowed) => own.to_mut().extend(allowed),
            None => return Ok(()),
        }
    }
    let explain = |reply: SmtpReply| match context.rights {
        Some(rights) => Right::Authors.explain(rights, reply),
        None => reply,
    };
    let directory = &*context.shared.dependencies.directory;
    if policy::author::check_authors(header, &own).is_err() {
        let named = Vec::from_iter(policy::author::claimed_addresses(header));
        let bases = ClientRights::addresses_with(context.rights, &own);
        let found = Box::pin(policy::own_subaddresses(directory, named, &bases)).await?;
        own.to_mut().extend(found);
        policy::author::check_authors(header, &own).map_err(explain)?;
    }
    let claimed = Vec::from_iter(policy::author::claimed_addresses(header));
    policy::check_subaddresses(directory, claimed, &own).await?;
    let checked = policy::author::check_redirected(directory, header, &own).await;
    checked.map_err(explain)
}

/// Prepares a message. `added_fields` are the header fields that the server adds.
pub(crate) async fn prepare_message(
    context: &DeliveryContext<'_>,
    mail: &MailCommand,
    received: Bytes,
    changed: Option<Bytes>,
    head: &[u8],
    signers: MessageSigners,
) -> Result<DeliverableMessage, SmtpReply> {
    let preparation = MessagePreparation {
        submitted: context.is_first_hop(),
        added_fields: head.to_vec(),
        signers,
        body: mail.body,
        received,
        changed,
    };
    let len = preparation.changed.as_ref().map_or(0, Bytes::len);
    let len = len.max(preparation.received.len());
    let made = if len <= PREPARE_HERE_MAX {
        preparation.prepare()
    } else {
        let pool = &context.shared.dependencies.blocking_pool;
        let pool = match context.logged_in() {
            Some(user) => pool.for_account(user.record.id),
            None => pool.for_client(context.trace.ip),
        };
        match pool.run_sized(len, move || preparation.prepare()).await {
            Ok(made) => made,
            Err(overloaded) => Err(StoreError::Unavailable(overloaded.to_string())),
        }
    };
    made.map_err(|error| reply_to_error(&error))
}

impl MessagePreparation {
    fn prepare(mut self) -> Result<DeliverableMessage, StoreError> {
        // Runs after the author check, which also reads display names.
        if self.submitted {
            let current = self.changed.as_ref().unwrap_or(&self.received);
            self.changed = encode_header_text(current).or(self.changed);
        }
        let current = self.changed.as_ref().unwrap_or(&self.received);
        let is_binary = |octets: &[u8]| is_binary(self.body, octets);
        let is_encoded = is_binary(current) || (self.submitted && has_long_line(current));
        let has_private = has_private_fields(current, self.submitted);
        let is_changed = self.changed.is_some() || is_encoded || has_private;
        // Most messages are not changed, and are hashed only once.
        let received = is_changed.then(|| BlobHash(*blake3::hash(&self.received).as_bytes()));
        let mut octets = self.changed.unwrap_or(self.received);
        if has_private {
            octets = without_private_fields(octets, self.submitted);
        }
        if is_encoded {
            octets = encode_body_parts(&octets).unwrap_or(octets);
        }
        let prepared = PreparedMessage::new(&octets)?;
        let head = &self.added_fields;
        let eight_bit = !octets.is_ascii() || !head.is_ascii();
        Ok(DeliverableMessage {
            received_hash: received.unwrap_or(prepared.hash()),
            prepared: Arc::new(prepared),
            signatures: self.signers.sign(head, &octets),
            eight_bit,
            has_utf8_header: eight_bit && (!header(&octets).is_ascii() || !head.is_ascii()),
            is_binary: is_binary(&octets),
        })
    }
}

/// True if the message can only be sent with BDAT, and the client declared `BODY=BINARYMIME`
/// (RFC 3030 §3).
fn is_binary(announced: Option<BodyType>, octets: &[u8]) -> bool {
    announced == Some(BodyType::BinaryMime) && requires_binary(octets)
}

/// True if the message still needs BDAT after re-encoding: signed parts are not changed.
pub(crate) fn stays_binary(announced: Option<BodyType>, octets: &[u8]) -> bool {
    is_binary(announced, octets)
        && encode_body_parts(octets).is_none_or(|octets| requires_binary(&octets))
}
