//! Result of a dry run, as JSON and as text.

use std::{fmt, path::Path};

use mailrook_sieve::{Diagnostic, RuntimeError, TraceEntry};
use serde::Serialize;

use crate::output::escaped;

/// Everything that `mailrook sieve test` prints.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    #[serde(skip_serializing_if = "Option::is_none")]
    phase: Option<Phase>,
    /// All entries of `errors`, formatted as one string.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    errors: Vec<Problem>,
    pub warnings: Vec<Problem>,
    pub actions: Vec<Effect>,
    pub trace: Vec<TraceEntry>,
}

/// Phase in which a dry run failed.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Phase {
    Compile,
    Run,
}

/// Error or warning.
#[derive(Debug, Serialize)]
pub(super) struct Problem {
    file: String,
    line: Option<u32>,
    column: Option<u32>,
    message: String,
}

/// A Sieve action, as a real delivery would perform it.
#[derive(Debug, Default, Serialize)]
pub(super) struct Effect {
    /// Name of the Sieve command.
    pub action: &'static str,
    /// Script line of the action; `None` for the implicit keep.
    pub line: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mailbox: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flags: Option<Vec<String>>,
    /// True if the mailbox would be created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub create: Option<bool>,
    /// Recipients of the message that would be sent.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub to: Vec<String>,
    /// Text of a `reject`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub period_seconds: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sent: Option<bool>,
    /// Reason code, set if the action's outgoing message would be suppressed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub suppressed: Option<&'static str>,
    /// Human-readable explanations.
    pub notes: Vec<String>,
    /// Path of the file in the `--out` directory to which the message was written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// Message that would be stored or sent.
    #[serde(skip)]
    pub content: Option<Vec<u8>>,
}

impl Report {
    pub(super) fn fail(&mut self, phase: Phase, errors: Vec<Problem>) {
        let lines: Vec<String> = errors.iter().map(Problem::to_string).collect();
        self.phase = Some(phase);
        self.error = Some(lines.join("\n"));
        self.errors = errors;
    }

    /// Text for standard output. The errors go to standard error.
    pub(super) fn text(&self) -> String {
        let warnings = self.warnings.iter();
        let mut lines = Vec::from_iter(warnings.map(|warning| format!("warning: {warning}")));
        if let Some(first) = self.trace.first() {
            lines.push("Trace:".to_owned());
            let has_includes = self.trace.iter().any(|step| step.script != first.script);
            lines.extend(self.trace.iter().map(|step| step_text(step, has_includes)));
            lines.push(String::new());
        }
        if !self.actions.is_empty() {
            lines.push("Actions:".to_owned());
            lines.extend(self.actions.iter().flat_map(Effect::lines));
        }
        // Text from the message must not start a line of its own.
        Vec::from_iter(lines.iter().map(|line| escaped(line))).join("\n")
    }
}

impl Effect {
    fn lines(&self) -> Vec<String> {
        let mut words = vec![self.action.to_owned()];
        words.extend(self.mailbox.iter().map(|name| format!("\"{name}\"")));
        if let Some(flags) = self.flags.as_ref().filter(|flags| !flags.is_empty()) {
            words.push(format!("with flags {}", flags.join(" ")));
        }
        if !self.to.is_empty() {
            words.push(format!("to {}", self.to.join(", ")));
        }
        words.push(self.line.map_or("(implicit)".to_owned(), |line| format!("(line {line})")));
        let reason = self.reason.iter().flat_map(|reason| reason.lines());
        let details = (reason.map(|line| format!("> {line}")))
            .chain(self.notes.iter().cloned())
            .chain(self.file.iter().map(|file| format!("written to {file}")));
        let mut lines = vec![format!("  {}", words.join(" "))];
        lines.extend(details.map(|detail| format!("      {detail}")));
        lines
    }
}

fn step_text(step: &TraceEntry, with_script: bool) -> String {
    let result = match step.matched {
        Some(true) => "true",
        Some(false) => "false",
        None => "",
    };
    let script = if with_script { &step.script } else { "" };
    let place = format!("{script} line {:<3}", step.line);
    format!("  {}  {result:<5}  {}", place.trim_start(), step.text)
}

impl Problem {
    pub(super) fn in_file(path: &Path, cause: &dyn fmt::Display) -> Problem {
        Problem {
            file: path.display().to_string(),
            line: None,
            column: None,
            message: cause.to_string(),
        }
    }

    pub(super) fn at_lines(file: &str, diagnostics: &[Diagnostic]) -> Vec<Problem> {
        let problem = |diagnostic: &Diagnostic| Problem {
            file: file.to_owned(),
            line: Some(diagnostic.line),
            column: Some(diagnostic.column),
            message: diagnostic.message.clone(),
        };
        diagnostics.iter().map(problem).collect()
    }
}

impl From<RuntimeError> for Problem {
    fn from(error: RuntimeError) -> Problem {
        Problem { file: error.script, line: Some(error.line), column: None, message: error.message }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.file)?;
        if let Some(line) = self.line {
            write!(f, ", line {line}")?;
        }
        if let Some(column) = self.column {
            write!(f, ", column {column}")?;
        }
        write!(f, ": {}", self.message)
    }
}
