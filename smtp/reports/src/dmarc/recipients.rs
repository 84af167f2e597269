//! Recipients of DMARC reports (RFC 9990 §4): addresses within the domain's organisation, or at an
//! external domain that authorises the reports.

use std::sync::Arc;

use futures::future::join_all;
use mailrook_dns::{
    DnsName, Resolve,
    resolve::{LookupError, QueryType},
};
use mailrook_mailauth::{DmarcRecord, DmarcTreeWalk, parse_report_uris};
use mailrook_types::Address;
use tokio::time::timeout;
use tracing::debug;

use crate::settings::DNS_TIMEOUT;

/// Maximum number of recipients per report. RFC 9990 §3.5 leaves the number to the sender, and more
/// than two are rare.
const RECIPIENTS_MAX: usize = 4;

/// Recipients of a report.
#[derive(Default)]
pub(crate) struct ReportRecipients {
    pub(crate) addresses: Vec<Address>,
    /// Error from a lookup that might have yielded another recipient.
    pub(crate) lookup_error: Option<LookupError>,
}

/// Parses `mailto:ADDRESS`. A trailing size limit (`!10m`) is obsolete syntax and is ignored
/// (RFC 9989 §4.8).
fn parse_mailto(uri: &str) -> Option<Address> {
    let (scheme, rest) = uri.split_once(':')?;
    if !scheme.eq_ignore_ascii_case("mailto") {
        return None;
    }
    let address = rest.rsplit_once('!').map_or(rest, |(address, _)| address);
    // RFC 6068: header fields may follow.
    let address = address.split('?').next()?;
    // RFC 6068 writes `!` and `,` as `%21` and `%2C`.
    let address = address.replace("%21", "!").replace("%2C", ",").replace("%2c", ",");
    Address::parse(&address).ok()
}

fn address_domain(address: &Address) -> Option<DnsName> {
    DnsName::parse(address.domain.as_str()).ok()
}

/// Finds the recipients of the report on `domain`.
pub(crate) async fn find_recipients(
    dns: &Arc<dyn Resolve>,
    domain: &DnsName,
    reports_to: &[String],
) -> ReportRecipients {
    let wanted = reports_to.iter().filter_map(|uri| parse_mailto(uri));
    let asked = wanted.map(|wanted| async move {
        let agreed = timeout(DNS_TIMEOUT, authorised_addresses(dns, domain, &wanted)).await;
        (wanted, agreed.unwrap_or(Err(LookupError::Timeout)))
    });
    let mut found = ReportRecipients::default();
    for (wanted, agreed) in join_all(asked).await {
        match agreed {
            Ok(addresses) if addresses.is_empty() => {
                debug!(%domain, address = %wanted, "skipping a DMARC report address that has not authorized reports for the domain")
            }
            Ok(addresses) => {
                for address in addresses {
                    if !found.addresses.contains(&address) {
                        found.addresses.push(address);
                    }
                }
            }
            Err(error) => found.lookup_error = Some(error),
        }
    }
    found.addresses.truncate(RECIPIENTS_MAX);
    found
}

/// Returns the authorised addresses for reports on `domain`, given the requested address `wanted`.
/// An address in the same organisation is accepted. An external domain must authorise the reports
/// with a record at `DOMAIN._report._dmarc.EXTERNAL`, which may substitute other addresses in that
/// domain. Without this check, anyone could direct reports at a third party.
async fn authorised_addresses(
    dns: &Arc<dyn Resolve>,
    domain: &DnsName,
    wanted: &Address,
) -> Result<Vec<Address>, LookupError> {
    let Some(at) = address_domain(wanted) else {
        return Ok(Vec::new());
    };
    if at == *domain {
        return Ok(vec![wanted.clone()]);
    }
    let tree = DmarcTreeWalk::look_up(&**dns, &[domain, &at], DNS_TIMEOUT / 2).await;
    if tree.organisational_domain(domain) == tree.organisational_domain(&at) {
        return Ok(vec![wanted.clone()]);
    }
    let nobody = match tree.has_failed_lookup(domain) || tree.has_failed_lookup(&at) {
        true => Err(LookupError::Timeout),
        false => Ok(Vec::new()),
    };
    let name = at.with_prefix(&format!("{domain}._report._dmarc"));
    let Ok(name) = name else {
        return nobody;
    };
    let answer = match dns.lookup(&name, QueryType::Txt).await {
        Ok(answer) => answer,
        Err(error) if error.is_not_found() => return nobody,
        Err(error) => return Err(error),
    };
    let mut words = answer.txt_records().filter(|text| DmarcRecord::is_dmarc_record(text));
    let Some(word) = words.next() else {
        return nobody;
    };
    let instead = parse_report_uris(&String::from_utf8_lossy(word));
    let instead: Vec<Address> = instead.iter().filter_map(|uri| parse_mailto(uri)).collect();
    Ok(match instead.is_empty() {
        true => vec![wanted.clone()],
        // The external domain may only substitute its own addresses.
        false if instead.iter().any(|address| address_domain(address).as_ref() != Some(&at)) => {
            Vec::new()
        }
        false => instead,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_found_in_uris() {
        for (uri, expected) in [
            ("mailto:a@b.test", Some("a@b.test")),
            ("MAILTO:a@b.test!10m", Some("a@b.test")),
            ("mailto:a%21x@b.test!5", Some("a!x@b.test")),
            ("mailto:a@b.test?subject=x", Some("a@b.test")),
            ("mailto:a@b.test!10x", Some("a@b.test")),
            ("mailto:nobody", None),
            ("https://b.test/", None),
            ("", None),
        ] {
            let found = parse_mailto(uri).map(|address| address.to_string());
            assert_eq!(found.as_deref(), expected, "{uri}");
        }
    }
}
