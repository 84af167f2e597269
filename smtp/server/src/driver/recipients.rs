//! Handles RCPT, and qualifies addresses without a domain.

use std::net::IpAddr;

use mailrook_smtp_proto::{
    EnhancedCode, ForwardPath, RcptCommand, ReplyCode, SmtpReply, SmtpServiceKind,
};
use mailrook_types::{Address, LocalPart};

use super::SessionDriver;
use crate::{
    access_rules::{self, RuleClient},
    metrics::count,
    policy::{
        self,
        rate::RateLimiter,
        recipient::{RecipientLookup, RecipientRoute, RemoteDelivery},
    },
    server::SmtpServerState,
    transaction::{self, AcceptedRecipient, MailTransaction},
};

impl SessionDriver {
    pub(super) async fn on_rcpt(&mut self, rcpt: RcptCommand) {
        let metrics = &self.shared.metrics;
        // Check before any lookup: the limit also protects against address harvesting.
        let permission = match self.endpoint.service {
            SmtpServiceKind::Mx if self.relay_permission.is_none() => {
                self.check_rate(RateLimiter::check_recipient)
            }
            _ => Ok(()),
        };
        let named = rcpt.path.clone();
        if let Some(transaction) = &mut self.transaction
            && transaction.recipients.is_empty()
        {
            transaction.homes_revision = self.shared.dependencies.directory.homes_revision();
        }
        let route = match permission {
            Ok(()) => {
                let route = Box::pin(self.find_recipient(rcpt, &named)).await;
                route.inspect_err(|reply| {
                    if reply.enhanced == Some(EnhancedCode::NOT_AUTHORISED) {
                        count(&metrics.relays_refused);
                    }
                })
            }
            Err(reply) => Err(reply),
        };
        let route = match (route, &mut self.transaction) {
            (Ok(recipient), Some(transaction)) => {
                let loaded = crate::journal::load(&self.shared, transaction).await;
                loaded.map(|()| recipient)
            }
            (other, _) => other,
        };
        let is_foreign = self.has_foreign_sender();
        let route = match (route, &mut self.transaction) {
            (Ok(recipient), Some(transaction)) => {
                let is_submitted =
                    !is_foreign || recipient.resolved.remote == RemoteDelivery::Relayed;
                let client = RuleClient {
                    user: self.user.as_deref().filter(|_| is_submitted),
                    is_device: is_submitted && self.relay_permission.is_some(),
                    ip: self.peer.ip(),
                };
                let (shared, route) = (&self.shared, &recipient.resolved);
                let checked =
                    Box::pin(access_rules::check_recipient(shared, client, transaction, route))
                        .await;
                checked.map(|()| recipient)
            }
            (other, _) => other,
        };
        // A message for a recipient that does not exist would bounce. That is no backscatter if the
        // sender is a user, or passes SPF.
        let route = match route {
            Ok(recipient) if recipient.resolved.is_unverified && self.user.is_none() => {
                match self.filter.is_sender_authorized().await {
                    true => Ok(recipient),
                    false => Err(unverified_reply()),
                }
            }
            other => other,
        };
        let route = match route {
            Ok(recipient) => {
                let permission = self.filter.on_rcpt(recipient.to_recipient_info()).await;
                permission.map(|()| recipient)
            }
            refused => refused,
        };
        match route {
            Ok(recipient) => {
                count(&metrics.recipients_accepted);
                if let Some(transaction) = &mut self.transaction {
                    transaction.recipients.push(recipient);
                }
                self.session.accept();
            }
            Err(reply) => {
                count(if reply.code.is_temporary() {
                    &metrics.recipients_deferred
                } else {
                    &metrics.recipients_refused
                });
                let open = self.transaction.as_ref();
                let from = open.map(|open| &open.mail.reverse_path);
                self.log().refused_recipient(from, &named, &reply);
                self.session.reject(reply);
            }
        }
    }

    /// Resolves and checks a recipient. `named` is its path before any rewriting.
    async fn find_recipient(
        &self,
        mut rcpt: RcptCommand,
        named: &ForwardPath,
    ) -> Result<AcceptedRecipient, SmtpReply> {
        let SmtpServerState { settings, outgoing, .. } = &*self.shared;
        let Some(transaction) = &self.transaction else {
            return Err(SmtpReply::new(
                ReplyCode::BadSequence503,
                EnhancedCode::INVALID_COMMAND,
                "need MAIL command",
            ));
        };
        policy::srs_probe::check_next_recipient(&transaction.recipients)?;
        let lookup = RecipientLookup {
            is_site_client: self.is_site_client(),
            is_local_program: self.relay_permission.is_some() || self.is_program(),
            ..self.shared.recipient_lookup(self.may_relay(), &transaction.mail.reverse_path)
        };
        let is_user = self.user.is_some() || self.is_program();
        let route =
            policy::recipient::route_rcpt(lookup, settings, is_user, rcpt.path, &mut rcpt.original)
                .await;
        let sender = &transaction.mail.reverse_path;
        let route = route.map_err(|reply| self.explain_relay_denial(sender, reply));
        let may_be_probe = !is_user && transaction.recipients.is_empty();
        let route = match (route, outgoing) {
            (Err(refusal), Some(outgoing)) if may_be_probe => {
                policy::srs_probe::route(outgoing, named, refusal).await?
            }
            (route, _) => route?,
        };
        if let Some(outgoing) = outgoing {
            policy::failing_target::check(&outgoing.failing_targets, &route).await?;
        }
        if let (Some(outgoing), Some(user)) = (outgoing, &self.user) {
            let others = transaction.recipients.len();
            let permission = self.relay_permission.as_ref();
            let limits = &permission.map_or_else(
                || outgoing.account_limits.of(&user.record, settings.sending_limits()),
                |permission| permission.limits,
            );
            outgoing.sending_counters.check_recipient(user.record.id, limits, others)?;
        }
        transaction::check_count(&transaction.recipients, &route)?;
        if self.endpoint.service != SmtpServiceKind::Lmtp {
            self.check_quota(transaction, &route).await?;
        }
        Ok(AcceptedRecipient { resolved: route, notify: rcpt.notify, original: rcpt.original })
    }

    /// Checks the quota of the mailboxes, see [`policy::quota`].
    async fn check_quota(
        &self,
        transaction: &MailTransaction,
        route: &RecipientRoute,
    ) -> Result<(), SmtpReply> {
        let has_queue = self.shared.outgoing.is_some();
        let is_first = transaction.recipients.is_empty() && route.targets.len() == 1;
        if is_first && has_queue {
            return Ok(());
        }
        let mailstore = &*self.shared.dependencies.mailstore;
        let size = transaction.mail.size.unwrap_or(1);
        let judged = policy::quota::check_address(mailstore, route, size, has_queue).await;
        // A mail client aborts the entire message if one recipient is rejected, so let the queue
        // retry instead.
        let is_of_user =
            self.endpoint.service == SmtpServiceKind::Submission || self.relay_permission.is_some();
        let waits = has_queue && is_of_user;
        judged.or_else(|reply| match waits && reply.code.is_temporary() {
            true => Ok(()),
            false => Err(reply),
        })
    }

    /// Qualifies a sender without a domain, such as `root` from a local program, or the local part
    /// of a user's address.
    pub(super) async fn qualify_sender(&self, local: LocalPart) -> Result<Address, SmtpReply> {
        if let Some(permission) = &self.relay_permission {
            return Ok(permission.qualify(local));
        }
        if let Some(user) = &self.user {
            let domain = user.record.address.domain.clone();
            return Ok(Address { local, domain });
        }
        if !self.is_site_client() {
            return Err(policy::recipient::missing_domain_reply(EnhancedCode::BAD_SENDER_SYNTAX));
        }
        let directory = &*self.shared.dependencies.directory;
        policy::recipient::qualify_local_part(directory, &self.shared.settings.hostname, local)
            .await
    }

    fn may_relay(&self) -> bool {
        self.user.is_some() && self.rights().is_none_or(|rights| rights.may_relay)
    }

    /// True for the site's own clients: on this machine, in a trusted network, or with a login.
    fn is_site_client(&self) -> bool {
        self.user.is_some() || self.is_local_client() || self.filter.is_trusted()
    }

    pub(super) fn check_rate(
        &self,
        check: fn(&RateLimiter, Option<IpAddr>) -> Result<(), SmtpReply>,
    ) -> Result<(), SmtpReply> {
        if self.shared.settings.is_mail_server(self.ip()) {
            return Ok(());
        }
        let checked = check(&self.shared.rate, self.rate_limited_address());
        checked.inspect_err(|_| count(&self.shared.metrics.clients_over_rate))
    }
}

/// Builds the deferral for an unverified recipient: "no answer from host" (RFC 3463 §3.5).
fn unverified_reply() -> SmtpReply {
    let (subject, detail) = (4, 1);
    SmtpReply::new(
        ReplyCode::LocalError451,
        EnhancedCode { subject, detail },
        "the recipient cannot be verified now, try again later",
    )
}
