//! Builds the message that carries a DMARC report (RFC 9990 §3.5).

use super::{
    DmarcRow,
    counts::PolicyPublished,
    xml::{self, DmarcFeedback},
};
use crate::{
    gzip::compress,
    layout::DueReport,
    mail::{ReportAttachment, ReportMail},
    settings::{ROWS_PER_REPORT_MAX, ReportSettings},
};

/// DMARC report of one domain.
pub(crate) struct DmarcReport {
    pub(crate) settings: ReportSettings,
    pub(crate) due_report: DueReport,
    pub(crate) published: PolicyPublished,
    /// Rows with their counts, most frequent first.
    pub(crate) rows: Vec<(DmarcRow, u64)>,
}

impl DmarcReport {
    /// Builds the report message. A large report takes a few hundred milliseconds.
    pub(crate) fn to_mail(&self) -> ReportMail {
        let (hostname, domain) = (&self.settings.hostname, &self.due_report.domain);
        // RFC 9990 §3.1.4: use the same report ID everywhere.
        let (id, day) = (self.due_report.public_id(), self.due_report.day);
        let (begin, end) = (day.start(), day.last_second());
        let rows_max = self.rows.len().min(ROWS_PER_REPORT_MAX);
        let left_out = self.rows.len() - rows_max;
        let remark =
            format!("about {left_out} more rows were omitted to limit the size of the report");
        let xml = xml::write(&DmarcFeedback {
            organization: self.settings.organization(),
            email: &self.settings.sender.to_string(),
            id: &id,
            begin,
            end,
            domain: domain.as_str(),
            published: &self.published,
            rows: &self.rows[..rows_max],
            remark: (left_out > 0).then_some(&remark),
        });
        ReportMail {
            subject: format!("Report Domain: {domain} Submitter: {hostname} Report-ID: <{id}>"),
            header_fields: String::new(),
            multipart_type: "multipart/mixed",
            text: format!(
                "This is an aggregate DMARC report from {hostname}\r\nfor the domain {domain}.\r\n"
            ),
            file: ReportAttachment {
                name: format!("{hostname}!{domain}!{begin}!{end}!{id}.xml.gz"),
                content_type: "application/gzip",
                octets: compress(Vec::new(), xml.as_bytes()),
            },
            id: self.due_report.id(),
        }
    }
}
