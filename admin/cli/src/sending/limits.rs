//! `mailrook sending limits`

use clap::Args;
use mailrook_admin_api::{
    LimitChange, LimitInfo, OwnerLimits, PerLimit, ScriptOwner, SendingReply, SendingRequest,
};

use super::{ask, parse_owner, unexpected, warn_of_omitted};
use crate::{CliError, Context, output::table};

/// Arguments of `mailrook sending limits`.
#[derive(Debug, Args)]
pub struct LimitsArguments {
    /// Account, domain or `site`; if omitted, list all limits that are set
    #[arg(value_parser = parse_owner)]
    owner: Option<ScriptOwner>,
    /// Messages per hour, above which submission is deferred
    #[arg(long, value_name = "N", requires = "owner")]
    messages: Option<LimitChange>,
    /// Recipients per hour, above which submission is deferred
    #[arg(long, value_name = "N", requires = "owner")]
    recipients: Option<LimitChange>,
    /// Remote recipients per hour, above which outbound mail is held
    #[arg(long, value_name = "N", requires = "owner")]
    hold_recipients: Option<LimitChange>,
    /// Bounces per hour, above which outbound mail is held
    #[arg(long, value_name = "N", requires = "owner")]
    hold_bounces: Option<LimitChange>,
}

pub(super) fn run(arguments: LimitsArguments, context: &Context) -> Result<(), CliError> {
    let changes = PerLimit {
        messages: arguments.messages,
        recipients: arguments.recipients,
        hold_recipients: arguments.hold_recipients,
        hold_bounces: arguments.hold_bounces,
    };
    let request = match arguments.owner {
        Some(owner) => SendingRequest::Limits { owner, changes },
        None => SendingRequest::LimitList,
    };
    let is_change = request.is_audited();
    let reply = ask(context, request)?;
    let text = match &reply {
        SendingReply::Limits {
            owner,
            limits,
            hold,
            changed,
        } => {
            let heading = match (is_change, changed) {
                (true, true) => format!("Changed the limits of {owner}.\n\n"),
                (true, false) => "Nothing changed.\n\n".to_owned(),
                (false, _) => String::new(),
            };
            let hold = (hold.as_ref())
                .map(|hold| format!("\nOutbound mail is on hold: {}.", hold.reason))
                .unwrap_or_default();
            format!("{heading}{}{hold}", limits_table(limits))
        }
        SendingReply::LimitList { owners, omitted } => {
            warn_of_omitted(*omitted, context);
            owners_table(owners)
        }
        _ => return Err(unexpected(reply)),
    };
    context.output.print(&reply, || text);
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
    let heads = [
        "OWNER",
        "MESSAGES",
        "RECIPIENTS",
        "HOLD RECIPIENTS",
        "HOLD BOUNCES",
    ];
    let empty = "No limits are set; `mailrook sending limits site` shows the defaults.";
    table(&heads, &rows, empty)
}
