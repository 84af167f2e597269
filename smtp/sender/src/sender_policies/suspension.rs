//! Queued mail whose sender has lost the right to send: scheduled mail of a disabled or removed
//! account, and outbound mail of a suspended domain.
//!
//! Such mail is deferred, not held. It thus needs no release when the sender may send again, and
//! fails like any other deferred mail if it expires first.

use mailrook_directory::domain_controls::{has_suspensions, is_suspended};
use mailrook_store_api::{
    AccountDirectory, StoreError,
    shard::{ClaimedDeliveryJob, QueuedEnvelope, QueuedMessageOrigin},
};
use mailrook_types::{Address, Domain, ReversePath};

use crate::{is_program_account, transport::has_local_target};

/// Returns the reason why a job may not be attempted now, if there is one.
pub(super) async fn reason_to_defer(
    directory: &dyn AccountDirectory,
    job: &ClaimedDeliveryJob,
) -> Result<Option<&'static str>, StoreError> {
    let (account, origin) = (job.envelope.account, &job.envelope.origin);
    // A device's mail has no account, and the server's bounce to a program has one.
    let is_submitted = *origin == QueuedMessageOrigin::Submission;
    let is_bounce = *origin == QueuedMessageOrigin::Dsn;
    if !is_submitted && account.is_none_or(|account| is_bounce && is_program_account(account)) {
        return Ok(None);
    }
    let is_scheduled = job.envelope.custody.is_scheduled;
    if !is_scheduled && (has_local_target(job) || !has_suspensions(directory).await?) {
        return Ok(None);
    }
    let record = match account {
        Some(account) => directory.account_by_id(account).await?,
        None => None,
    };
    let mut domains = match record {
        Some(record) if is_scheduled && !record.enabled => {
            return Ok(Some("the account that scheduled the message is disabled"));
        }
        Some(record) => vec![record.address.domain],
        None if is_scheduled => {
            return Ok(Some("the account that scheduled the message was removed"));
        }
        None => envelope_domains(&job.envelope),
    };
    if is_submitted {
        domains.extend(envelope_domains(&job.envelope));
    }
    domains.extend(signing_domains(&job.envelope));
    domains.dedup();
    for domain in &domains {
        if is_suspended(directory, domain).await?
            && (is_scheduled || !directory.has_domain(&job.destination).await?)
        {
            return Ok(Some("the sender's domain is suspended"));
        }
    }
    Ok(None)
}

/// True if the message is sent, forwarded or signed in the name of `domain`.
pub fn is_sent_for(envelope: &QueuedEnvelope, domain: &Domain) -> bool {
    envelope_domains(envelope).contains(domain) || signing_domains(envelope).contains(domain)
}

/// Returns the domains of the envelope sender and of the address that forwarded the message. They
/// stand in for the domain of a program, a device or a removed account.
fn envelope_domains(envelope: &QueuedEnvelope) -> Vec<Domain> {
    let mut domains = Vec::from_iter(forwarder(envelope).map(|address| address.domain));
    if let ReversePath::Address(sender) = &envelope.reverse_path {
        domains.push(sender.domain.clone());
    }
    domains
}

/// Returns the domains for which this site has signed the message (RFC 6376 §3.5).
fn signing_domains(envelope: &QueuedEnvelope) -> Vec<Domain> {
    mailrook_mime::parse_header_fields(&envelope.prefix)
        .filter(|field| field.has_name("DKIM-Signature"))
        .flat_map(|field| field.value.split(|byte| *byte == b';'))
        .filter_map(|tag| tag.trim_ascii().strip_prefix(b"d="))
        .filter_map(|name| Domain::parse(str::from_utf8(name).ok()?).ok())
        .collect()
}

/// Returns the address that redirected a message after its delivery.
pub(super) fn forwarder(envelope: &QueuedEnvelope) -> Option<Address> {
    let first = mailrook_mime::parse_header_fields(&envelope.prefix).next();
    let field = first.filter(|field| field.has_name("Delivered-To"))?;
    Address::parse_lenient(str::from_utf8(field.value.trim_ascii()).ok()?).ok()
}
