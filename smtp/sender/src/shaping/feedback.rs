//! Turns the replies of a provider's hosts into pauses and resumptions.

use super::{
    Lane, ProviderRow,
    provider::{Epoch, ProviderState},
    replies,
    scope::{MailTraits, PauseScope, Subject},
};
use crate::{AttemptResults, DeliveryDiagnostic, DeliveryResult, smtp_transport::host_operator};

impl Lane {
    /// Pauses or resumes mail after an attempt that began in `epoch`. Returns true if a limit on
    /// one mailbox has deferred others too, which need not wait.
    pub(crate) async fn record(
        &self,
        epoch: Epoch,
        mail: &MailTraits,
        results: &AttemptResults,
    ) -> bool {
        let scopes = replies::limited_scopes(results, mail);
        for (scope, status) in &scopes {
            // Other nodes may be delivering on the connections that the relay host allows.
            if self.relay.is_none() || !replies::is_connection_limit(status) {
                self.pause(epoch, scope.clone(), mail, status).await;
            }
        }
        if epoch.is_some() {
            self.resume(epoch, mail, results).await;
        }
        let is_mailbox = |scope: &PauseScope| matches!(scope.subject, Subject::Mailbox(_));
        let limited = results.results.iter().filter_map(replies::failure);
        scopes.iter().any(|(scope, _)| is_mailbox(scope))
            && limited.filter(|status| replies::is_limit(status)).count() > scopes.len()
    }

    /// Pauses a scope at the provider whose host replied.
    pub(crate) async fn pause(
        &self,
        epoch: Epoch,
        mut scope: PauseScope,
        mail: &MailTraits,
        status: &DeliveryDiagnostic,
    ) {
        if let Some(operator) = self.other_operator(status) {
            let other = self.providers.get(operator, self.provider.source);
            let state = other.row.get().await;
            let known = state.live(self.now()).find(|known| known.scope == scope);
            // This attempt was no probe there, so it does not lengthen a pause.
            let epoch = known.filter(|known| !known.is_paused()).map(|known| known.since);
            self.pause_at(&other, epoch, &scope, mail, status).await;
            // Of the lane's domains, only this one is known to reach that host.
            scope.destination = Some(mail.destination.clone());
        }
        self.pause_at(&self.provider, epoch, &scope, mail, status).await;
    }

    async fn pause_at(
        &self,
        provider: &ProviderRow,
        epoch: Epoch,
        scope: &PauseScope,
        mail: &MailTraits,
        status: &DeliveryDiagnostic,
    ) {
        let pause = |state: &mut ProviderState| {
            state.pause(epoch, scope, mail, status, self.first_pause, self.now())
        };
        if provider.row.update(pause).await {
            let (host, reply) = (status.remote.as_deref(), status.reply.as_deref());
            tracing::warn!(provider = provider.name, host, reply, "throttled: pausing {scope}");
        }
    }

    /// Ends the pauses for which the attempt was an accepted probe.
    async fn resume(&self, epoch: Epoch, mail: &MailTraits, results: &AttemptResults) {
        let mut accepted = MailTraits { mailboxes: Vec::new(), ..mail.clone() };
        let mut is_own_host = false;
        for (result, mailbox) in results.results.iter().zip(&mail.mailboxes) {
            if let DeliveryResult::Delivered { status, .. } = result {
                accepted.mailboxes.push(mailbox.clone());
                is_own_host |= self.other_operator(status).is_none();
            }
        }
        let is_cleared = |scope: &PauseScope| {
            !accepted.mailboxes.is_empty()
                && scope.covers(&accepted)
                && (is_own_host || scope.destination.is_some())
        };
        let resume = |state: &mut ProviderState| state.resume(epoch, is_cleared, self.now());
        if !resume(&mut self.provider.row.cached()).is_empty() {
            for scope in self.provider.row.update(resume).await {
                tracing::info!(provider = self.provider.name, "probe accepted: resuming {scope}");
            }
        }
    }

    /// Records why the host refuses the login, or that it accepts it.
    pub(crate) async fn record_login(&self, refusal: Option<&DeliveryDiagnostic>) {
        let (reply, now) = (refusal.and_then(|status| status.reply.as_deref()), self.now());
        // A cached refusal may be one that an administrator has just cleared.
        if reply.is_some() || self.provider.row.cached().login_refusal(now).is_some() {
            self.provider.row.update(|state| state.record_login(reply, now)).await;
        }
    }

    /// Asks the other nodes to leave one of the relay host's connections to this node.
    pub(crate) async fn request_connection(&self) {
        let now = self.now();
        self.relay.iter().for_each(|limit| _ = limit.note_request(now));
        self.provider.row.update(|state| state.connection_request = Some(now)).await;
    }

    /// True once for each request of another node.
    pub(crate) fn is_connection_requested(&self) -> bool {
        self.relay.as_ref().is_some_and(|limit| {
            let request = self.provider.row.cached().connection_request(self.now());
            request.is_some_and(|at| limit.note_request(at))
        })
    }

    /// Returns the provider of the host that replied if it is not the lane's, as for a backup MX.
    fn other_operator<'a>(&self, status: &'a DeliveryDiagnostic) -> Option<&'a str> {
        let name = &self.provider.name;
        let host = status.remote.as_deref().filter(|host| self.is_by_mx && host != name)?;
        Some(host_operator(host)).filter(|operator| operator != name)
    }
}
