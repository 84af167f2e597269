//! Parser of DMARC aggregate reports, in the schemas of RFC 7489 and RFC 9990.
//!
//! Real reports are often invalid, so this parser ignores namespaces, letter case, element order,
//! unknown elements and unbalanced tags. It does not expand entities that a document declares.

use std::{mem::take, net::IpAddr};

use mailrook_types::Timestamp;
use quick_xml::{
    Reader,
    escape::resolve_xml_entity,
    events::{BytesRef, Event},
};

use super::report::{
    ReceivedReport, ReportError, ReportKind, ReportRows, ReportedDisposition, ReportedResult,
    bounded_line, parse_count, parse_domain, reporter_name,
};

/// Maximum nesting of elements. The schema has six levels.
const DEPTH_MAX: usize = 32;
/// Maximum length of an element's text; the rest is ignored. A domain has at most 253 bytes.
const VALUE_BYTES_MAX: usize = 1024;
/// Name of a report's root element.
const ROOT: &str = "feedback";

/// Reader of the reports in an XML document. It yields nothing for other XML.
pub(super) struct DmarcReports<'a> {
    /// XML reader; `None` after a parse error.
    reader: Option<Reader<&'a [u8]>>,
}

impl DmarcReports<'_> {
    pub(super) fn new(xml: &str) -> DmarcReports<'_> {
        let mut reader = Reader::from_str(xml);
        let config = reader.config_mut();
        config.allow_dangling_amp = true;
        config.allow_unmatched_ends = true;
        config.check_end_names = false;
        config.expand_empty_elements = true;
        DmarcReports { reader: Some(reader) }
    }
}

impl Iterator for DmarcReports<'_> {
    type Item = Result<ReceivedReport, ReportError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut reader = self.reader.take()?;
        skip_to_root(&mut reader)?;
        let report = read_feedback(&mut reader);
        if report.is_ok() {
            self.reader = Some(reader);
        }
        Some(report)
    }
}

/// Skips past the next `<feedback>`. Some reporters wrap it in another element.
fn skip_to_root(reader: &mut Reader<&[u8]>) -> Option<()> {
    let mut skipped = 0;
    while skipped < DEPTH_MAX {
        match reader.read_event().ok()? {
            Event::Start(tag) if element_name(tag.local_name().as_ref()) == ROOT => return Some(()),
            Event::Start(_) => skipped += 1,
            Event::Eof => break,
            _ => {}
        }
    }
    None
}

/// Reads up to `</feedback>`.
fn read_feedback(reader: &mut Reader<&[u8]>) -> Result<ReceivedReport, ReportError> {
    let mut feedback = Feedback::default();
    // A lone `<` hides the end of its element. That matters only if fields are then missing.
    let mut stray = None;
    let (mut path, mut text) = (Vec::<String>::new(), String::new());
    loop {
        let event = reader.read_event().map_err(|error| {
            let cause = bounded_line(&error.to_string(), 120);
            ReportError::Malformed("XML", format!("{cause} at byte {}", reader.error_position()))
        })?;
        match event {
            Event::Start(_) if path.len() == DEPTH_MAX => {
                return Err(ReportError::TooLarge(DEPTH_MAX, "levels of XML elements"));
            }
            Event::Start(tag) => {
                if stray.is_none() && tag.contains('<') {
                    let cause = format!("a lone \"<\" before byte {}", reader.buffer_position());
                    stray = Some(ReportError::Malformed("XML", cause));
                }
                path.push(element_name(tag.local_name().as_ref()));
                text.clear();
            }
            Event::End(tag) => {
                let name = element_name(tag.local_name().as_ref());
                match path.iter().rposition(|open| *open == name) {
                    Some(at) => {
                        path.truncate(at + 1);
                        feedback.close_element(&path, take(&mut text).trim())?;
                        path.pop();
                    }
                    None if name == ROOT => {
                        return feedback.finish(&path).map_err(|error| stray.unwrap_or(error));
                    }
                    None => {}
                }
            }
            Event::Text(more) => append(&mut text, &more),
            Event::CData(more) => append(&mut text, &more),
            Event::GeneralRef(reference) => append(&mut text, &resolve(&reference)),
            Event::Eof => {
                let cause = "the document ends before </feedback>".to_owned();
                return Err(ReportError::Malformed("XML", cause));
            }
            _ => {}
        }
    }
}

fn element_name(name: &str) -> String {
    name[..name.floor_char_boundary(VALUE_BYTES_MAX)].to_ascii_lowercase()
}

fn append(text: &mut String, more: &str) {
    let more = if text.is_empty() { more.trim_start() } else { more };
    let room = VALUE_BYTES_MAX.saturating_sub(text.len());
    text.push_str(&more[..more.floor_char_boundary(room)]);
}

/// Resolves a character reference or a predefined entity. Other references stay as they are.
fn resolve(reference: &BytesRef<'_>) -> String {
    if let Ok(Some(character)) = reference.resolve_char_ref() {
        return character.to_string();
    }
    let name: &str = reference;
    resolve_xml_entity(name).map_or_else(|| format!("&{name};"), str::to_owned)
}

/// Fields of a report that have been read so far.
#[derive(Default)]
struct Feedback {
    organization: String,
    email: String,
    id: String,
    begin: String,
    end: String,
    domain: String,
    header_from: String,
    row: Row,
    rows: ReportRows,
}

/// Fields of the current `<row>`.
#[derive(Default)]
struct Row {
    source: String,
    count: String,
    disposition: String,
    spf: String,
    dkim: String,
}

impl Feedback {
    fn close_element(&mut self, path: &[String], text: &str) -> Result<(), ReportError> {
        let path: Vec<&str> = path.iter().map(String::as_str).collect();
        let field = match path[..] {
            ["report_metadata", "org_name"] => &mut self.organization,
            ["report_metadata", "email"] => &mut self.email,
            ["report_metadata", "report_id"] => &mut self.id,
            ["report_metadata", "date_range", "begin"] => &mut self.begin,
            ["report_metadata", "date_range", "end"] => &mut self.end,
            ["policy_published", "domain"] => &mut self.domain,
            ["record", "identifiers", "header_from"] => &mut self.header_from,
            ["record", "row", "source_ip"] => &mut self.row.source,
            ["record", "row", "count"] => &mut self.row.count,
            ["record", "row", "policy_evaluated", "disposition"] => &mut self.row.disposition,
            ["record", "row", "policy_evaluated", "spf"] => &mut self.row.spf,
            ["record", "row", "policy_evaluated", "dkim"] => &mut self.row.dkim,
            ["record", "row"] => return self.close_row(),
            // Unbalanced tags have moved a row or hidden its end, so messages would be left out.
            ["record"] if !self.row.source.is_empty() => return Err(unbalanced()),
            [.., "source_ip"] => return Err(unbalanced()),
            _ => return Ok(()),
        };
        text.clone_into(field);
        Ok(())
    }

    fn close_row(&mut self) -> Result<(), ReportError> {
        let row = take(&mut self.row);
        // A report about no mail has one empty row. A row with a source stands for some message.
        let count = parse_count("count", &row.count)?.unwrap_or(u64::from(!row.source.is_empty()));
        let source = row.source.parse::<IpAddr>().ok();
        let result = ReportedResult::Dmarc {
            source: source.map(|source| source.to_canonical()),
            spf: row.spf.eq_ignore_ascii_case("pass"),
            dkim: row.dkim.eq_ignore_ascii_case("pass"),
            disposition: match row.disposition.to_ascii_lowercase().as_str() {
                "quarantine" => ReportedDisposition::Quarantine,
                "reject" => ReportedDisposition::Reject,
                _ => ReportedDisposition::None,
            },
        };
        self.rows.add(result, count);
        Ok(())
    }

    /// Builds the report. `unclosed` are the elements that are still open.
    fn finish(self, unclosed: &[String]) -> Result<ReceivedReport, ReportError> {
        if !unclosed.is_empty() {
            return Err(unbalanced());
        }
        let either = |first: String, second: String| if first.is_empty() { second } else { first };
        let domain = either(self.domain, self.header_from);
        let domain = parse_domain("policy_published domain", &domain)?;
        let begin = parse_count("date_range", &either(self.begin, self.end))?;
        let begin = begin.ok_or(ReportError::Missing("date_range"))?;
        Ok(ReceivedReport {
            kind: ReportKind::Dmarc,
            domain,
            reporter: reporter_name(&self.organization, &self.email),
            id: bounded_line(&self.id, VALUE_BYTES_MAX),
            begin: Timestamp::from_secs(begin.cast_signed()),
            rows: self.rows,
        })
    }
}

fn unbalanced() -> ReportError {
    ReportError::Malformed("XML", "elements are misplaced or not closed".to_owned())
}
