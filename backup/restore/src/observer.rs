//! Events of a restore into a running cluster.

use mailrook_admin_host::RestoreMonitor;
use mailrook_types::Domain;

use super::account_report::AccountReport;

/// Receiver of a restore's events. The restore of a folder reports only progress.
pub trait RestoreObserver {
    /// Replaces the description of the current step.
    fn progress(&self, text: &str);

    /// Reports a problem that loses nothing.
    fn warn(&self, _text: &str) {}

    /// Reports on a domain's aliases and settings, one sentence each.
    fn notes(&self, _domain: &Domain, _notes: &[String]) {}

    /// Reports on one account of a domain.
    fn account(&self, _report: &AccountReport) {}
}

impl RestoreObserver for RestoreMonitor {
    fn progress(&self, text: &str) {
        self.report(text);
    }
}
