//! Message counts, grouped by all properties that a DMARC report contains.

use std::net::IpAddr;

use mailrook_dns::DnsName;
use mailrook_mailauth::{
    AuthenticationResults, DkimResult, DkimSignature, DmarcAlignment, DmarcRecord, SpfIdentity,
    SpfResult, organisational_domain,
};
use rand::seq::IteratorRandom;
use serde::{Deserialize, Serialize};

/// Maximum number of signatures reported per message (RFC 9990 §3.1.3).
const SIGNATURES_MAX: usize = 100;

/// Disposition of a message (RFC 9990 appendix A, `ActionDispositionType`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DmarcDisposition {
    /// Delivered normally.
    None,
    /// Delivered as spam.
    Quarantine,
    /// Rejected.
    Reject,
}

/// Reason why the disposition differs from the domain's policy (`PolicyOverrideType`). The variant
/// names are persisted, and read by front ends of all versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PolicyOverride {
    /// A trusted forwarder reported a valid result (ARC).
    TrustedForwarder,
    /// Local policy of this site.
    LocalPolicy,
    /// The domain's policy is in test mode (`t=y`).
    #[serde(rename = "sampled_out")]
    PolicyTestMode,
    /// Modified and resent by a mailing list.
    MailingList,
}

/// Message counts for one domain on one front end, covering a few minutes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DmarcCounts {
    /// Most recently seen DMARC policy of the domain.
    pub(crate) published: Option<PolicyPublished>,
    pub(crate) rows: Vec<(DmarcRow, u64)>,
}

/// Published policy (`PolicyPublishedType`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PolicyPublished {
    pub(crate) strict_dkim: bool,
    pub(crate) strict_spf: bool,
    pub(crate) policy: String,
    pub(crate) below: String,
    /// The `np=` policy. Absent from counts written by version 0.1.0 and earlier.
    #[serde(default)]
    pub(crate) nonexistent: Option<String>,
    /// True in test mode (`t=y`). Absent from counts written by version 0.1.0 and earlier.
    #[serde(default)]
    pub(crate) is_test: bool,
    /// `pct=` of RFC 7489, always 100. Older front ends cannot read counts without it.
    percent: u8,
    /// URIs to which the domain wants its aggregate reports sent (`rua=`).
    pub(crate) reports_to: Vec<String>,
}

/// Properties shared by all messages in a report row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct DmarcRow {
    pub(crate) source: IpAddr,
    pub(crate) disposition: DmarcDisposition,
    pub(crate) reason: Option<PolicyOverride>,
    pub(crate) dkim_aligned: bool,
    pub(crate) spf_aligned: bool,
    pub(crate) from: String,
    /// Envelope sender's domain; `None` for bounces.
    pub(crate) reverse_path: Option<String>,
    pub(crate) dkim: Vec<ReportedSignature>,
    pub(crate) spf: ReportedSpf,
}

/// DKIM signature and its result.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct ReportedSignature {
    pub(crate) domain: String,
    pub(crate) selector: String,
    pub(crate) result: String,
}

/// SPF result.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct ReportedSpf {
    pub(crate) domain: String,
    pub(crate) by_greeting: bool,
    pub(crate) result: String,
}

impl PolicyPublished {
    fn new(record: &DmarcRecord) -> PolicyPublished {
        PolicyPublished {
            strict_dkim: record.dkim_alignment == DmarcAlignment::Strict,
            strict_spf: record.spf_alignment == DmarcAlignment::Strict,
            policy: record.policy.name().to_owned(),
            below: record.subdomain_policy.name().to_owned(),
            nonexistent: Some(record.nonexistent_policy.name().to_owned()),
            is_test: record.is_test,
            percent: 100,
            reports_to: record.report_uris.iter().map(|uri| uri.to_string()).collect(),
        }
    }
}

/// Returns the domain, policy and report row for a message, or `None` if the domain does not
/// request reports.
pub(crate) fn row_for_message(
    verdict: &AuthenticationResults,
    disposition: DmarcDisposition,
    reason: Option<PolicyOverride>,
) -> Option<(DnsName, PolicyPublished, DmarcRow)> {
    let dmarc = &verdict.dmarc;
    let (domain, record) = dmarc.record.as_ref()?;
    if record.report_uris.is_empty() {
        return None;
    }
    let spf = &verdict.spf;
    let by_greeting = spf.identity == SpfIdentity::Helo;
    let asked = spf.domain.as_ref().map_or(String::new(), ToString::to_string);
    let from = dmarc.author_domain.as_ref()?;
    let mut dkim: Vec<(u8, ReportedSignature)> = Vec::new();
    for signature in &verdict.dkim {
        if let Some(by) = &signature.signer {
            let told = ReportedSignature {
                domain: by.domain.to_string(),
                selector: by.selector.to_string(),
                result: signature.result().name().to_owned(),
            };
            dkim.push((signature_rank(signature, &by.domain, from), told));
        }
    }
    // Sort, so that signature order does not create distinct rows.
    dkim.sort();
    dkim.dedup();
    dkim.truncate(SIGNATURES_MAX);
    let row = DmarcRow {
        source: spf.client.to_canonical(),
        disposition,
        reason,
        dkim_aligned: dmarc.dkim_aligned,
        spf_aligned: dmarc.spf_aligned,
        from: from.to_string(),
        reverse_path: (!by_greeting && !asked.is_empty()).then(|| asked.clone()),
        dkim: dkim.into_iter().map(|(_, signature)| signature).collect(),
        spf: ReportedSpf { domain: asked, by_greeting, result: spf.result.name().to_owned() },
    };
    debug_assert!(!matches!(spf.result, SpfResult::Pass) || !row.spf.domain.is_empty());
    Some((domain.clone(), PolicyPublished::new(record), row))
}

/// Sort rank of a signature in a report (RFC 9990 §3.1.3): the author domain's signatures first,
/// failed ones last. Organisational domains come from the Public Suffix List, which is accurate
/// enough for sorting.
fn signature_rank(signature: &DkimSignature, by: &DnsName, from: &DnsName) -> u8 {
    match signature.result() {
        DkimResult::Pass if by == from => 0,
        DkimResult::Pass if organisational_domain(by) == organisational_domain(from) => 1,
        DkimResult::Pass => 2,
        _ => 3,
    }
}

impl DmarcCounts {
    /// Counts a message. Returns false if there was no room for it.
    pub(crate) fn add(
        &mut self,
        published: PolicyPublished,
        row: DmarcRow,
        rows_max: usize,
    ) -> bool {
        self.published = Some(published);
        self.add_row(row, rows_max)
    }

    /// Index of a row, or where it would be inserted.
    pub(crate) fn row_position(&self, row: &DmarcRow) -> Result<usize, usize> {
        self.rows.binary_search_by(|(known, _)| known.cmp(row))
    }

    /// Counts a message in its row. If the page is full, a new row replaces a random row with a
    /// count of one, so that forged messages that all differ cannot evict frequent rows.
    pub(crate) fn add_row(&mut self, row: DmarcRow, rows_max: usize) -> bool {
        let place = self.row_position(&row);
        let has_room = place.is_ok() || self.rows.len() < rows_max;
        match place {
            Ok(at) => self.rows[at].1 += 1,
            Err(at) if has_room => self.rows.insert(at, (row, 1)),
            Err(at) => {
                let rare = self.rows.iter().enumerate();
                let rare = rare.filter(|(_, (_, count))| *count == 1);
                if let Some((gone, _)) = rare.choose(&mut rand::rng()) {
                    self.rows.remove(gone);
                    self.rows.insert(at - usize::from(gone < at), (row, 1));
                }
            }
        }
        has_room
    }
}

impl DmarcRow {
    /// Approximate size in memory.
    pub(crate) fn memory_size(&self) -> usize {
        let signatures = self.dkim.iter();
        let signatures = signatures
            .map(|one| size_of::<ReportedSignature>() + one.domain.len() + one.selector.len());
        let reverse_path = self.reverse_path.as_ref().map_or(0, String::len);
        let names = self.from.len() + reverse_path + self.spf.domain.len();
        size_of::<DmarcRow>() + names + signatures.sum::<usize>()
    }
}

#[cfg(test)]
impl DmarcRow {
    /// Creates a unique row whose signatures have names of the given length.
    pub(crate) fn made_up(n: usize, name_bytes: usize) -> DmarcRow {
        // Incompressible text.
        let mut noise = vec![0; name_bytes / 2];
        let mut hasher = blake3::Hasher::new();
        hasher.update(&n.to_be_bytes());
        hasher.finalize_xof().fill(&mut noise);
        let name: String = noise.iter().map(|octet| format!("{octet:02x}")).collect();
        let signature = |domain: &str| ReportedSignature {
            domain: domain.to_owned(),
            selector: name.clone(),
            result: "fail".to_owned(),
        };
        DmarcRow {
            source: std::net::Ipv4Addr::from_bits(n as u32).into(),
            disposition: DmarcDisposition::None,
            reason: None,
            dkim_aligned: false,
            spf_aligned: false,
            from: "example.test".to_owned(),
            reverse_path: None,
            dkim: vec![signature("example.test"), signature(&name)],
            spf: ReportedSpf {
                domain: "example.test".to_owned(),
                by_greeting: false,
                result: "none".to_owned(),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::settings::ROWS_PER_PAGE_MAX;

    /// Front ends of different versions share the table.
    #[test]
    fn counts_of_other_versions_are_read() {
        let published = json!({
            "strict_dkim": false, "strict_spf": true, "policy": "reject", "below": "none",
            "percent": 50, "reports_to": ["mailto:a@b.test"],
        });
        let old: PolicyPublished = serde_json::from_value(published.clone()).unwrap();
        assert_eq!((old.nonexistent, old.is_test), (None, false));
        let record = DmarcRecord::parse(b"v=DMARC1; p=reject; t=y").unwrap();
        let new = serde_json::to_value(PolicyPublished::new(&record)).unwrap();
        for (field, value) in published.as_object().unwrap() {
            assert_eq!(new[field].is_null(), value.is_null(), "{field}");
        }
        let reason = serde_json::to_value(PolicyOverride::PolicyTestMode).unwrap();
        assert_eq!(reason, json!("sampled_out"));
    }

    #[test]
    fn a_flood_does_not_hide_what_comes_often() {
        let mut counts = DmarcCounts::default();
        let often = DmarcRow::made_up(0, 8);
        for n in 1..10_000 {
            let row = if n % 20 == 0 { often.clone() } else { DmarcRow::made_up(n, 8) };
            counts.add_row(row, ROWS_PER_PAGE_MAX);
        }
        assert_eq!(counts.rows.len(), ROWS_PER_PAGE_MAX);
        assert!(counts.rows.is_sorted());
        let found = counts.rows.iter().find(|(row, _)| *row == often);
        assert!(found.is_some_and(|(_, count)| *count > 400), "{found:?}");
    }
}
