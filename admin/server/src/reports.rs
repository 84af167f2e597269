//! Handlers for requests about received DMARC and TLS reports.

use std::{collections::BTreeMap, sync::Arc};

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::{
    AdminReply, ImportedReport, ReportDescription, ReportReply, ReportRequest,
};
use mailrook_reports::received::{
    AddedReportMailbox, ArchiveOutcome, ReceivedReport, ReportArchive, ReportKind,
    ReportMailboxReader, ReportedResult, read_reports,
};
use mailrook_shared_state::policies;
use mailrook_store_api::meta::{MetaRefusal, PolicyKey, PolicyKind, PolicySubject};
use mailrook_types::{AccountId, Address, Timestamp};

use super::{
    report_summary::{summarize_dmarc, summarize_tls},
    request_handler::{AdminError, AdminResult, RequestHandler},
};

impl RequestHandler {
    pub(super) async fn handle_report(&self, request: ReportRequest) -> AdminResult {
        if let ReportRequest::Dmarc { selection } | ReportRequest::Tls { selection } = &request
            && let Some(domain) = &selection.domain
        {
            self.known_domain(domain).await?;
        }
        let reader = self.report_reader();
        let reply = match request {
            ReportRequest::CatchUp { from } => {
                let (next, errors) = reader.read_report_mailboxes(from.unwrap_or(0)).await?;
                ReportReply::CatchUp { next, errors }
            }
            ReportRequest::Dmarc { selection } => {
                ReportReply::Dmarc(summarize_dmarc(&reader.archive, &selection).await?)
            }
            ReportRequest::Tls { selection } => {
                ReportReply::Tls(summarize_tls(&reader.archive, &selection).await?)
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
                ReportReply::Mailboxes(reader.report_mailboxes().await?.into_values().collect())
            }
        };
        Ok(AdminReply::Report { report_reply: Box::new(reply) })
    }

    /// Returns the reader of the report mailboxes, with its archive.
    pub fn report_reader(&self) -> ReportMailboxReader {
        let (directory, tables) = (Arc::clone(&self.directory), Arc::clone(&self.tables));
        let archive = ReportArchive { directory, tables };
        ReportMailboxReader { mailstore: Arc::clone(&self.mailstore), archive }
    }

    /// Adds or removes the accounts that receive mail for `address` as report mailboxes, and
    /// returns the accounts that changed.
    async fn set_report_mailbox(
        &self,
        address: &Address,
        is_added: bool,
    ) -> Result<Vec<Address>, AdminError> {
        let recipients = self.report_reader().recipients_of(address).await?.into_iter();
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
        let archive = self.report_reader().archive;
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
