//! `mailrook account offboard` and `mailrook account rename`

use clap::Args;
use mailrook_admin_api::{
    LifecycleRequest, Offboarding, OffboardingRequest, OffboardingStep, StepOutcome,
};
use mailrook_types::Address;
use serde_json::json;

use super::{
    CliError, Context, confirm, delegation,
    dependents::{Dependents, Postmasters, address_settings, catch_all_note},
    output::{counted, table},
    session::undone,
};

/// Arguments of `mailrook account offboard`.
#[derive(Debug, Args)]
pub struct OffboardArguments {
    /// Address of the account
    #[arg(value_parser = Address::parse)]
    address: Address,
    /// Forward new mail to this address; may be repeated
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', value_parser = Address::parse_lenient)]
    forward_to: Vec<Address>,
    /// Text of an automatic reply to new mail
    #[arg(long, value_name = "TEXT")]
    auto_reply: Option<String>,
    /// Give this account full access to all of the offboarded user's mailboxes
    #[arg(long, value_name = "ACCOUNT", value_parser = Address::parse)]
    hand_over_to: Option<Address>,
    /// Show the steps without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// Runs `mailrook account offboard`.
pub fn run(arguments: OffboardArguments, context: &Context) -> Result<(), CliError> {
    let dry_run = arguments.dry_run;
    let dependents = Dependents::fetch(&arguments.address, context)?;
    let forwards = !arguments.forward_to.is_empty();
    if !dry_run && !arguments.yes {
        confirm::confirm(&format!(
            "Disable {}, remove its passwords, and replace its forwarding, Sieve script and vacation reply?",
            arguments.address
        ))?;
    }
    let request = LifecycleRequest::account_offboard(OffboardingRequest {
        address: arguments.address,
        forward_to: arguments.forward_to,
        auto_reply: arguments.auto_reply,
        hand_over_to: arguments.hand_over_to,
        dry_run,
    });
    let done = context.send(request)?;
    let result = json!({"user": done.user, "dry_run": dry_run, "steps": done.steps,
        "sessions": done.sessions, "references": done.references, "dependents": dependents});
    context.output.print(&result, || report(&done, &dependents, dry_run, forwards));
    let failed = (done.steps.iter()).filter(|step| step.outcome == StepOutcome::Failed);
    let mut failures = Vec::from_iter(failed.map(|step| {
        let (name, cause) = (&step.step, &step.detail);
        format!("the step {name} failed; repeat the command: {cause}")
    }));
    failures.extend(undone(&done.sessions));
    match failures.is_empty() {
        true => Ok(()),
        false => Err(CliError::Unreachable(failures.join("\n"))),
    }
}

fn report(done: &Offboarding, dependents: &Dependents, dry_run: bool, forwards: bool) -> String {
    let row = |step: &OffboardingStep| {
        let outcome = match step.outcome {
            StepOutcome::Changed => "changed",
            StepOutcome::Unchanged => "unchanged",
            StepOutcome::Planned => "would change",
            StepOutcome::Failed => "FAILED",
        };
        vec![step.step.clone(), outcome.to_owned(), step.detail.clone()]
    };
    let rows = Vec::from_iter(done.steps.iter().map(row));
    let steps = table(&["STEP", "RESULT", "STATE"], &rows, "");
    let mut lines = vec![steps.trim_end().to_owned()];
    lines.push(match dry_run {
        true => "Nothing was changed.".to_owned(),
        false => format!(
            "Ended {}. Mail for {} is still accepted.",
            counted(done.sessions.ended, "session", "sessions"),
            done.user
        ),
    });
    let mut references = dependents.references();
    references.extend(done.references.iter().cloned());
    if !references.is_empty() {
        lines.push(format!("These still refer to {}:", done.user));
        lines.extend(references.iter().map(|text| format!("  {text}")));
    }
    if forwards && !dependents.aliases.is_empty() {
        lines.push(format!(
            "Mail for these aliases is forwarded too. To stop that: mailrook alias remove ALIAS {}",
            done.user
        ));
    }
    lines.join("\n")
}

/// Runs `mailrook account rename`.
pub fn rename(
    from: &Address,
    to: Address,
    keep_old_address: bool,
    context: &Context,
) -> Result<(), CliError> {
    let mut settings = address_settings(vec![from.clone()], !keep_old_address, context)?;
    let following = &settings.following;
    settings.mentions.retain(|line| !following.contains(line));
    let delegates = delegation::senders_as(from, context)?;
    let postmasters = Postmasters::fetch(context);
    let request = LifecycleRequest::account_rename(from.clone(), to, keep_old_address);
    let account = context.send(request)?;
    let is_other_address = from.to_lowercase() != account.user.to_lowercase();
    let kept = is_other_address && keep_old_address;
    let result =
        json!({"account": &account, "old_address_kept": kept, "mentions": settings.mentions});
    context.output.print(&result, || {
        let old = match (is_other_address, kept) {
            (false, _) => String::new(),
            (true, true) => {
                " The old address stays as an alias; logins need the new one.".to_owned()
            }
            (true, false) => {
                " The old address no longer exists.".to_owned()
                    + &catch_all_note(from, std::slice::from_ref(&account.user), &[], context)
            }
        };
        format!("Renamed {from} to {}.{old}", account.user)
    });
    if is_other_address && !settings.mentions.is_empty() {
        context.output.warn(&format!(
            "these settings still refer to {from}; only rules on it as a recipient and relay hosts \
             follow the account within its domain, and the rights of logins stay with it:\n  {}",
            settings.mentions.join("\n  ")
        ));
    }
    if let Some(mut postmasters) = postmasters {
        postmasters.rename(from, &account.user);
        postmasters.warn_of_changes(context);
    }
    for delegate in delegates.iter().filter(|_| kept) {
        context.output.warn(&format!(
            "{delegate} may now send as {}; for the old address too, run `mailrook account send-as \
             add {delegate} {from}`",
            account.user
        ));
    }
    Ok(())
}
