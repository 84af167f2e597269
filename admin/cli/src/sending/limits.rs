//! `mailrook sending limits`

use clap::Args;
use mailrook_admin_api::{
    LimitChange, LimitInfo, OwnerLimits, PerLimit, SendingReply, SendingRequest,
};

use super::warn_of_omitted;
use crate::{CliError, Context, output::table, scope::Scope};

/// Arguments of `mailrook sending limits`.
#[derive(Debug, Args)]
pub struct LimitsArguments {
    #[command(flatten)]
    scope: Scope,
    /// Messages per hour, above which submission is deferred
    #[arg(long, value_name = "N", requires = "scope")]
    messages: Option<LimitChange>,
    /// Recipients per hour, above which submission is deferred
    #[arg(long, value_name = "N", requires = "scope")]
    recipients: Option<LimitChange>,
    /// Remote recipients per hour, above which outbound mail is held
    #[arg(long, value_name = "N", requires = "scope")]
    hold_recipients: Option<LimitChange>,
    /// Bounces per hour, above which outbound mail is held
    #[arg(long, value_name = "N", requires = "scope")]
    hold_bounces: Option<LimitChange>,
}

pub(super) fn run(arguments: LimitsArguments, context: &Context) -> Result<(), CliError> {
    let changes = PerLimit {
        messages: arguments.messages,
        recipients: arguments.recipients,
        hold_recipients: arguments.hold_recipients,
        hold_bounces: arguments.hold_bounces,
    };
    let Some(owner) = arguments.scope.selected() else {
        return list(context);
    };
    let call = SendingRequest::limits(owner, changes);
    let is_change = call.request.is_audited();
    let (owner, limits, hold, changed) = context.send(call)?;
    let heading = match (is_change, changed) {
        (true, true) => format!("Changed the limits of {owner}.\n\n"),
        (true, false) => "Nothing changed.\n\n".to_owned(),
        (false, _) => String::new(),
    };
    let footer = (hold.as_ref())
        .map(|hold| format!("\nOutbound mail is on hold: {}.", hold.reason))
        .unwrap_or_default();
    let text = format!("{heading}{}{footer}", limits_table(&limits));
    let reply = SendingReply::Limits { owner, limits, hold, changed };
    context.output.print(&reply, || text);
    Ok(())
}

fn list(context: &Context) -> Result<(), CliError> {
    let (owners, omitted) = context.send(SendingRequest::limit_list())?;
    warn_of_omitted(omitted, context);
    let text = owners_table(&owners);
    (context.output).print(&SendingReply::LimitList { owners, omitted }, || text);
    Ok(())
}

fn limits_table(limits: &PerLimit<LimitInfo>) -> String {
    let row = |(name, limit): (&str, &LimitInfo)| {
        vec![
            name.to_owned(),
            LimitChange::PerHour(limit.per_hour.unwrap_or(0)).to_string(),
            limit.set_by.clone(),
            (limit.count).map_or("-".to_owned(), |count| count.to_string()),
        ]
    };
    let heads = ["LIMIT", "PER HOUR", "SET BY", "THIS HOUR"];
    table(&heads, &limits.named().map(row), "")
}

fn owners_table(owners: &[OwnerLimits]) -> String {
    let row = |of: &OwnerLimits| {
        let cells = of.limits.named().map(|(_, limit)| match limit {
            Some(limit) => LimitChange::PerHour(*limit).to_string(),
            None => "-".to_owned(),
        });
        [of.owner.to_string()].into_iter().chain(cells).collect()
    };
    let rows: Vec<Vec<String>> = owners.iter().map(row).collect();
    let heads = ["OWNER", "MESSAGES", "RECIPIENTS", "HOLD RECIPIENTS", "HOLD BOUNCES"];
    let empty = "No limits are set; `mailrook sending limits --site` shows the defaults.";
    table(&heads, &rows, empty)
}
