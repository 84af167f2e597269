//! Collects the findings of the `doctor` checks.

use std::fmt;

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_dns::resolve::LookupError;

/// Findings of one check about one subject.
pub(super) struct FindingsBuilder {
    check: &'static str,
    about: String,
    findings: Vec<Finding>,
}

impl FindingsBuilder {
    pub(super) fn new(check: &'static str, about: &dyn fmt::Display) -> FindingsBuilder {
        FindingsBuilder { check, about: about.to_string(), findings: Vec::new() }
    }

    pub(super) fn add(
        &mut self,
        severity: Severity,
        found: impl Into<String>,
        advice: impl Into<String>,
    ) {
        let finding = Finding::new(severity, self.check, &self.about, found);
        self.findings.push(finding.with_advice(advice));
    }

    /// Runs a check, and assigns its findings to a subsystem.
    pub(super) fn subsystem(&mut self, subsystem: Subsystem, check: impl FnOnce(&mut Self)) {
        let before = self.findings.len();
        check(self);
        for finding in &mut self.findings[before..] {
            finding.subsystem.get_or_insert(subsystem);
        }
    }

    pub(super) fn good(&mut self, found: impl Into<String>) {
        self.findings.push(Finding::new(Severity::Good, self.check, &self.about, found));
    }

    /// Adds a finding for a lookup that failed.
    pub(super) fn unknown(&mut self, name: &dyn fmt::Display, error: &LookupError) {
        let advice = match error {
            LookupError::Bogus => {
                "DNSSEC validation failed, so validating resolvers cannot resolve the name. Check \
                 the zone's signatures at the DNS provider, and the DS record in the parent \
                 zone."
            }
            _ => "Try again; if the error persists, check this machine's DNS resolvers.",
        };
        // Bogus DNSSEC signatures are the domain's fault, and as bad as a missing record.
        let severity = match error {
            LookupError::Bogus => Severity::Broken,
            _ => Severity::Unknown,
        };
        self.add(severity, format!("{name} could not be looked up: {error}."), advice);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.findings.is_empty()
    }

    pub(super) fn into_findings(self) -> Vec<Finding> {
        self.findings
    }
}
