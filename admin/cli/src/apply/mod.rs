//! `mailrook apply FILE`
//!
//! The server plans, and this command sends the steps. After a failed step it asks for a new plan,
//! which lacks whatever a concurrent run has done in the meantime.

mod file;
mod table;
#[cfg(test)]
mod tests;

use std::{
    collections::HashSet,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use clap::Args;
use mailrook_admin_api::{AdminReply, AdminRequest, ApplyPlan, ApplyStep, QuotaRequest, RuleReply};
use mailrook_config::TimeSpan;
use mailrook_sasl::password_weakness;
use serde::Serialize;
use serde_json::json;

pub use self::file::check_site_file;
use self::file::{Entry, SiteFile};
use crate::{CliError, Context, counted, point_in_time::parse_span, quota};

/// Pause between two attempts to reach the server.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Arguments of `mailrook apply`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// TOML file that declares the site; - for standard input
    file: PathBuf,
    /// Check the file and show the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// Keep trying for this long, such as 5m, while the server is starting or unreachable
    #[arg(long, value_name = "TIME", value_parser = parse_span)]
    wait: Option<TimeSpan>,
}

/// Change that was made, or that a dry run would make.
#[derive(Serialize)]
struct Change {
    line: usize,
    description: String,
}

/// Progress of the command.
struct Run<'a> {
    context: &'a Context,
    file: &'a SiteFile,
    dry_run: bool,
    changes: Vec<Change>,
}

/// Runs the command.
pub fn run(arguments: &Arguments, context: &Context) -> Result<(), CliError> {
    let file = SiteFile::read(&arguments.file)?;
    for warning in file.warnings() {
        context.output.warn(&warning);
    }
    let mut run = Run { context, file: &file, dry_run: arguments.dry_run, changes: Vec::new() };
    let wait = arguments.wait.map_or(Duration::ZERO, |TimeSpan(time)| time);
    let (start, mut last_reason) = (Instant::now(), String::new());
    let outcome = loop {
        match run.converge() {
            Err(CliError::Unreachable(reason)) if start.elapsed() < wait => {
                if reason != last_reason {
                    context.output.warn(&format!("waiting: {reason}"));
                }
                last_reason = reason;
                thread::sleep(RETRY_INTERVAL);
            }
            outcome => break outcome,
        }
    };
    if outcome.is_ok() || !run.changes.is_empty() {
        run.report();
    }
    outcome
}

impl Run<'_> {
    /// Carries out plans until one succeeds, or fails without being shorter than the one before.
    fn converge(&mut self) -> Result<(), CliError> {
        let mut previous_len = usize::MAX;
        loop {
            let plan = self.plan()?;
            self.mark_domains(&plan, true)?;
            match self.take_steps(&plan.steps) {
                Ok(()) => return self.mark_domains(&plan, false),
                Err(_) if plan.steps.len() < previous_len => previous_len = plan.steps.len(),
                Err(error) => return Err(error),
            }
        }
    }

    /// Starts or ends the deferral of unknown recipients in the plan's new domains.
    fn mark_domains(&self, plan: &ApplyPlan, unfinished: bool) -> Result<(), CliError> {
        if self.dry_run || plan.unfinished_domains.is_empty() {
            return Ok(());
        }
        let call = AdminRequest::apply_mark(plan.unfinished_domains.clone(), unfinished);
        self.context.send(call)
    }

    fn plan(&self) -> Result<ApplyPlan, CliError> {
        let declarations = self.file.entries.iter().map(|of| of.declaration.clone());
        let plan = self.context.send(AdminRequest::apply_plan(declarations.collect()))?;
        let mut problems = Vec::new();
        for problem in &plan.problems {
            let entry = self.file.entry(problem.declaration)?;
            let line = entry.line_of(problem.key.as_deref());
            problems.push((line, problem.message.clone()));
        }
        self.file.refuse(problems).map(|()| plan)
    }

    /// Takes all steps but those that follow a refused one of the same declaration.
    fn take_steps(&mut self, steps: &[ApplyStep]) -> Result<(), CliError> {
        let (mut refused, mut problems) = (HashSet::new(), Vec::new());
        for step in steps {
            if refused.contains(&step.declaration) {
                continue;
            }
            let entry = self.file.entry(step.declaration)?;
            let (line, description) = (entry.line_of(None), step.description.clone());
            match self.take_step(step, entry) {
                Ok(()) => self.changes.push(Change { line, description }),
                Err(CliError::Refused(why)) => {
                    refused.insert(step.declaration);
                    problems.push((line, format!("cannot {description}: {why}")));
                }
                Err(error) => return Err(error),
            }
        }
        self.file.refuse(problems)
    }

    fn take_step(&self, step: &ApplyStep, entry: &Entry) -> Result<(), CliError> {
        let request = AdminRequest::from_command(step.request.as_bytes());
        let mut request = request.map_err(|error| CliError::Refused(error.to_string()))?;
        self.insert_password(&mut request, entry);
        if self.dry_run {
            return Ok(());
        }
        match (self.context.ask(&request)?, request) {
            // The DKIM keys are missing, unless a concurrent run has created them.
            (AdminReply::Noted { note, .. }, AdminRequest::DomainAdd { .. }) => {
                return Err(CliError::Refused(note));
            }
            (AdminReply::Rule { rule_reply }, _) => {
                if let RuleReply::Added { warning: Some(warning), .. } = *rule_reply {
                    let line = entry.line_of(None);
                    self.context.output.warn(&format!("line {line}: {warning}"));
                }
            }
            (_, AdminRequest::Quota(QuotaRequest::DefaultSet { domain, .. })) => {
                // After an error, the server applies the default in the background.
                let _ =
                    quota::for_each_account(self.context, QuotaRequest::apply(domain, None), drop);
            }
            _ => {}
        }
        Ok(())
    }

    fn insert_password(&self, request: &mut AdminRequest, entry: &Entry) {
        let Some(secret) = &entry.password else {
            return;
        };
        let address = match request {
            AdminRequest::AccountAdd { address, password, .. } => {
                *password = Some(secret.clone());
                address
            }
            AdminRequest::PasswordAdd { address, password, .. } => {
                password.clone_from(secret);
                address
            }
            _ => return,
        };
        if let Some(weakness) = password_weakness(secret.reveal(), address) {
            let text = format!("weak password for {address}: {weakness}");
            self.context.output.warn(&text);
        }
    }

    fn report(&self) {
        let changed = !self.changes.is_empty();
        let result = json!({"changed": changed, "dry_run": self.dry_run, "changes": self.changes});
        self.context.output.print(&result, || {
            let count = counted(self.changes.len() as u64, "change", "changes");
            let summary = match (changed, self.dry_run) {
                (false, _) if self.file.entries.is_empty() => "Nothing changed.".to_owned(),
                (false, _) => "Nothing changed: the site matches the file.".to_owned(),
                (true, true) => format!("Dry run: would make {count}."),
                (true, false) => format!("Made {count}."),
            };
            let line = |change: &Change| format!("line {}: {}", change.line, change.description);
            Vec::from_iter(self.changes.iter().map(line).chain([summary])).join("\n")
        });
    }
}
