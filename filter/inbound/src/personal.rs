//! Parts of a verdict that differ between the recipients, and that only their own copies show.

use mailrook_types::AccountId;

use crate::{
    SpamScore, assessment::MessageAssessment, spam_report::SpamReport, standing::Standings,
};

/// Findings for individual accounts.
#[derive(Default)]
pub(crate) struct PersonalFindings {
    pub(crate) standings: Standings,
    /// Results of users' own models.
    pub(crate) classifications: Vec<(AccountId, SpamReport)>,
    /// Accounts for which an allow rule applies, in order; `None` if it applies to no recipient.
    pub(crate) allowed: Option<Vec<AccountId>>,
}

impl PersonalFindings {
    /// Number of accounts that want the message whatever its score.
    pub(crate) fn trusting_accounts(&self) -> usize {
        let all = self.standings.by_account.values();
        all.filter(|standing| standing.is_trusted()).count()
    }

    /// Returns an account's report, if it differs from the `common` one.
    fn report_for(
        &self,
        account: AccountId,
        common: &SpamReport,
        threshold: SpamScore,
    ) -> Option<SpamReport> {
        let mut own = None;
        if let Some((_, model)) = self.classifications.iter().find(|(of, _)| *of == account) {
            own.get_or_insert_with(|| common.clone()).replace_classification(model);
        }
        if (self.allowed.as_ref()).is_some_and(|all| all.binary_search(&account).is_err()) {
            own.get_or_insert_with(|| common.clone()).remove_note("rule");
        }
        if let Some(standing) = self.standings.by_account.get(&account) {
            standing.add_to_report(threshold, own.get_or_insert_with(|| common.clone()));
        }
        own.filter(|own| own != common)
    }
}

impl MessageAssessment {
    /// True if every recipient wants the message whatever its score.
    pub(crate) fn is_trusted_by_all(&self) -> bool {
        let trusting = self.personal.trusting_accounts();
        trusting > 0 && trusting == self.accounts.len() && !self.is_forwarded
    }

    /// Overrides the score's verdict for the accounts with which the message has a standing.
    pub(crate) fn apply_standings(&mut self) {
        let standings = &self.personal.standings.by_account;
        if standings.is_empty() {
            return;
        }
        self.forbid_forwarding &= !self.is_trusted_by_all();
        let junk = &mut self.instructions.junk_accounts;
        junk.retain(|account| !standings.contains_key(account));
        let reported = standings.iter().filter(|(_, of)| !of.is_trusted());
        junk.extend(reported.map(|(account, _)| *account));
        junk.sort_unstable();
        // Forwarding targets and users at back ends keep the site's verdict.
        let is_junk_for_all = junk.len() == self.accounts.len();
        if !self.is_forwarded && is_junk_for_all != self.instructions.is_junk_for_all {
            self.instructions.is_junk_for_all = is_junk_for_all;
            // Otherwise one report would count again with each message.
            self.reputation_subjects.clear();
        }
    }

    /// Adds the status field for each copy. A sole recipient's report becomes that of the message.
    pub(crate) fn add_status_fields(&mut self, threshold: SpamScore) {
        if self.personal.standings.is_incomplete {
            self.report.add_unknown("standing");
        }
        let instructions = &mut self.instructions;
        let common = self.report.status_field(instructions.is_junk_for_all, threshold);
        for account in &self.accounts {
            let is_junk = instructions.junk_accounts.binary_search(account).is_ok();
            let own = self.personal.report_for(*account, &self.report, threshold);
            if own.is_none() && is_junk == instructions.is_junk_for_all {
                continue;
            }
            let own = own.unwrap_or_else(|| self.report.clone());
            let mut fields = instructions.header_fields.clone();
            fields.extend(own.status_field(is_junk, threshold));
            instructions.account_fields.insert(*account, fields);
            if self.accounts.len() == 1 && !self.is_forwarded {
                self.report = own;
            }
        }
        instructions.header_fields.extend_from_slice(&common);
    }
}
