//! Parser of TLS reports (RFC 8460). It ignores letter case, and accepts numbers as strings and
//! single values in place of lists.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice,
};

use chrono::DateTime;
use mailrook_types::{Domain, Timestamp};
use serde_json::{Deserializer, Value};

use super::report::{
    ReceivedReport, ReportError, ReportKind, ReportRows, ReportedResult, ReportedTlsPolicy,
    bounded_line, parse_count, parse_domain, reporter_name, short_text,
};

/// Maximum size of a report, enough for thousands of failures. Parsed JSON can take a hundred times
/// as much memory.
const JSON_BYTES_MAX: usize = 1 << 20;
/// Maximum length of a report's ID, and of its list of MX hosts.
const NAMES_BYTES_MAX: usize = 255;

/// Parses a report, and splits it by policy domain. Returns nothing for other JSON.
pub(super) fn parse(json: &str) -> Result<Vec<ReceivedReport>, ReportError> {
    if json.len() > JSON_BYTES_MAX {
        return Err(ReportError::TooLarge(JSON_BYTES_MAX >> 20, "MiB of JSON"));
    }
    let mut reports = Vec::new();
    for document in Deserializer::from_str(json).into_iter::<Value>() {
        match document {
            Ok(document) => reports.extend(parse_document(&document)?),
            // Padding follows the report.
            Err(error) if !reports.is_empty() && !error.is_eof() => break,
            Err(error) => return Err(ReportError::Malformed("JSON", error.to_string())),
        }
    }
    Ok(reports)
}

fn parse_document(document: &Value) -> Result<Vec<ReceivedReport>, ReportError> {
    let policies = list(document, "policies");
    if policies.is_empty() {
        return match field(document, "report-id") {
            Value::Null => Ok(Vec::new()),
            _ => Err(ReportError::Missing("policies")),
        };
    }
    let mut domains: BTreeMap<Domain, ReportRows> = BTreeMap::new();
    let id = bounded_line(&text(document, "report-id"), NAMES_BYTES_MAX);
    // Postfix has left the domain out of sessions without a policy. Its IDs end with the domain.
    let id_domain = id.rsplit_once('_').map_or("", |(_, domain)| domain);
    for entry in policies {
        let named = text(field(entry, "policy"), "policy-domain");
        let is_in_id = named.is_empty() && id_domain.contains('.');
        let domain = parse_domain("policy-domain", if is_in_id { id_domain } else { &named })?;
        add_policy(domains.entry(domain).or_default(), entry)?;
    }
    let begin = parse_start(&text(field(document, "date-range"), "start-datetime"))?;
    let organization = text(document, "organization-name");
    let reporter = reporter_name(&organization, &text(document, "contact-info"));
    let report = |(domain, rows)| ReceivedReport {
        kind: ReportKind::Tls,
        domain,
        reporter: reporter.clone(),
        id: id.clone(),
        begin,
        rows,
    };
    Ok(domains.into_iter().map(report).collect())
}

fn add_policy(rows: &mut ReportRows, entry: &Value) -> Result<(), ReportError> {
    let count = |object: &Value, name: &'static str| parse_count(name, &text(object, name));
    let mut detailed = 0;
    for failure in list(entry, "failure-details") {
        let sessions = count(failure, "failed-session-count")?.unwrap_or(1);
        let mx = host_name(&text(failure, "receiving-mx-hostname"));
        let mx = mx.or_else(|| host_name(&text(failure, "receiving-ip")));
        let result = short_text(&text(failure, "result-type").to_ascii_lowercase());
        let result = (!result.is_empty()).then_some(result);
        rows.add(ReportedResult::TlsFailure { mx, result }, sessions);
        detailed += sessions;
    }
    let (applied, summary) = (field(entry, "policy"), field(entry, "summary"));
    let policy = match text(applied, "policy-type").to_ascii_lowercase().as_str() {
        "sts" => ReportedTlsPolicy::Sts,
        "tlsa" => ReportedTlsPolicy::Tlsa,
        _ => ReportedTlsPolicy::None,
    };
    let hosts = policy_hosts(applied);
    let sessions = |succeeded| ReportedResult::TlsSessions { policy, mx: hosts.clone(), succeeded };
    let successful = count(summary, "total-successful-session-count")?;
    let failed = count(summary, "total-failure-session-count")?;
    if successful.is_none() && failed.is_none() && detailed == 0 {
        return Err(ReportError::Missing("summary"));
    }
    rows.add(sessions(true), successful.unwrap_or(0));
    rows.add(sessions(false), failed.unwrap_or(detailed));
    Ok(())
}

/// Lists a policy's MX hosts. Some reporters name them only in their copy of the MTA-STS policy.
fn policy_hosts(policy: &Value) -> Option<String> {
    let texts = |name| list(policy, name).iter().filter_map(Value::as_str);
    let named = texts("mx-host").map(|host| host.trim_start_matches("mx:"));
    let copied = texts("policy-string").filter_map(|line| line.strip_prefix("mx:"));
    let hosts: BTreeSet<String> = named.chain(copied).filter_map(host_name).collect();
    host_name(&Vec::from_iter(hosts).join(" "))
}

fn host_name(text: &str) -> Option<String> {
    let name = bounded_line(text, NAMES_BYTES_MAX).to_ascii_lowercase();
    let name = name.trim_end_matches('.');
    (!name.is_empty()).then(|| name.to_owned())
}

/// Parses an RFC 3339 time. If it has no offset, only its date counts.
fn parse_start(text: &str) -> Result<Timestamp, ReportError> {
    const FIELD: &str = "start-datetime";
    let exact = DateTime::parse_from_rfc3339(text).or_else(|_| {
        let date = text.get(..10).unwrap_or_default();
        DateTime::parse_from_rfc3339(&format!("{date}T00:00:00Z"))
    });
    match exact {
        Ok(time) => Ok(Timestamp::from_secs(time.timestamp())),
        Err(_) if text.is_empty() => Err(ReportError::Missing(FIELD)),
        Err(_) => Err(ReportError::Invalid(FIELD, short_text(text))),
    }
}

fn field<'a>(object: &'a Value, name: &str) -> &'a Value {
    let mut fields = object.as_object().into_iter().flatten();
    let found = fields.find(|(key, _)| key.eq_ignore_ascii_case(name));
    found.map_or(&Value::Null, |(_, value)| value)
}

fn text(object: &Value, name: &str) -> String {
    match field(object, name) {
        Value::Null => String::new(),
        Value::String(text) => text.trim().to_owned(),
        other => other.to_string(),
    }
}

fn list<'a>(object: &'a Value, name: &str) -> &'a [Value] {
    match field(object, name) {
        Value::Null => &[],
        Value::Array(items) => items,
        single => slice::from_ref(single),
    }
}
