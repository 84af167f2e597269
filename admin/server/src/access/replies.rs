//! Removes other domains' records from replies and errors.
//!
//! A domain's own settings are shown whole, even if one names an address elsewhere. Descriptions of
//! dependent settings are narrowed by their kinds, in `references`.

use mailrook_admin_api::{
    AdminReply, DmarcSummary, HoldInfo, QuotaReply, ReportReply, RuleReply, SendingReply,
    TlsSummary, TraceReply,
};

use super::ScopedHandler;
use crate::request_handler::{AdminError, AdminResult};

impl ScopedHandler<'_> {
    pub(super) async fn narrow(&self, result: AdminResult) -> AdminResult {
        let mut reply = match result {
            Err(AdminError::Refused(text)) if self.mentions_foreign(&text).await? => {
                let text = "the request involves another domain: ask a site administrator";
                return Err(AdminError::Forbidden(text.to_owned()));
            }
            result => result?,
        };
        match &mut reply {
            AdminReply::Delegation { delegation_reply } => {
                delegation_reply.grants.retain(|grant| self.scope.contains(&grant.address.domain));
            }
            AdminReply::Account { account, .. } => {
                for aliases in [&mut account.aliases, &mut account.groups] {
                    aliases.retain(|alias| self.scope.contains(&alias.domain));
                }
            }
            AdminReply::Quota { quota_reply } => self.narrow_quota(quota_reply),
            AdminReply::Rule { rule_reply } => self.narrow_rule_test(rule_reply).await?,
            AdminReply::Report { report_reply } => remove_unreadable(report_reply),
            AdminReply::Sending { sending_reply } => match &mut **sending_reply {
                SendingReply::Limits { hold, .. } | SendingReply::Hold { hold, .. } => {
                    hold.iter_mut().for_each(hide_site_reason);
                }
                SendingReply::HoldList { holds, .. } => holds.iter_mut().for_each(hide_site_reason),
                _ => {}
            },
            AdminReply::Trace { trace_reply } => {
                if let TraceReply::Audit { entries, .. } = &mut **trace_reply {
                    self.scope.retain_own_entries(&*self.handler.directory, entries).await?;
                }
            }
            _ => {}
        }
        Ok(reply)
    }

    /// Keeps only the quota settings of the caller's scope, and the site-wide ones it inherits.
    fn narrow_quota(&self, reply: &mut QuotaReply) {
        let is_visible = |account: &Option<_>, domain: &Option<_>| {
            (account.is_none() && domain.is_none()) || self.scope.contains_owner(account, domain)
        };
        match reply {
            QuotaReply::Defaults(all) => all.retain(|of| is_visible(&None, &of.domain)),
            QuotaReply::Autoexpunge(all) => all.retain(|of| is_visible(&of.account, &of.domain)),
            _ => {}
        }
    }

    async fn narrow_rule_test(&self, reply: &mut RuleReply) -> Result<(), AdminError> {
        let RuleReply::Tested { alias_refusal, destinations, .. } = reply else {
            return Ok(());
        };
        for destination in destinations {
            destination.matches.retain(|found| self.owns_rule(&found.rule));
        }
        if let Some(text) = alias_refusal
            && self.mentions_foreign(text).await?
        {
            "an alias in another domain restricts its senders".clone_into(text);
        }
        Ok(())
    }

    async fn mentions_foreign(&self, text: &str) -> Result<bool, AdminError> {
        Ok(self.scope.mentions_foreign(&*self.handler.directory, text).await?)
    }
}

/// Removes the reason that an administrator of the site gave for a hold, as the queue does.
fn hide_site_reason(hold: &mut HoldInfo) {
    if hold.domain.is_none() && !matches!(&*hold.cause, "spike" | "bounces") {
        "held by a site administrator".clone_into(&mut hold.reason);
    }
}

/// Removes the unreadable DMARC and TLS reports, whose domain is unknown.
fn remove_unreadable(reply: &mut ReportReply) {
    if let ReportReply::Dmarc(DmarcSummary { coverage, .. })
    | ReportReply::Tls(TlsSummary { coverage, .. }) = reply
    {
        coverage.unreadable.clear();
        coverage.unreadable_count = 0;
    }
}
