//! DMARC aggregate report in XML, by the schema of RFC 9990 appendix A.

use std::{fmt::Write, net::IpAddr};

use super::{
    DmarcDisposition, PolicyOverride,
    counts::{DmarcRow, PolicyPublished, ReportedSignature},
};

/// Content of a report.
pub(crate) struct DmarcFeedback<'a> {
    pub(crate) organization: &'a str,
    /// Contact address of the reporting organisation.
    pub(crate) email: &'a str,
    pub(crate) id: &'a str,
    /// First and last second of the reporting period, as Unix times.
    pub(crate) begin: u64,
    pub(crate) end: u64,
    pub(crate) domain: &'a str,
    pub(crate) published: &'a PolicyPublished,
    pub(crate) rows: &'a [(DmarcRow, u64)],
    /// Free-text note for the recipient of the report.
    pub(crate) remark: Option<&'a str>,
}

/// Namespace of RFC 9990 §6.1.
const NAMESPACE: &str = " xmlns=\"urn:ietf:params:xml:ns:dmarc-2.0\"";

/// Writes the report as XML.
pub(crate) fn write(feedback: &DmarcFeedback<'_>) -> String {
    let mut xml = XmlWriter::default();
    xml.write_element_with("feedback", NAMESPACE, |xml| {
        xml.text("version", "1.0");
        xml.write_element("report_metadata", |xml| {
            xml.text("org_name", feedback.organization);
            xml.text("email", feedback.email);
            xml.text("report_id", feedback.id);
            xml.write_element("date_range", |xml| {
                xml.text("begin", &feedback.begin.to_string());
                xml.text("end", &feedback.end.to_string());
            });
            if let Some(remark) = feedback.remark {
                xml.text("error", remark);
            }
        });
        xml.published(feedback.domain, feedback.published);
        for (row, count) in feedback.rows {
            let is_enforced = feedback.published.requests_action(feedback.domain, &row.from);
            xml.write_element("record", |xml| xml.record(row, *count, is_enforced));
        }
    });
    xml.out
}

/// Writer for nested elements.
struct XmlWriter {
    out: String,
    depth: usize,
}

impl Default for XmlWriter {
    fn default() -> XmlWriter {
        XmlWriter { out: "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n".to_owned(), depth: 0 }
    }
}

impl XmlWriter {
    fn write_element(&mut self, name: &str, inner: impl FnOnce(&mut XmlWriter)) {
        self.write_element_with(name, "", inner);
    }

    fn write_element_with(
        &mut self,
        name: &str,
        attributes: &str,
        inner: impl FnOnce(&mut XmlWriter),
    ) {
        self.line(format_args!("<{name}{attributes}>"));
        self.depth += 1;
        inner(self);
        self.depth -= 1;
        self.line(format_args!("</{name}>"));
    }

    fn text(&mut self, name: &str, text: &str) {
        self.line(format_args!("<{name}>{}</{name}>", Escaped(text)));
    }

    fn line(&mut self, line: std::fmt::Arguments<'_>) {
        let indent = 2 * self.depth;
        writeln!(self.out, "{:indent$}{line}", "").expect("writing to a String cannot fail");
    }

    fn published(&mut self, domain: &str, published: &PolicyPublished) {
        let mode = |strict| if strict { "s" } else { "r" };
        self.write_element("policy_published", |xml| {
            xml.text("domain", domain);
            xml.text("p", &published.policy);
            xml.text("sp", &published.below);
            if let Some(nonexistent) = &published.nonexistent {
                xml.text("np", nonexistent);
            }
            xml.text("adkim", mode(published.strict_dkim));
            xml.text("aspf", mode(published.strict_spf));
            xml.text("discovery_method", "treewalk");
            xml.text("testing", if published.is_test { "y" } else { "n" });
        });
    }

    /// Writes a row. `is_enforced` is true if the domain requests action on mail that fails.
    fn record(&mut self, row: &DmarcRow, count: u64, is_enforced: bool) {
        let pass = |aligned| if aligned { "pass" } else { "fail" };
        let has_passed = row.dkim_aligned || row.spf_aligned;
        let disposition = match row.disposition {
            DmarcDisposition::None if has_passed && is_enforced => "pass",
            done => done.name(),
        };
        self.write_element("row", |xml| {
            xml.text("source_ip", &address(row.source));
            xml.text("count", &count.to_string());
            xml.write_element("policy_evaluated", |xml| {
                xml.text("disposition", disposition);
                xml.text("dkim", pass(row.dkim_aligned));
                xml.text("spf", pass(row.spf_aligned));
                if let Some(reason) = row.reason {
                    xml.write_element("reason", |xml| xml.text("type", reason.name()));
                }
            });
        });
        self.write_element("identifiers", |xml| {
            // RFC 9990 §3.1: empty if there is none.
            xml.text("envelope_from", row.reverse_path.as_deref().unwrap_or_default());
            xml.text("header_from", &row.from);
        });
        self.write_element("auth_results", |xml| {
            for signature in &row.dkim {
                xml.write_element("dkim", |xml| xml.signature(signature));
            }
            xml.write_element("spf", |xml| {
                xml.text("domain", &row.spf.domain);
                // The scope is `mfrom` even if the HELO name replaced a null reverse path
                // (RFC 9989 §3.2.4).
                xml.text("scope", "mfrom");
                xml.text("result", &row.spf.result);
            });
        });
    }

    fn signature(&mut self, signature: &ReportedSignature) {
        self.text("domain", &signature.domain);
        self.text("selector", &signature.selector);
        self.text("result", &signature.result);
    }
}

/// Formats an IP address. IPv6 addresses are not abbreviated, because the schema of older report
/// parsers requires the full form.
fn address(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(v4) => v4.to_string(),
        IpAddr::V6(v6) => {
            let groups = v6.segments().map(|group| format!("{group:x}"));
            groups.join(":")
        }
    }
}

impl PolicyPublished {
    /// True if the policy of `domain` requests action on failed mail from `from`.
    fn requests_action(&self, domain: &str, from: &str) -> bool {
        let policy = if from == domain { &self.policy } else { &self.below };
        policy != "none"
    }
}

impl DmarcDisposition {
    fn name(self) -> &'static str {
        match self {
            DmarcDisposition::None => "none",
            DmarcDisposition::Quarantine => "quarantine",
            DmarcDisposition::Reject => "reject",
        }
    }
}

impl PolicyOverride {
    fn name(self) -> &'static str {
        match self {
            PolicyOverride::TrustedForwarder => "trusted_forwarder",
            PolicyOverride::LocalPolicy => "local_policy",
            PolicyOverride::PolicyTestMode => "policy_test_mode",
            PolicyOverride::MailingList => "mailing_list",
        }
    }
}

/// Text for an element. Characters that XML does not allow become U+FFFD.
struct Escaped<'a>(&'a str);

impl std::fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for c in self.0.chars() {
            match c {
                '&' => f.write_str("&amp;")?,
                '<' => f.write_str("&lt;")?,
                '>' => f.write_str("&gt;")?,
                '\u{fffe}' | '\u{ffff}' => f.write_char('\u{fffd}')?,
                c if c.is_control() && c != '\n' => f.write_char('\u{fffd}')?,
                c => f.write_char(c)?,
            }
        }
        Ok(())
    }
}
