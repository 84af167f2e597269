//! Sends queued messages to back ends, over a connection that is kept for the next message.

use std::{net::IpAddr, sync::Arc};

use mailrook_sieve_delivery::SPAM_FLAG;
use mailrook_smtp_proto::client::SmtpEnvelope;
use mailrook_store_api::{meta::ExternalRecipient, shard::QueuedRecipient};
use mailrook_types::Address;

use super::{
    BackendTarget, BackendTransport, loops,
    server::{ConnectionOptions, DeliveryServer},
};
use crate::{
    DeliveryAttempt, DeliveryDiagnostic, DeliveryResult, SmtpConnection, TransportConnection as _,
    body::unreadable_body_result, queued_provenance::provenance, smtp_connection,
    smtp_transport::message_tls,
};

/// Session that delivers to external back ends, using one of the queue runner's connection slots.
pub(crate) struct BackendSession {
    transport: BackendTransport,
    open: Option<OpenConnection>,
}

struct OpenConnection {
    server: Arc<DeliveryServer>,
    options: ConnectionOptions,
    smtp: SmtpConnection,
}

/// Copy of a message for one user at a back end.
struct BackendCopy<'a> {
    target: BackendTarget,
    address: Address,
    /// First of the job's recipients that resolve to the user.
    recipient: &'a QueuedRecipient,
    /// Indices of all the job's recipients that resolve to the user.
    places: Vec<usize>,
}

impl BackendSession {
    pub(crate) fn new(transport: BackendTransport) -> BackendSession {
        BackendSession { transport, open: None }
    }

    /// Delivers to the recipients with these indices in the job, and fills in their `results`.
    pub(crate) async fn deliver(
        &mut self,
        attempt: &DeliveryAttempt,
        recipients: Vec<(usize, ExternalRecipient)>,
        results: &mut [DeliveryResult],
    ) {
        let Ok(header) = attempt.body.read_head(loops::HEADER_LEN_MAX).await else {
            for (place, _) in recipients {
                results[place] = unreadable_body_result();
            }
            return;
        };
        let is_junk = provenance(&attempt.job.envelope).is_junk;
        let mut copies: Vec<BackendCopy<'_>> = Vec::new();
        for (place, recipient) in recipients {
            let address = recipient.address.to_lowercase();
            if let Some(copy) = copies.iter_mut().find(|copy| copy.address == address) {
                copy.places.push(place);
            } else if loops::was_routed_to(&header, &address) {
                let reason = "mail loop detected: the recipient's server sent the message back";
                results[place] =
                    DeliveryResult::Refused(DeliveryDiagnostic::local("5.4.6", reason));
            } else {
                match self.transport.locate(&recipient, is_junk).await {
                    Ok(target) => copies.push(BackendCopy {
                        target,
                        address,
                        recipient: &attempt.job.recipients[place].1,
                        places: vec![place],
                    }),
                    Err(status) => results[place] = DeliveryResult::Deferred(status),
                }
            }
        }
        let adds_spam_flag = is_junk && !has_spam_flag(&header);
        let may_share = !loops::was_routed(&header);
        copies.sort_by_key(|copy| Arc::as_ptr(&copy.target.server).addr());
        let transactions: Vec<&[BackendCopy<'_>]> = copies
            .chunk_by(|a, b| may_share && Arc::ptr_eq(&a.target.server, &b.target.server))
            .collect();
        for copies in transactions {
            let sent = self.send(attempt, copies, adds_spam_flag).await;
            for (copy, result) in copies.iter().zip(sent) {
                let result = self.check_relay_denial(copy, result);
                for place in &copy.places {
                    results[*place] = result.clone();
                }
            }
        }
    }

    /// Closes the connection, if there is one.
    pub(crate) async fn close(self) {
        if let Some(open) = self.open {
            Box::new(open.smtp).close().await;
        }
    }

    /// Records or clears a relay denial. A denied message is deferred, whatever the reply code.
    fn check_relay_denial(&self, copy: &BackendCopy<'_>, result: DeliveryResult) -> DeliveryResult {
        let (backend, domain) = (&copy.target.server.backend.name, &copy.address.domain);
        let denials = &self.transport.denials;
        match &result {
            DeliveryResult::Delivered { .. } => denials.clear(backend, domain),
            DeliveryResult::Refused(status) | DeliveryResult::Deferred(status) => {
                if let Some(reply) = &status.reply
                    && denials.record(backend, domain, reply)
                {
                    return DeliveryResult::Deferred(status.as_temporary());
                }
            }
            DeliveryResult::NotAttempted => {}
        }
        result
    }

    /// Sends a message to one or more recipients on the same back-end server.
    async fn send(
        &mut self,
        attempt: &DeliveryAttempt,
        copies: &[BackendCopy<'_>],
        adds_spam_flag: bool,
    ) -> Vec<DeliveryResult> {
        let server = &copies[0].target.server;
        let only = (copies.len() == 1).then_some(&copies[0].address);
        let mut fields = loops::routed_field(only);
        if adds_spam_flag {
            fields.push_str(&String::from_utf8_lossy(SPAM_FLAG));
        }
        let attempt = DeliveryAttempt {
            shard: attempt.shard,
            job: attempt.job.clone(),
            lease: Arc::clone(&attempt.lease),
            body: attempt.body.with_field(&fields),
        };
        let client = original_client(&attempt.job.envelope.prefix);
        let options = ConnectionOptions {
            client: client.filter(|_| server.takes_client_address()),
            tls: message_tls(&attempt),
        };
        let envelope = envelope(&attempt, copies, server);
        if let Some(mut open) = self.open.take() {
            if Arc::ptr_eq(&open.server, server) && open.options == options && open.smtp.is_open() {
                let sent = open.smtp.send_with_envelope(&attempt, &envelope).await;
                // Otherwise the server had closed the idle connection.
                if open.smtp.is_open() || !sent.can_try_other_host {
                    self.open = Some(open);
                    return sent.results.results;
                }
            }
            tokio::spawn(Box::new(open.smtp).close());
        }
        let mut smtp = match server.connect(options).await {
            Ok(smtp) => smtp,
            Err(status) => return vec![DeliveryResult::Deferred(status); copies.len()],
        };
        let sent = smtp.send_with_envelope(&attempt, &envelope).await;
        self.open = Some(OpenConnection { server: Arc::clone(server), options, smtp });
        sent.results.results
    }
}

fn has_spam_flag(header: &[u8]) -> bool {
    mailrook_mime::parse_header_fields(header)
        .any(|field| field.raw.eq_ignore_ascii_case(SPAM_FLAG))
}

fn envelope(
    attempt: &DeliveryAttempt,
    copies: &[BackendCopy<'_>],
    server: &DeliveryServer,
) -> SmtpEnvelope {
    let recipients = copies.iter().map(|copy| copy.recipient);
    let mut envelope = smtp_connection::envelope(&attempt.job, recipients, attempt.body.size());
    for (recipient, copy) in envelope.recipients.iter_mut().zip(copies) {
        recipient.path = copy.target.path.clone();
    }
    // LMTP is final delivery within the site. Dovecot 2.3 offers neither extension, although it stores
    // UTF-8 headers correctly.
    if server.is_lmtp() {
        (envelope.require_tls, envelope.smtputf8) = (false, false);
    }
    envelope
}

/// Reads the client's address from the `Received` field that the SMTP server puts first in the
/// prepended header fields.
fn original_client(prefix: &[u8]) -> Option<IpAddr> {
    let line = prefix.split(|byte| *byte == b'\r').next()?;
    let line = std::str::from_utf8(line).ok()?;
    let from = line.strip_prefix("Received: from ")?.strip_suffix("])")?;
    let (_, literal) = from.rsplit_once(" ([")?;
    literal.trim_start_matches("IPv6:").parse().ok()
}
