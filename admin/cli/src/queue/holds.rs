//! Ongoing holds: `mailrook queue hold --ongoing`, `release --ongoing` and `holds`
//!
//! Each command changes the hold with one request, and the queued jobs page by page, as the queue
//! commands do. An interrupted command is safe to run again.

use std::collections::BTreeSet;

use mailrook_admin_api::{
    AdminCall, AdminRequest, DeliveryState, HoldInfo, QueueAction, QueueFilter, QueuedMessageName,
    SendingReply, SendingRequest,
};
use mailrook_types::Address;
use serde_json::json;

use super::{change::change_matching, other_holds::SparedHolds};
use crate::{
    CliError, Context,
    output::{counted, table},
    sending::warn_of_omitted,
};

/// Fields of [`SendingReply::Hold`].
struct HoldState {
    user: Address,
    hold: Option<HoldInfo>,
    changed: bool,
}

pub(super) fn hold(address: Address, reason: String, context: &Context) -> Result<(), CliError> {
    let state = ask_for_hold(context, SendingRequest::hold(address, reason))?;
    let user = &state.user;
    let jobs = change_matching(
        &[outbound_of(user)],
        SparedHolds::Nothing,
        QueueAction::Hold,
        true,
        context,
    )?;
    let value = json!({"user": user, "hold": state.hold, "changed": state.changed,
                       "held_jobs": jobs.changed_jobs, "sending_jobs": jobs.sending_jobs});
    context.output.print(&value, || {
        let mut text = match (state.changed, &state.hold) {
            (false, Some(hold)) => format!("{user} was already on hold: {}.", hold.reason),
            _ => format!("Outbound mail of {user} is on hold."),
        };
        text += &format!(" Held {}.", queued_jobs(jobs.changed_jobs));
        if jobs.sending_jobs > 0 {
            let sending = counted(jobs.sending_jobs, "was", "were");
            text += &format!(" {sending} being sent at the time, and may still be delivered.");
        }
        text
    });
    jobs.require_all_shards()
}

pub(super) fn release(
    address: Address,
    delete: bool,
    yes: bool,
    context: &Context,
) -> Result<(), CliError> {
    let before = ask_for_hold(context, SendingRequest::hold_show(address))?;
    let user = &before.user;
    let held = |redirected: bool| {
        let held = QueueFilter { state: Some(DeliveryState::Held), ..all_of(user) };
        // Under a hold, outbound jobs that are not marked yet count as held too.
        let unmarked = before.hold.as_ref().map(|_| outbound_of(user));
        let filters = [held].into_iter().chain(unmarked);
        let redirected = Some(redirected);
        Vec::from_iter(filters.map(|filter| QueueFilter { redirected, ..filter }))
    };
    let change = |filters: &[QueueFilter], action, sure| {
        change_matching(filters, SparedHolds::NotOngoing, action, sure, context)
    };
    let (mut deleted_jobs, mut kept_jobs) = (0, 0);
    if delete {
        let deleted = change(&held(false), QueueAction::Delete, yes)?;
        // The hold stays, or the mail in an unreachable shard would be sent.
        deleted.require_all_shards()?;
        // Forwarded mail may be the only copy of somebody else's message, and an intruder may have
        // set up the forwarding. So it is neither deleted nor sent.
        let kept = change(&held(true), QueueAction::Hold, true)?;
        kept.require_all_shards()?;
        (deleted_jobs, kept_jobs) = (deleted.changed_jobs, kept.chosen);
    }
    let address = user.clone();
    let ended = ask_for_hold(context, SendingRequest::release(address))?;
    // A job that a queue runner is holding right now is still listed as being sent.
    let rest = QueueFilter { redirected: (kept_jobs > 0).then_some(false), ..all_of(user) };
    let released = change(&[rest], QueueAction::Release, true)?;
    let released_jobs = released.changed_jobs;
    let value = json!({"user": user, "hold": ended.hold, "changed": ended.changed,
                       "deleted_jobs": deleted_jobs, "released_jobs": released_jobs,
                       "kept_jobs": kept_jobs, "denied_jobs": released.denied_jobs,
                       "other_holds": released.other_holds});
    context.output.print(&value, || {
        let mut text = match ended.changed {
            true => format!("Ended the hold on {user}."),
            false => format!("New mail from {user} is not being held."),
        };
        if delete {
            text += &format!(" Deleted {}.", queued_jobs(deleted_jobs));
        }
        if !delete || released_jobs > 0 {
            text += &format!(" Released {}.", queued_jobs(released_jobs));
        }
        text += &released.denied_text();
text += &released.other_holds.text();
        if kept_jobs > 0 {
            text += &format!(
                "\nKept {} on hold: mail that the account received and forwarded, perhaps without a \
                 copy. Review it with `mailrook queue list --account {user}`, then use `mailrook queue \
                 release` or `mailrook queue delete`.",
                queued_jobs(kept_jobs)
            );
        }
        text
    });
    released.require_all_shards()
}

pub(super) fn list(context: &Context) -> Result<(), CliError> {
    let (holds, omitted) = context.send(SendingRequest::hold_list())?;
    let row = |hold: &HoldInfo| {
        let HoldInfo { user, cause, reason, since, domain } = hold.clone();
        let owner = domain.map_or("site".to_owned(), |domain| domain.to_string());
        vec![user.to_string(), since, cause, owner, reason]
    };
    let rows: Vec<_> = holds.iter().map(row).collect();
    let heads = ["ACCOUNT", "SINCE", "CAUSE", "OWNER", "REASON"];
    let reply = SendingReply::HoldList { holds, omitted };
    (context.output).print(&reply, || table(&heads, &rows, "No account is on hold."));
    warn_of_omitted(omitted, context);
    Ok(())
}

/// Refuses `mailrook queue release` for a `user` on hold, whose mail would be held again at once.
pub(super) fn check_queue_release(
    user: Option<&Address>,
    context: &Context,
) -> Result<(), CliError> {
    match user {
        Some(user) if held_accounts(context).contains(&user.to_lowercase()) => {
            Err(CliError::Refused(format!(
                "{user} is on hold, so its mail would be held again: use `mailrook queue release --account {user} --ongoing`"
            )))
        }
        _ => Ok(()),
    }
}

/// Warns if an account on hold may have submitted any of the messages that are about to be released.
pub(super) fn warn_of_held_senders(messages: &BTreeSet<QueuedMessageName>, context: &Context) {
    /// Maximum number of messages whose accounts are looked up, with one request each.
    const LOOKUPS_MAX: usize = 50;
    let held = held_accounts(context);
    let is_held = |id: &QueuedMessageName| {
        let shown = context.send(AdminRequest::queue_show(*id)).ok();
        let user = shown.and_then(|message| Address::parse_lenient(message.user.as_deref()?).ok());
        user.is_some_and(|user| held.contains(&user.to_lowercase()))
    };
    if !held.is_empty() && (messages.len() > LOOKUPS_MAX || messages.iter().any(is_held)) {
        context.output.warn(
            "any outbound mail of the accounts in `mailrook queue holds` is held again: use \
             `mailrook queue release --account ADDRESS --ongoing` for it",
        );
    }
}

/// Returns the lowercase addresses of the accounts that are on hold.
fn held_accounts(context: &Context) -> Vec<Address> {
    // The queue can be managed without the directory, and on servers that have no holds.
    let Ok((holds, _)) = context.send(SendingRequest::hold_list()) else {
        return Vec::new();
    };
    holds.iter().map(|hold| hold.user.to_lowercase()).collect()
}

fn ask_for_hold(
    context: &Context,
    call: AdminCall<(Address, Option<HoldInfo>, bool)>,
) -> Result<HoldState, CliError> {
    let (user, hold, changed) = context.send(call)?;
    Ok(HoldState { user, hold, changed })
}

fn all_of(user: &Address) -> QueueFilter {
    QueueFilter { user: Some(user.clone()), ..QueueFilter::default() }
}

fn outbound_of(user: &Address) -> QueueFilter {
    QueueFilter { outbound: true, ..all_of(user) }
}

fn queued_jobs(count: u64) -> String {
    counted(count, "queued job", "queued jobs")
}
