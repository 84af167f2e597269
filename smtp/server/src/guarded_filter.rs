//! Runs the session of a [`SmtpFilter`] with timeouts and panic protection.
//!
//! The guard fails open: a step that panics or times out ends the filter's session, and the
//! connection's messages are delivered with a marker header. Each such failure is counted.
//!
//! Mail from a loopback client without an entry is deferred instead of rejected. That client is
//! probably a gateway that has accepted the mail, and would bounce it for failing SPF.

use std::{
    net::IpAddr,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use futures::FutureExt;
use mailrook_hooks::smtp_filter::{
    ClientFiltering, DeliveryInstructions, EarlyTalk, FilterResult, FilterSession, HelloInfo,
    MessageVerdict, ReceivedMessage, RecipientInfo, STATUS_FIELD, SenderAuthentication,
    SmtpConnectionInfo, SmtpFilter,
};
use mailrook_mailauth::remove_fields;
use mailrook_smtp_proto::{EnhancedCode, MailCommand, ReplyCode, SmtpReply, SmtpServiceKind};
use mailrook_store_api::meta::LoginAccount;
use parking_lot::Mutex;
use tokio::time::timeout;
use tracing::warn;

use crate::{access_rules, metrics::count, server::SmtpServerState};

/// Wrapper that keeps a filter session from blocking or crashing the connection.
pub(crate) struct GuardedFilterSession {
    shared: Arc<SmtpServerState>,
    client: SmtpConnectionInfo,
    /// Timeout for each filter call before the message data.
    step_timeout: Duration,
    /// Address of the client, if it delivers inbound mail.
    inbound_client: Option<IpAddr>,
    /// True for a client that is trusted even while hooks check its mail.
    is_trusted: bool,
    /// Filter state. The mutex is never contended; it lets the driver's `&self` cross threads,
    /// although a filter session is only `Send`.
    state: Mutex<State>,
}

enum State {
    /// No filter is configured.
    NoFilter,
    /// The filter accepts all mail of this connection.
    Trusted,
    Active(Box<dyn FilterSession>),
    /// The filter has failed.
    Failed,
}

/// Failure of a filter call.
#[derive(Debug, thiserror::Error)]
enum FilterFailure {
    #[error("the filter panicked")]
    Panicked,
    #[error("the filter timed out")]
    TookTooLong,
}

impl GuardedFilterSession {
    /// Opens a filter session for the connection, if a filter is configured.
    pub(crate) fn new(
        shared: Arc<SmtpServerState>,
        client: SmtpConnectionInfo,
    ) -> GuardedFilterSession {
        let judged = client.service != SmtpServiceKind::Lmtp;
        let visit = |filter: &Arc<dyn SmtpFilter>| {
            let open = || match judged {
                true => filter.open_session(&client),
                false => filter.open_lmtp_session(&client),
            };
            catch_unwind(AssertUnwindSafe(open)).map_err(|_| FilterFailure::Panicked)
        };
        let visit = shared.dependencies.filter.as_ref().map(visit);
        let time_limit = shared.settings.timeouts.filter_step;
        let state = match judged {
            true => State::NoFilter,
            // A local MTA does its own filtering.
            false => State::Trusted,
        };
        let mut filter = GuardedFilterSession {
            shared,
            step_timeout: time_limit,
            inbound_client: client.ip.filter(|_| client.service == SmtpServiceKind::Mx),
            is_trusted: !judged
                || (client.service == SmtpServiceKind::Mx
                    && client.filtering.senders_authenticated),
            state: Mutex::new(state),
            client,
        };
        if let Some(visit) = visit.and_then(|visit| filter.take_result(visit)) {
            *filter.state.get_mut() = visit.map_or(State::Trusted, State::Active);
        }
        filter
    }

    /// Switches between inbound and submitted mail, which one connection can alternate. A change
    /// opens a new filter session and replays the greeting. After a rejection, the old session stays.
    pub(crate) async fn switch_to(
        &mut self,
        service: SmtpServiceKind,
        filtering: ClientFiltering,
        hello: Option<HelloInfo<'_>>,
    ) -> FilterResult {
        if self.client.service == service && self.client.filtering == filtering {
            return Ok(());
        }
        let client = SmtpConnectionInfo { service, filtering, ..self.client.clone() };
        let mut next = GuardedFilterSession::new(Arc::clone(&self.shared), client);
        next.on_connect().await?;
        if let Some(hello) = hello {
            next.on_hello(hello).await?;
        }
        *self = next;
        Ok(())
    }

    /// True if the filter is active for this connection.
    pub(crate) fn is_active(&mut self) -> bool {
        matches!(self.state.get_mut(), State::Active(_))
    }

    /// Calls [`FilterSession::has_hooks`].
    pub(crate) fn has_hooks(&self) -> bool {
        matches!(&*self.state.lock(), State::Active(session) if session.has_hooks())
    }

    /// True if the client is trusted.
    pub(crate) fn is_trusted(&self) -> bool {
        self.is_trusted || matches!(*self.state.lock(), State::Trusted)
    }

    /// Calls [`FilterSession::on_connect`]. Without a working filter, neither this step nor any
    /// other rejects anything.
    pub(crate) async fn on_connect(&mut self) -> FilterResult {
        let State::Active(visit) = self.state.get_mut() else {
            return Ok(());
        };
        let may_be_exempt = match self.inbound_client {
            Some(client) => access_rules::may_allow(&self.shared, client).await,
            None => false,
        };
        let step = async {
            if may_be_exempt {
                visit.expect_exemptions();
            }
            visit.on_connect().await
        };
        let said = run_guarded(self.step_timeout, step).await;
        let result = self.take_result(said).unwrap_or(Ok(()));
        result.map_err(|reply| self.defer_if_loopback(reply, ReplyCode::ServiceNotAvailable421))
    }

    /// Calls [`FilterSession::on_early_talk`].
    pub(crate) async fn on_early_talk(&mut self, moment: EarlyTalk) -> FilterResult {
        let State::Active(visit) = self.state.get_mut() else {
            return Ok(());
        };
        let said = run_guarded(self.step_timeout, async { visit.on_early_talk(moment) }).await;
        let result = self.take_result(said).unwrap_or(Ok(()));
        result.map_err(|reply| self.defer_if_loopback(reply, ReplyCode::ServiceNotAvailable421))
    }

    /// Calls [`FilterSession::on_hello`].
    pub(crate) async fn on_hello(&mut self, hello: HelloInfo<'_>) -> FilterResult {
        let State::Active(visit) = self.state.get_mut() else {
            return Ok(());
        };
        let said = run_guarded(self.step_timeout, async { visit.on_hello(hello).await }).await;
        let result = self.take_result(said).unwrap_or(Ok(()));
        result.map_err(|reply| self.defer_if_loopback(reply, ReplyCode::LocalError451))
    }

    /// Calls [`FilterSession::on_mail`].
    pub(crate) async fn on_mail(
        &mut self,
        mail: &MailCommand,
        user: Option<&LoginAccount>,
    ) -> FilterResult {
        let State::Active(visit) = self.state.get_mut() else {
            return Ok(());
        };
        let said = run_guarded(self.step_timeout, async { visit.on_mail(mail, user).await }).await;
        let result = self.take_result(said).unwrap_or(Ok(()));
        result.map_err(|reply| self.defer_if_loopback(reply, ReplyCode::LocalError451))
    }

    /// Calls [`FilterSession::on_rcpt`].
    pub(crate) async fn on_rcpt(&mut self, rcpt: RecipientInfo<'_>) -> FilterResult {
        let State::Active(visit) = self.state.get_mut() else {
            return Ok(());
        };
        let said = run_guarded(self.step_timeout, async { visit.on_rcpt(rcpt).await }).await;
        let result = self.take_result(said).unwrap_or(Ok(()));
        result.map_err(|reply| self.defer_if_loopback(reply, ReplyCode::LocalError451))
    }

    /// Calls [`FilterSession::is_sender_authorized`]. False without a working filter, and for a
    /// trusted client, which may pass on forged senders.
    pub(crate) async fn is_sender_authorized(&mut self) -> bool {
        let State::Active(visit) = self.state.get_mut() else {
            return false;
        };
        let asked = async { visit.is_sender_authorized().await };
        let said = run_guarded(self.step_timeout, asked).await;
        self.take_result(said).unwrap_or(false)
    }

    /// Calls [`FilterSession::original_client`].
    pub(crate) fn original_client(
        &mut self,
        peer: Option<IpAddr>,
        message: &[u8],
    ) -> Option<IpAddr> {
        let State::Active(visit) = self.state.get_mut() else {
            return peer.filter(|_| !self.client.filtering.is_gateway);
        };
        let found = catch_unwind(AssertUnwindSafe(|| visit.original_client(peer, message)));
        self.take_result(found.map_err(|_| FilterFailure::Panicked))?
    }

    /// Calls [`FilterSession::possible_clients`].
    pub(crate) fn possible_clients(&mut self, message: &[u8]) -> Vec<IpAddr> {
        let State::Active(visit) = self.state.get_mut() else {
            return Vec::new();
        };
        let found = catch_unwind(AssertUnwindSafe(|| visit.possible_clients(message)));
        self.take_result(found.map_err(|_| FilterFailure::Panicked)).unwrap_or_default()
    }

    /// Filters a message, or accepts it with a marker header if the filter has failed.
    pub(crate) async fn judge_message(&mut self, message: ReceivedMessage<'_>) -> MessageVerdict {
        let time_limit = self.shared.settings.timeouts.filter_message;
        let octets = message.octets.clone();
        let said = match self.state.get_mut() {
            State::NoFilter => return MessageVerdict::Deliver(DeliveryInstructions::default()),
            State::Trusted => {
                return MessageVerdict::Deliver(DeliveryInstructions {
                    authentication: SenderAuthentication::Trusted,
                    ..DeliveryInstructions::default()
                });
            }
            State::Failed => None,
            State::Active(visit) => {
                let said =
                    run_guarded(time_limit, async { visit.judge_message(message).await }).await;
                self.take_result(said)
            }
        };
        if let Some(verdict) = said {
            return self.soften_verdict(verdict);
        }
        let mark = format!("{STATUS_FIELD}: Unknown, not scored because the filter failed\r\n");
        // Scripts and clients would mistake the sender's verdict for ours.
        let cleaned = remove_fields(&octets, |field| {
            field.has_name("X-Spam-Flag") || field.has_name(STATUS_FIELD)
        });
        MessageVerdict::Deliver(DeliveryInstructions {
            header_fields: mark.into_bytes(),
            replacement: cleaned.map(Into::into),
            authentication: SenderAuthentication::Unavailable,
            ..DeliveryInstructions::default()
        })
    }

    /// Calls [`FilterSession::on_reset`].
    pub(crate) fn on_reset(&mut self) {
        if let State::Active(visit) = self.state.get_mut()
            && catch_unwind(AssertUnwindSafe(|| visit.on_reset())).is_err()
        {
            self.fail(&FilterFailure::Panicked);
        }
    }

    /// Address of an inbound client on loopback that no `[[smtp_client]]` lists.
    fn unlisted_loopback(&self) -> Option<IpAddr> {
        let ip = self.inbound_client.filter(IpAddr::is_loopback)?;
        self.shared.settings.client_by_address(Some(ip)).is_none().then_some(ip)
    }

    /// Gives a rejection of an unlisted loopback client the temporary `code`.
    fn defer_if_loopback(&self, reply: SmtpReply, code: ReplyCode) -> SmtpReply {
        let Some(ip) = self.unlisted_loopback() else {
            return reply;
        };
        self.shared.forwarders.record_filtered_loopback(ip);
        if reply.code.is_temporary() {
            return reply;
        }
        SmtpReply { code, text: reply.text.replace("rejected", "deferred").into(), ..reply }
    }

    /// Defers an unlisted loopback client's message that policy denies, as forwarding and rules do
    /// for an unauthenticated sender.
    pub(crate) fn soften_denial(&self, reply: SmtpReply) -> SmtpReply {
        match reply.enhanced == Some(EnhancedCode::NOT_AUTHORISED) {
            true => self.defer_if_loopback(reply, ReplyCode::LocalError451),
            false => reply,
        }
    }

    /// Defers what the verdict on an unlisted loopback client's message would reject.
    fn soften_verdict(&self, verdict: MessageVerdict) -> MessageVerdict {
        let defer = |reply| self.defer_if_loopback(reply, ReplyCode::LocalError451);
        match verdict {
            MessageVerdict::Refuse(reply) => MessageVerdict::Refuse(defer(reply)),
            MessageVerdict::Deliver(mut instructions) => {
                instructions.forwarding_refusal = instructions.forwarding_refusal.map(defer);
                if (instructions.is_junk_for_all || !instructions.junk_accounts.is_empty())
                    && let Some(ip) = self.unlisted_loopback()
                {
                    self.shared.forwarders.record_filtered_loopback(ip);
                }
                MessageVerdict::Deliver(instructions)
            }
            discard @ MessageVerdict::Discard(_) => discard,
        }
    }

    /// Result of a step, or `None` after a failure, which ends the filter's session.
    fn take_result<T>(&mut self, said: Result<T, FilterFailure>) -> Option<T> {
        match said {
            Ok(said) => Some(said),
            Err(failed) => {
                self.fail(&failed);
                None
            }
        }
    }

    fn fail(&mut self, failed: &FilterFailure) {
        count(&self.shared.metrics.filter_errors);
        warn!(%failed, "the filter failed: accepting this session's mail without a verdict");
        *self.state.get_mut() = State::Failed;
    }
}

/// Runs a step with a time limit, and catches panics. The filter's session is dropped after a panic, so its state does
/// not matter.
async fn run_guarded<T>(
    time_limit: Duration,
    step: impl Future<Output = T>,
) -> Result<T, FilterFailure> {
    match timeout(time_limit, AssertUnwindSafe(step).catch_unwind()).await {
        Ok(Ok(said)) => Ok(said),
        Ok(Err(_)) => Err(FilterFailure::Panicked),
        Err(_) => Err(FilterFailure::TookTooLong),
    }
}
