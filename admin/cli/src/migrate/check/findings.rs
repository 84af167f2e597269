//! The report of `mailrook migrate check`. A finding appears once, with everything that it applies to.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
};

use serde::Serialize;
use serde_json::{Value, json};

use crate::CliError;

/// Maximum number of names in one line of text. JSON has all subjects.
const NAMES_MAX: usize = 8;

/// Section of the report, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Topic {
    Bounces,
    Errors,
    Mailboxes,
    Recipients,
    Senders,
    Folders,
    Groups,
    Settings,
    NotChecked,
}

impl Topic {
    fn heading(self) -> &'static str {
        match self {
            Topic::Bounces => "Mail would bounce",
            Topic::Errors => "Accounts that could not be checked",
            Topic::Mailboxes => "Mail would stay on the old server",
            Topic::Recipients => "Aliases and forwarding",
            Topic::Senders => "Send-as rights",
            Topic::Folders => "Folders and scripts",
            Topic::Groups => "Accounts to cut over together",
            Topic::Settings => "Settings",
            Topic::NotChecked => "Not checked",
        }
    }
}

/// Subjects by topic and text.
#[derive(Debug, Default)]
pub(super) struct Findings(BTreeMap<(Topic, String), BTreeSet<String>>);

impl Findings {
    pub(super) fn add(&mut self, topic: Topic, subject: impl Display, text: impl Into<String>) {
        let subjects = self.0.entry((topic, text.into())).or_default();
        subjects.insert(subject.to_string());
    }

    pub(super) fn to_json(&self) -> Value {
        let mut findings = Vec::new();
        for ((topic, text), subjects) in &self.0 {
            findings.push(json!({"topic": topic, "subjects": subjects, "text": text}));
        }
        json!({"findings": findings})
    }

    pub(super) fn to_text(&self) -> String {
        let (mut lines, mut current) = (Vec::new(), None);
        for ((topic, text), subjects) in &self.0 {
            if current.replace(*topic) != Some(*topic) {
                lines.push(format!("{}:", topic.heading()));
            }
            lines.push(format!("  {}: {text}", abridged(subjects)));
        }
        match lines.is_empty() {
            true => "No differences found.".to_owned(),
            false => lines.join("\n"),
        }
    }

    /// Like [`Findings::to_text`], with the verdict if the check passes despite findings.
    pub(super) fn to_report(&self) -> String {
        let mut text = self.to_text();
        if !self.0.is_empty() && self.result().is_ok() {
            text += "\nThe check passed. Review these findings before the cutover.";
        }
        text
    }

    pub(super) fn has_bounces(&self) -> bool {
        self.0.keys().any(|(topic, _)| *topic == Topic::Bounces)
    }

    /// Fails while mail would bounce, or if an account could not be checked.
    pub(super) fn result(&self) -> Result<(), CliError> {
        let why = match self.0.keys().next() {
            Some((Topic::Bounces, _)) => "mail would bounce; do not change the MX records yet",
            Some((Topic::Errors, _)) => "some accounts could not be checked",
            _ => return Ok(()),
        };
        Err(CliError::Refused(why.to_owned()))
    }
}

/// Lists the first names, and counts the rest.
pub(super) fn abridged(names: &BTreeSet<impl Display>) -> String {
    let first = Vec::from_iter(names.iter().take(NAMES_MAX).map(ToString::to_string));
    match names.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
