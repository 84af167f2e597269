//! Defers mail that is submitted in the name of a suspended domain. The domain's own users cannot
//! log in, but programs, devices and other domains' users may have a right to its addresses.

use std::collections::BTreeSet;

use mailrook_directory::domain_controls::{domain_suspension, has_suspensions};
use mailrook_sender::is_system_user;
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_store_api::StoreError;
use mailrook_types::{Address, Domain, ReversePath};
use tokio::time::timeout;

use super::{DeliveryContext, homes::LOOKUP_TIMEOUT};
use crate::{outgoing::header, policy};

/// Maximum number of addresses that are checked in one header.
const AUTHORS_MAX: usize = 20;

/// Checks the sender and the authors. If the directory is unavailable, the message is accepted: the
/// queue checks again before it sends.
pub(super) async fn check(
    context: &DeliveryContext<'_>,
    sender: &ReversePath,
    octets: &[u8],
    is_outgoing: bool,
) -> Result<(), SmtpReply> {
    let Some(user) = context.user else {
        return Ok(());
    };
    let is_in_own_domain = |own: &Address| own.domain == user.record.address.domain;
    if context.rights.is_none() && user.senders.iter().all(is_in_own_domain) {
        return Ok(());
    }
    let found = Box::pin(find_suspended(context, sender, octets, is_outgoing));
    match timeout(LOOKUP_TIMEOUT, found).await {
        Ok(Ok(Some(domain))) => Err(SmtpReply::new(
            ReplyCode::MailboxBusy450,
            EnhancedCode::NOT_AUTHORISED,
            format!("the domain {domain} is suspended"),
        )),
        _ => Ok(()),
    }
}

async fn find_suspended(
    context: &DeliveryContext<'_>,
    sender: &ReversePath,
    octets: &[u8],
    is_outgoing: bool,
) -> Result<Option<Domain>, StoreError> {
    let directory = &*context.shared.dependencies.directory;
    if !has_suspensions(directory).await? {
        return Ok(None);
    }
    let mut claimed =
        Vec::from_iter(policy::author::claimed_addresses(header(octets)).take(AUTHORS_MAX));
    if let ReversePath::Address(sender) = sender {
        claimed.push(sender.clone());
    }
    // The administrator still gets the output of cron.
    if context.program.is_some() && !is_outgoing {
        claimed.retain(|address| !is_system_user(&address.local));
    }
    let domains = BTreeSet::from_iter(claimed.into_iter().map(|address| address.domain));
    for domain in domains {
        if domain_suspension(directory, &domain).await?.is_some() {
            return Ok(Some(domain));
        }
    }
    Ok(None)
}
