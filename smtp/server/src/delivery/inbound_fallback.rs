//! Turns a submission into inbound mail if it is somebody else's, and has only local recipients.
//!
//! A contact form names the visitor as the author, and an MTA passes on mail from outside. Neither
//! is known before the end of data, so the envelope is checked again, as a stranger's.

use bytes::Bytes;
use mailrook_hooks::smtp_filter::HelloInfo;
use mailrook_smtp_proto::{SmtpReply, SmtpServiceKind};

use super::{DeliveryContext, preparation::fix_header};
use crate::{
    access_rules::{self, RuleClient},
    guarded_filter::GuardedFilterSession,
    message_preparation::check_authors,
    policy::recipient::RemoteDelivery,
    transaction::MailTransaction,
};

/// Returns the context in which the message is inbound mail; `None` if it remains a submission.
pub(super) async fn apply<'a>(
    context: &DeliveryContext<'a>,
    filter: &mut GuardedFilterSession,
    transaction: &mut MailTransaction,
    octets: &Bytes,
) -> Result<Option<DeliveryContext<'a>>, SmtpReply> {
    let Some(rights) = context.rights else {
        return Ok(None);
    };
    let relays =
        (transaction.recipients.iter()).any(|rcpt| rcpt.resolved.remote == RemoteDelivery::Relayed);
    // JMAP has no client address that a filter could judge.
    if relays || context.direct.is_some() {
        return Ok(None);
    }
    // A gateway also passes on strangers who forge one of its own senders.
    let may_be_forged = rights.filtering.is_gateway && !rights.filtering.senders_authenticated;
    if !may_be_forged
        && context.vouches_for(&transaction.mail.reverse_path)
        && !has_foreign_author(context, octets).await
    {
        return Ok(None);
    }
    filter.on_reset();
    let (tls, ip) = (context.trace.tls, context.trace.ip);
    let hello = context.hello.map(|name| HelloInfo { name, tls });
    filter.switch_to(SmtpServiceKind::Mx, rights.filtering.clone(), hello).await?;
    filter.on_mail(&transaction.mail, None).await?;
    let stranger = RuleClient { user: None, is_device: false, ip };
    for at in 0..transaction.recipients.len() {
        let route = transaction.recipients[at].resolved.clone();
        access_rules::check_recipient(context.shared, stranger, transaction, &route).await?;
        filter.on_rcpt(transaction.recipients[at].to_recipient_info()).await?;
    }
    Ok(Some(DeliveryContext { user: None, permission: None, ..context.clone() }))
}

/// True if the client may not use the message's authors, but a stranger in its place could.
async fn has_foreign_author(context: &DeliveryContext<'_>, octets: &Bytes) -> bool {
    if context.program.is_none() && context.trace.service != SmtpServiceKind::Mx {
        return false;
    }
    let fixed = fix_header(context, octets, None);
    let checked = check_authors(context, fixed.as_ref().unwrap_or(octets)).await;
    checked.is_err_and(|reply| !reply.code.is_temporary())
}
