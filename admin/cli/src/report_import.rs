//! `mailrook domain report import`

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use flate2::{Compression, write::GzEncoder};
use mailrook_admin_api::{ImportedReport, REPORT_FILE_BYTES_MAX, ReportDescription, ReportRequest};
use mailrook_migrate_formats::mbox::AmbiguousFrom;
use serde::Serialize;

use super::{
    CliError, Context,
    message_files::{MessageFiles, check_boundaries, messages},
    output::{counted, escaped, human_bytes},
};

/// Maximum size of a file, which is read into memory. Only an mbox can usefully be this large.
const FILE_BYTES_MAX: u64 = 1_000_000_000;

/// Result of importing one report, with the file that it was read from.
#[derive(Serialize)]
struct Outcome {
    file: String,
    #[serde(flatten)]
    report: ImportedReport,
}

/// Imports the reports in files and directories. A rejected report does not stop the others.
pub(super) fn run(
    paths: &[PathBuf],
    meaning: Option<AmbiguousFrom>,
    context: &Context,
) -> Result<(), CliError> {
    let mut outcomes = Vec::new();
    let sent =
        (paths.iter()).try_for_each(|path| import_path(path, meaning, context, &mut outcomes));
    context.output.print(&outcomes, || outcomes.iter().map(line).collect());
    sent?;
    let is_rejected =
        |outcome: &&Outcome| matches!(outcome.report, ImportedReport::Rejected { .. });
    match outcomes.iter().filter(is_rejected).count() as u64 {
        0 => Ok(()),
        rejected => Err(CliError::Refused(counted(
            rejected,
            "report was rejected",
            "reports were rejected",
        ))),
    }
}

fn import_path(
    path: &Path,
    meaning: Option<AmbiguousFrom>,
    context: &Context,
    outcomes: &mut Vec<Outcome>,
) -> Result<(), CliError> {
    let found = match MessageFiles::find(path) {
        Ok(found) => found,
        Err(error) => {
            outcomes.push(rejected(path.display().to_string(), error.to_string()));
            return Ok(());
        }
    };
    for (skipped, why) in &found.skipped {
        context.output.warn(&format!("skipped {}: {why}", skipped.display()));
    }
    if found.files.is_empty() {
        let cause = "the directory has no files".to_owned();
        outcomes.push(rejected(path.display().to_string(), cause));
    }
    for file in found.files {
        let name = file.display().to_string();
        let checked =
            read(&file).and_then(|content| check_boundaries(&content, meaning).map(|()| content));
        let content = match checked {
            Ok(content) => content,
            Err(cause) => {
                outcomes.push(rejected(name, cause));
                continue;
            }
        };
        // The server recognises everything but an mbox.
        let mail = messages(&content, meaning).ok().filter(|mail| !mail.is_empty());
        let inputs = mail.unwrap_or_else(|| vec![&content[..]]);
        for (number, input) in (1..).zip(&inputs) {
            let name = match inputs.len() {
                1 => name.clone(),
                _ => format!("{name}, message {number}"),
            };
            outcomes.extend(import(name, input, context)?);
        }
    }
    Ok(())
}

fn read(file: &Path) -> Result<Vec<u8>, String> {
    if fs::metadata(file).is_ok_and(|metadata| metadata.len() > FILE_BYTES_MAX) {
        return Err(format!("too large: more than {}", human_bytes(FILE_BYTES_MAX)));
    }
    fs::read(file).map_err(|error| error.to_string())
}

fn import(name: String, input: &[u8], context: &Context) -> Result<Vec<Outcome>, CliError> {
    let Some(content) = encode(input) else {
        let limit = human_bytes(REPORT_FILE_BYTES_MAX as u64);
        let cause = format!("too large: more than {limit} when compressed");
        return Ok(vec![rejected(name, cause)]);
    };
    let request = ReportRequest::import(name.clone(), content);
    let outcome = |report| Outcome { file: name.clone(), report };
    Ok(context.send(request)?.into_iter().map(outcome).collect())
}

/// Encodes a file for a request, compressed if necessary; `None` if it does not fit.
fn encode(input: &[u8]) -> Option<String> {
    if input.len() <= REPORT_FILE_BYTES_MAX {
        return Some(STANDARD.encode(input));
    }
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(input).ok()?;
    let compressed = encoder.finish().ok()?;
    (compressed.len() <= REPORT_FILE_BYTES_MAX).then(|| STANDARD.encode(compressed))
}

fn rejected(file: String, cause: String) -> Outcome {
    Outcome { file, report: ImportedReport::Rejected { cause } }
}

fn line(outcome: &Outcome) -> String {
    let text = match &outcome.report {
        ImportedReport::Added(report) => format!("added {}", describe(report)),
        ImportedReport::Duplicate(report) => format!("already counted {}", describe(report)),
        ImportedReport::Rejected { cause } => format!("rejected: {cause}"),
    };
    escaped(&format!("{}: {text}", outcome.file)) + "\n"
}

fn describe(report: &ReportDescription) -> String {
    let ReportDescription { kind, domain, reporter, begin, total, failed } = report;
    let total = match kind.as_str() {
        "TLS" => counted(*total, "session", "sessions"),
        _ => counted(*total, "message", "messages"),
    };
    let (day, failed) = (begin.get(..10).unwrap_or_default(), counted(*failed, "failed", "failed"));
    format!("the {kind} report of {reporter} for {domain} on {day}: {total}, {failed}")
}
