//! Session of the spam filter for one connection of the SMTP server.

use std::{net::IpAddr, sync::Arc};

use futures::future::{BoxFuture, ready};
use mailrook_config::EarlyTalkerConfig;
use mailrook_hooks as hooks;
use mailrook_hooks::smtp_filter::{
    self as mail_filter, ClientFiltering, EarlyTalk, FilterResult, HelloInfo, MessageVerdict,
    ReceivedMessage, RecipientInfo, SenderAuthentication, SmtpConnectionInfo,
};
use mailrook_smtp_proto::{EnhancedCode, MailCommand, ReplyCode, SmtpReply, SmtpServiceKind};
use mailrook_store_api::meta::LoginAccount;
use tracing::info;

use crate::{
    assessment::{MessageAssessment, RejectedMessage},
    filter::FilterState,
    hook_adapter::{self, HelloDetails, HookAdapter},
    inbound::{InboundConnection, is_for_abuse_contact},
    metrics::count,
    original_client::{OriginalClient, gateway_names_no_client, possible_clients},
    upstream,
};

/// Maximum number of further addresses in a gateway's `Received` that are looked up. Only a sender
/// who wants to hide its own causes more, so such mail is spam.
const OTHER_CLIENTS_MAX: usize = 3;

/// Session of the spam filter for one connection.
pub(crate) struct SpamFilterSession {
    state: Arc<FilterState>,
    client: SmtpConnectionInfo,
    greeted: Option<HelloDetails>,
    /// Filter state of a connection whose own client is scored; `None` for other sessions.
    inbound: Option<InboundConnection>,
    hooks: Option<HookAdapter>,
}

impl SpamFilterSession {
    pub(crate) fn for_inbound(
        state: Arc<FilterState>,
        client: SmtpConnectionInfo,
        hooks: Option<hooks::HookSession>,
    ) -> SpamFilterSession {
        let is_scored = state.settings.enabled && !is_upstream(&client.filtering);
        let scored = client.ip.filter(|_| is_scored);
        SpamFilterSession {
            hooks: hooks.map(HookAdapter),
            inbound: scored.map(|address| InboundConnection::new(&state, address)),
            state,
            client,
            greeted: None,
        }
    }

    /// Creates a session that runs only the hooks.
    pub(crate) fn for_hooks(
        state: Arc<FilterState>,
        mut client: SmtpConnectionInfo,
        hooks: hooks::HookSession,
    ) -> SpamFilterSession {
        client.filtering = ClientFiltering::default();
        SpamFilterSession {
            state,
            client,
            greeted: None,
            inbound: None,
            hooks: Some(HookAdapter(hooks)),
        }
    }

    /// Assesses a message from a gateway, or from a client that is exempt from the spam filter.
    async fn assess_upstream(
        &mut self,
        message: &ReceivedMessage<'_>,
    ) -> Result<MessageAssessment, Box<RejectedMessage>> {
        let (state, filtering) = (&self.state, &self.client.filtering);
        if !filtering.is_gateway {
            let helo = self.greeted.as_ref().map(|hello| hello.name.clone());
            let helo = helo.unwrap_or_default();
            let client = (self.client.ip).map(|address| OriginalClient { address, helo });
            return Ok(upstream::authenticate(state, client.as_ref(), false, message).await);
        }
        let client = OriginalClient::find(&message.octets, &filtering.own_hops);
        // Without the original client, genuine mail that relies on SPF fails DMARC too. But a sender
        // must gain nothing by obscuring its address.
        let enforces_dmarc = !gateway_names_no_client(&message.octets);
        let is_scored = filtering.spam_filter && state.settings.enabled;
        let possible = possible_clients(&message.octets, &filtering.own_hops);
        let mut assessment = match (&client, &possible[..]) {
            (Some(client), _) if is_scored => {
                let mut inbound = InboundConnection::new(state, client.address);
                inbound.is_behind_gateway = true;
                inbound.start_spf(state, client.helo.clone(), message.mail.reverse_path.clone());
                inbound.judge(state, None, message).await?
            }
            (None, [first, others @ ..]) if is_scored => {
                let looked_up = &others[..others.len().min(OTHER_CLIENTS_MAX)];
                let mut inbound = InboundConnection::for_worst_of(state, *first, looked_up);
                let mut assessment = inbound.judge(state, None, message).await?;
                if others.len() > OTHER_CLIENTS_MAX {
                    assessment.report.add_note("received", "forged");
                    assessment.mark_as_spam();
                }
                assessment
            }
            _ => upstream::authenticate(state, client.as_ref(), enforces_dmarc, message).await,
        };
        let address = client.map(|client| client.address.to_string());
        (assessment.report).add_note("client", address.as_deref().unwrap_or("unknown"));
        Ok(assessment)
    }

    /// Applies what the client says about a message that has passed the filter and the hooks.
    fn accept(
        &self,
        mut assessment: MessageAssessment,
        message: &ReceivedMessage<'_>,
    ) -> MessageVerdict {
        let filtering = &self.client.filtering;
        upstream::apply_spam_header(filtering, message, &mut assessment);
        let refusal = forwarding_refusal(&self.state, &assessment, message);
        let instructions = &mut assessment.instructions;
        instructions.forwarding_refusal = refusal;
        instructions.is_accepted_upstream = is_upstream(filtering);
        instructions.is_sender_vouched = filtering.senders_authenticated;
        if filtering.senders_authenticated || self.client.service == SmtpServiceKind::Lmtp {
            instructions.authentication = SenderAuthentication::Trusted;
        }
        match self.client.ip {
            Some(client) if self.inbound.is_some() || is_upstream(filtering) => {
                InboundConnection::finish(&self.state, client, assessment, message)
            }
            _ => {
                let is_unwanted = instructions.is_junk_for_all || instructions.quarantine.is_some();
                instructions.suppress_reports =
                    is_unwanted && self.client.service != SmtpServiceKind::Submission;
                MessageVerdict::Deliver(assessment.instructions)
            }
        }
    }

    async fn judge(&mut self, message: ReceivedMessage<'_>) -> MessageVerdict {
        let mut assessment = if let Some(inbound) = &mut self.inbound {
            let hello = self.greeted.as_ref();
            inbound.judge(&self.state, hello, &message).await
        } else if is_upstream(&self.client.filtering) {
            // Boxed, so that it does not enlarge the future of every message.
            Box::pin(self.assess_upstream(&message)).await
        } else {
            let mut assessment = MessageAssessment::new(&message);
            // RFC 8601 §5: even with the filter off, no sender may write results in our name.
            if self.client.service == SmtpServiceKind::Mx {
                let authenticator = &self.state.authenticator;
                let cleaned = authenticator.without_forged_results(&message.octets);
                assessment.instructions.replacement = cleaned.map(Into::into);
            }
            Ok(assessment)
        };
        // A site that has turned the filter off may rely on the tags of an MTA without an entry.
        if self.inbound.is_none()
            && self.client.service == SmtpServiceKind::Mx
            && (self.state.settings.enabled || is_upstream(&self.client.filtering))
            && let Ok(assessment) = &mut assessment
        {
            upstream::remove_foreign_tags(&self.client.filtering, &message, assessment);
        }
        let assessment = match (assessment, &mut self.hooks) {
            (Ok(assessment), Some(hooks)) => {
                run_hooks(&self.state, hooks, assessment, &message).await
            }
            (assessment, _) => assessment,
        };
        let assessment = assessment.map(|assessment| self.accept(assessment, &message));
        assessment.unwrap_or_else(|stopped| {
            let from = &message.mail.reverse_path;
            // Same field names as in the log lines about delivered mail.
            let client = self.client.ip.map_or("-".to_owned(), |ip| ip.to_string());
            let (score, tests) = (stopped.report.score(), stopped.report.matched_rules());
            info!(mail = message.id, %from, client, outcome = stopped.reason, %score, tests, "filter verdict");
            (stopped.report).trace(stopped.reason, self.state.spam_threshold());
            stopped.verdict
        })
    }
}

impl mail_filter::FilterSession for SpamFilterSession {
    fn expect_exemptions(&mut self) {
        if let Some(inbound) = &mut self.inbound {
            inbound.may_be_exempt = true;
        }
    }

    fn on_connect(&mut self) -> BoxFuture<'_, FilterResult> {
        Box::pin(async move {
            match &mut self.inbound {
                Some(inbound) => inbound.check_client(&self.state).await,
                None => Ok(()),
            }
        })
    }

    fn on_early_talk(&mut self, moment: EarlyTalk) -> FilterResult {
        let Some(inbound) = &mut self.inbound else {
            return Ok(());
        };
        inbound.spoke_early = true;
        if self.state.settings.early_talkers == EarlyTalkerConfig::Score {
            return Ok(());
        }
        count(&self.state.metrics.refused_early_talkers);
        info!(client = %inbound.address, ?moment, "rejected a client that talked too early");
        let (code, text) = match moment {
            EarlyTalk::BeforeGreeting => {
                (ReplyCode::TransactionFailed554, "protocol error: data sent before the greeting")
            }
            EarlyTalk::BeforeHelloReply => {
                (ReplyCode::NoMail521, "protocol error: data sent before the reply to HELO or EHLO")
            }
        };
        Err(SmtpReply::new(code, EnhancedCode::INVALID_COMMAND, text))
    }

    fn on_hello<'a>(&'a mut self, hello: HelloInfo<'a>) -> BoxFuture<'a, FilterResult> {
        self.greeted = Some(HelloDetails::new(hello));
        Box::pin(ready(Ok(())))
    }

    fn on_mail<'a>(
        &'a mut self,
        mail: &'a MailCommand,
        user: Option<&'a LoginAccount>,
    ) -> BoxFuture<'a, FilterResult> {
        if let Some(inbound) = &mut self.inbound {
            let greeted = self.greeted.as_ref();
            let hello = greeted.map_or_else(String::new, |greeted| greeted.name.clone());
            inbound.start_spf(&self.state, hello, mail.reverse_path.clone());
        }
        Box::pin(async move {
            let Some(hooks) = &mut self.hooks else {
                return Ok(());
            };
            let name = match &mut self.inbound {
                Some(inbound) => inbound.confirmed_name().await,
                None => None,
            };
            let user = user.map(|user| &user.record.address);
            let greeted = self.greeted.as_ref();
            hooks.mail(&self.client, name, greeted, user, mail).await
        })
    }

    fn on_rcpt<'a>(&'a mut self, rcpt: RecipientInfo<'a>) -> BoxFuture<'a, FilterResult> {
        Box::pin(async move {
            match &mut self.hooks {
                Some(hooks) => hooks.rcpt(&rcpt).await,
                None => Ok(()),
            }
        })
    }

    fn is_sender_authorized(&mut self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            match self.inbound.as_mut().and_then(|inbound| inbound.spf.as_mut()) {
                Some(spf) => spf.passes_within(self.state.dns.lookup_timeout()).await,
                None => false,
            }
        })
    }

    fn has_hooks(&self) -> bool {
        self.hooks.is_some()
    }

    fn original_client(&self, peer: Option<IpAddr>, message: &[u8]) -> Option<IpAddr> {
        let filtering = &self.client.filtering;
        match filtering.is_gateway {
            true => OriginalClient::find(message, &filtering.own_hops).map(|client| client.address),
            false => peer,
        }
    }

    fn possible_clients(&self, message: &[u8]) -> Vec<IpAddr> {
        let filtering = &self.client.filtering;
        match filtering.is_gateway {
            true => possible_clients(message, &filtering.own_hops),
            false => Vec::new(),
        }
    }

    fn judge_message<'a>(
        &'a mut self,
        message: ReceivedMessage<'a>,
    ) -> BoxFuture<'a, MessageVerdict> {
        Box::pin(self.judge(message))
    }

    fn on_reset(&mut self) {
        if let Some(inbound) = &mut self.inbound {
            inbound.spf = None;
        }
        if let Some(hooks) = &mut self.hooks {
            hooks.0.reset();
        }
    }
}

/// True if the client passes on mail that it has accepted, so that it is not scored itself.
fn is_upstream(filtering: &ClientFiltering) -> bool {
    filtering.is_gateway || !filtering.spam_filter
}

/// Returns the rejection for spam that would be forwarded to a remote host, unless the site allows
/// that.
fn forwarding_refusal(
    state: &FilterState,
    assessment: &MessageAssessment,
    message: &ReceivedMessage<'_>,
) -> Option<SmtpReply> {
    // RFC 5321 §4.5.1: mail to the postmaster is accepted even if the address forwards to a remote
    // host.
    let stays = assessment.forbid_forwarding
        && !state.settings.forward_spam
        && !is_for_abuse_contact(message);
    stays.then(|| {
        SmtpReply::new(
            ReplyCode::MailboxUnavailable550,
            EnhancedCode::NOT_AUTHORISED,
            "message rejected as spam, because the recipient forwards to a remote host",
        )
    })
}

/// Runs the hooks on the message.
async fn run_hooks(
    state: &FilterState,
    hooks: &mut HookAdapter,
    mut assessment: MessageAssessment,
    message: &ReceivedMessage<'_>,
) -> Result<MessageAssessment, Box<RejectedMessage>> {
    let octets = assessment.instructions.replacement.as_ref().unwrap_or(&message.octets);
    match hooks.0.message(message.id, octets).await {
        hooks::CombinedVerdict::Pass(changes) => {
            hook_adapter::add_hook_notes(&changes.notes, &mut assessment.report);
            if changes.junk {
                assessment.mark_as_spam();
            }
            let instructions = &mut assessment.instructions;
            instructions.quarantine = hook_adapter::quarantine_text(&changes.quarantined_by);
            if changes.octets.is_some() {
                instructions.replacement = changes.octets;
            }
            instructions.recipient_changes = changes.recipients;
            instructions.removed_by = changes.removed_by;
            instructions.reverse_path = changes.reverse_path;
            Ok(assessment)
        }
        hooks::CombinedVerdict::Refuse(reply) => {
            count(&state.metrics.refused_by_hook);
            Err(assessment.reject(MessageVerdict::Refuse(reply), "rejected by a hook"))
        }
        hooks::CombinedVerdict::Discard(hook) => {
            count(&state.metrics.refused_by_hook);
            Err(assessment.reject(MessageVerdict::Discard(hook), "discarded by a hook"))
        }
    }
}
