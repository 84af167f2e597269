//! Output of a restore while it runs.

use mailrook_admin_cli::Context;
use mailrook_types::Domain;
use serde_json::json;

use super::progress::Progress;
use crate::{
    account_report::AccountReport, losses::Losses, observer::RestoreObserver,
    repository::RepositorySource,
};

/// Observer that prints to standard output and standard error.
pub(super) struct Terminal<'a> {
    source: &'a RepositorySource,
    context: &'a Context,
    pub(super) progress: Progress,
}

impl<'a> Terminal<'a> {
    pub(super) fn new(source: &'a RepositorySource, context: &'a Context) -> Terminal<'a> {
        Terminal { source, context, progress: Progress::new(context) }
    }
}

impl RestoreObserver for Terminal<'_> {
    fn progress(&self, text: &str) {
        self.progress.show(text);
    }

    fn warn(&self, text: &str) {
        self.progress.clear();
        self.context.output.warn(text);
    }

    fn notes(&self, domain: &Domain, notes: &[String]) {
        if !notes.is_empty() {
            self.progress.clear();
            let value = json!({ "domain": domain, "notes": notes });
            self.context.output.print(&value, || notes.join("\n"));
        }
    }

    fn account(&self, report: &AccountReport) {
        self.progress.clear();
        report.print(self.source, &Losses::default(), self.context);
    }
}
