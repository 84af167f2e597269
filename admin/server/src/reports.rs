//! Handlers for requests about received DMARC and TLS reports, and the job that collects them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use futures::future::BoxFuture;
use mailrook_admin_api::{
    AdminReply, ImportedReport, ReportDescription, ReportMailbox, ReportReply, ReportRequest,
};
use mailrook_reports::received::{
    ArchiveOutcome, ReceivedReport, ReportArchive, ReportKind, ReportMailboxReader, ReportedResult,
    read_reports,
};
use mailrook_shared_state::policies::{self as policies, Policy};
use mailrook_store_api::{
    DirectoryCalls,
    meta::{
        LocalRecipient, MetaRefusal, PolicyKey, PolicyKind, PolicySubject, RecipientResolution,
        meta_list,
    },
};
use mailrook_types::{AccountId, Address, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    report_summary::{summarize_dmarc, summarize_tls},
    request_handler::{AdminError, AdminResult, RequestHandler},
};

/// Interval between two passes over the report mailboxes.
pub const REPORT_COLLECTION_TICK: Duration = Duration::from_secs(5 * 60);
/// Time after which a request stops reading mail, well before its deadline.
const CATCH_UP_TIME: Duration = Duration::from_secs(10);

/// Policy record that marks an account as a mailbox to scan for incoming DMARC and TLS reports.
#[derive(Serialize, Deserialize)]
struct AddedReportMailbox {}

impl Policy for AddedReportMailbox {
    const KIND: PolicyKind = PolicyKind::REPORT_MAILBOX;
}

impl RequestHandler {
    /// Reads all new mail of the report mailboxes. An account that cannot be read does not stop the
    /// others.
    ///
    /// # Errors
    /// Returns the first failure.
    pub fn collect_reports(&self) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move {
            let (mut from, mut first_error) = (Some(0), None);
            while let Some(position) = from {
                let errors;
                (from, errors) = self.read_report_mailboxes(position).await?;
                first_error = first_error.or(errors.into_iter().next());
            }
            first_error.map_or(Ok(()), |error| Err(AdminError::Unavailable(error)))
        })
    }

    pub(super) async fn handle_report(&self, request: ReportRequest) -> AdminResult {
        if let ReportRequest::Dmarc { selection } | ReportRequest::Tls { selection } = &request
            && let Some(domain) = &selection.domain
        {
            self.known_domain(domain).await?;
        }
        let archive = self.report_archive();
        let reply = match request {
            ReportRequest::CatchUp { from } => {
                let (next, errors) = self.read_report_mailboxes(from.unwrap_or(0)).await?;
                ReportReply::CatchUp { next, errors }
            }
            ReportRequest::Dmarc { selection } => {
                ReportReply::Dmarc(summarize_dmarc(&archive, &selection).await?)
            }
            ReportRequest::Tls { selection } => {
                ReportReply::Tls(summarize_tls(&archive, &selection).await?)
            }
            ReportRequest::Import { content, .. } => {
                ReportReply::Imported(self.import_reports(&content).await?)
            }
            ReportRequest::MailboxAdd { address } => {
                ReportReply::MailboxesChanged(self.set_report_mailbox(&address, true).await?)
            }
            ReportRequest::MailboxRemove { address } => {
                ReportReply::MailboxesChanged(self.set_report_mailbox(&address, false).await?)
            }
            ReportRequest::MailboxList => {
                ReportReply::Mailboxes(self.report_mailboxes().await?.into_values().collect())
            }
        };
        Ok(AdminReply::Report { report_reply: Box::new(reply) })
    }

    fn report_archive(&self) -> ReportArchive {
        ReportArchive { directory: Arc::clone(&self.directory), tables: Arc::clone(&self.tables) }
    }

    /// Reads the report mailboxes, starting at account ID `from`. Returns the ID to continue with,
    /// and the errors.
    async fn read_report_mailboxes(
        &self,
        from: u64,
    ) -> Result<(Option<u64>, Vec<String>), AdminError> {
        let reader = ReportMailboxReader {
            mailstore: Arc::clone(&self.mailstore),
            archive: self.report_archive(),
        };
        let mailboxes = self.report_mailboxes().await?.split_off(&AccountId(from));
        let deadline = Instant::now() + CATCH_UP_TIME;
        let mut errors = Vec::new();
        for (id, mailbox) in mailboxes {
            if Instant::now() >= deadline {
                return Ok((Some(id.0), errors));
            }
            match reader.read_new_mail(id, deadline).await {
                Ok(true) => {}
                Ok(false) => return Ok((Some(id.0), errors)),
                Err(error) => {
                    errors.push(format!("cannot read the mail of {}: {error}", mailbox.account));
                }
            }
        }
        Ok((None, errors))
    }

    /// Lists the accounts added as report mailboxes, and those that receive mail for the address in
    /// the suggested DMARC and TLSRPT records.
    async fn report_mailboxes(&self) -> Result<BTreeMap<AccountId, ReportMailbox>, AdminError> {
        let mailbox = |account, added| ReportMailbox { account, added, postmaster_of: Vec::new() };
        let mut found = BTreeMap::new();
        for record in policies::list::<AddedReportMailbox>(&*self.directory, None).await? {
            if let PolicySubject::Account(id) = record.key.owner
                && let Some(account) = self.directory.account_by_id(id).await?
            {
                found.insert(id, mailbox(account.address, true));
            }
        }
        let mut domains = self.directory.list(meta_list::domains());
        while let Some(record) = domains.next_record().await? {
            let domain = record.domain;
            let Ok(postmaster) = Address::parse(&format!("postmaster@{domain}")) else {
                continue;
            };
            for LocalRecipient { account, address, .. } in self.recipients_of(&postmaster).await? {
                let entry = found.entry(account).or_insert_with(|| mailbox(address, false));
                entry.postmaster_of.push(domain.clone());
            }
        }
        Ok(found)
    }

    async fn recipients_of(&self, address: &Address) -> Result<Vec<LocalRecipient>, AdminError> {
        Ok(match self.directory.resolve(address).await? {
            RecipientResolution::Local { accounts, .. } => accounts,
            _ => Vec::new(),
        })
    }

    /// Adds or removes the accounts that receive mail for `address` as report mailboxes, and
    /// returns the accounts that changed.
    async fn set_report_mailbox(
        &self,
        address: &Address,
        is_added: bool,
    ) -> Result<Vec<Address>, AdminError> {
        let recipients = self.recipients_of(address).await?.into_iter();
        let mut accounts: BTreeMap<AccountId, Address> =
            recipients.map(|found| (found.account, found.address)).collect();
        if !is_added && let Some(record) = self.directory.account_by_address(address).await? {
            // The account may no longer receive mail here.
            accounts.insert(record.id, record.address);
        }
        if accounts.is_empty() {
            return Err(AdminError::Refused(format!(
                "no account of this cluster receives mail for {address}"
            )));
        }
        let change = |id: &AccountId| {
            let key = PolicyKey::of(PolicyKind::REPORT_MAILBOX, PolicySubject::Account(*id));
            match is_added {
                true => policies::put(key, &AddedReportMailbox {}),
                false => policies::delete(key),
            }
        };
        let changes = accounts.keys().map(change).collect();
        let changed: Result<Vec<bool>, MetaRefusal> =
            policies::change(&*self.directory, changes).await?;
        let accounts = accounts.into_values().zip(changed?);
        Ok(accounts.filter_map(|(account, changed)| changed.then_some(account)).collect())
    }

    async fn import_reports(&self, content: &str) -> Result<Vec<ImportedReport>, AdminError> {
        let content = STANDARD
            .decode(content)
            .map_err(|error| AdminError::Invalid(format!("the content is not base64: {error}")))?;
        let archive = self.report_archive();
        let mut outcomes = Vec::new();
        for report in self.hashing.run(move || read_reports(&content)).await? {
            outcomes.push(match report {
                Ok(report) => match archive.add(&report, Timestamp::now()).await? {
                    ArchiveOutcome::Added => ImportedReport::Added(describe(report)),
                    ArchiveOutcome::Duplicate => ImportedReport::Duplicate(describe(report)),
                    ArchiveOutcome::Refused(cause) => ImportedReport::Rejected { cause },
                },
                Err(error) => ImportedReport::Rejected { cause: error.to_string() },
            });
        }
        Ok(outcomes)
    }
}

fn describe(report: ReceivedReport) -> ReportDescription {
    let (mut total, mut failed) = (0, 0);
    for (result, count) in report.rows.iter() {
        if !matches!(result, ReportedResult::TlsFailure { .. }) {
            total += count;
            failed += if result.is_success() { 0 } else { count };
        }
    }
    let kind = match report.kind {
        ReportKind::Dmarc => "DMARC",
        ReportKind::Tls => "TLS",
    };
    ReportDescription {
        kind: kind.to_owned(),
        domain: report.domain,
        reporter: report.reporter,
        begin: report.begin.rfc3339(),
        total,
        failed,
    }
}
