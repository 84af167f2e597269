//! Administrative commands whose effects the checker follows.

use std::io;

use mailrook_simulated_os::now;
use serde_json::json;

use super::{Action, Actor, PASSWORD, Turn, action, chores, not_applicable};
use crate::{
    checker::{Circumstance, Place, Rule},
    mail::SUBJECT,
    world::program::call,
};

/// Maximum number of accounts. Each costs a password hash per node.
const ACCOUNTS_MAX: usize = 6;

/// Operations of administrators.
pub static ADMIN_ACTIONS: &[Action] = &[
    action("message search", 2, Actor::User, search).on_kept_mail(),
    action("account add", 3, Actor::User, add_account),
    action("account disable or enable", 1, Actor::User, disable_or_enable),
    action("cluster move", 4, Actor::User, move_account),
    action("legal-hold set", 2, Actor::User, set_legal_hold),
    action("restore deleted", 4, Actor::User, undelete).on_kept_mail(),
    action("message remove", 1, Actor::User, remove_message).on_stored_mail(),
    action("backup create", 1, Actor::User, back_up),
    action("chore", 5, Actor::User, chores::run),
];

/// Adds an account.
pub fn add_account(turn: &mut Turn) -> io::Result<String> {
    let mut ledger = turn.world.ledger();
    if ledger.accounts.len() == ACCOUNTS_MAX {
        return Err(not_applicable());
    }
    if !ledger.messages.is_empty() {
        ledger.circumstances.insert(Circumstance::NewAccount);
    }
    let account = ledger.new_account();
    let address = ledger.accounts[account].address.clone();
    drop(ledger);
    let add = || {
        call(&turn.node, "account-add", &json!({"address": address, "password": PASSWORD}))
            .checked()
    };
    turn.change(|ledger| &mut ledger.accounts[account].exists, true, add)?;
    Ok(address)
}

fn disable_or_enable(turn: &mut Turn) -> io::Result<String> {
    let (account, mut ledger) = (turn.account, turn.world.ledger());
    let was_disabled = ledger.accounts[account].is_disabled.certain(&ledger.history);
    let verb = match was_disabled.ok_or_else(not_applicable)? {
        true => "enable",
        // A disabled user does little.
        false if turn.chance.percent(50) => return Err(not_applicable()),
        false => "disable",
    };
    // Until the reply, no login is judged.
    ledger.accounts[account].disabled_at = std::time::Duration::MAX / 2;
    drop(ledger);
    let command = format!("account {verb} {}", turn.address());
    let disables = verb == "disable";
    turn.change(
        |ledger| &mut ledger.accounts[account].is_disabled,
        disables,
        || turn.command(&command),
    )?;
    turn.world.ledger().accounts[account].disabled_at = now();
    Ok(verb.to_owned())
}

fn move_account(turn: &mut Turn) -> io::Result<String> {
    let plan = &turn.world.plan;
    if plan.nodes == 1 || plan.shards == 1 {
        return Err(not_applicable());
    }
    let shard = turn.chance.range(1, plan.shards + 1);
    turn.note(Circumstance::AccountMove);
    // A slow move meets more mail, and more faults.
    let (address, rate) = (turn.address(), ["none", "20KB"][turn.chance.index(2)]);
    turn.command(&format!("cluster move {address} --to shard:{shard} --rate {rate} --no-wait"))?;
    Ok(format!("to shard {shard}"))
}

fn set_legal_hold(turn: &mut Turn) -> io::Result<String> {
    turn.note(Circumstance::LegalHold);
    let (account, command) = (turn.account, format!("legal-hold set --account {}", turn.address()));
    turn.change(
        |ledger| &mut ledger.accounts[account].has_legal_hold,
        true,
        || turn.command(&command),
    )?;
    Ok(String::new())
}

/// Searches all mail of the account. Under a legal hold, that includes its deleted mail.
pub fn search(turn: &mut Turn) -> io::Result<String> {
    let (address, ledger) = (turn.address(), turn.world.ledger());
    let hold = ledger.accounts[turn.account]
        .has_legal_hold
        .possible(&ledger.history, turn.moment.exception());
    let has_hold = hold.iter().all(|(has_hold, _)| *has_hold);
    drop(ledger);
    let before = turn.world.ledger().places(turn.account, turn.moment);
    let found =
        turn.command(&format!("message search --account {address} --subject {SUBJECT} --json"))?;
    let mut ledger = turn.world.ledger();
    for (id, earlier) in before {
        let possible = [earlier, ledger.possible_places(id, turn.moment)].concat();
        let is_due = possible.iter().all(|(place, _)| match place {
            Place::Folder(_) => true,
            Place::Kept(_) => has_hold,
            Place::Nowhere => false,
        });
        if is_due && !found.contains(&format!("\"{id}\"")) {
            let rule = match possible[0].0 {
                Place::Kept(_) => Rule::SearchesAreComplete,
                _ => ledger.messages[id.0].rule_of_presence(),
            };
            let (node, place) = (turn.node.name(), possible[0].0);
            ledger.violate(
                rule,
                format!("a search at {node} misses {id} of {address}; expected: {place}"),
            );
        }
    }
    Ok(String::new())
}

/// Restores all deleted mail of the account.
pub fn undelete(turn: &mut Turn) -> io::Result<String> {
    let (mut ledger, mut places) = (turn.world.ledger(), Vec::new());
    for (id, possible) in ledger.places(turn.account, turn.moment) {
        let is_certain = ledger.certain_place(id).is_some();
        let message = &mut ledger.messages[id.0];
        for (place, _) in &possible {
            match *place {
                Place::Kept(filing) if is_certain => places.push((id, Place::Folder(filing))),
                Place::Kept(filing) => message.place.request(Place::Folder(filing)),
                _ => continue,
            }
            message.is_undeleted |= possible.iter().all(|it| !matches!(it.0, Place::Folder(_)));
        }
    }
    places.dedup();
    if !places.is_empty() {
        ledger.circumstances.insert(Circumstance::Undelete);
    }
    drop(ledger);
    let restored =
        turn.place(&places, || turn.command(&format!("restore deleted {}", turn.address())));
    // The command fails if there is no deleted mail.
    restored.or_else(|error| if places.is_empty() { Ok(String::new()) } else { Err(error) })
}

fn remove_message(turn: &mut Turn) -> io::Result<String> {
    let ledger = turn.world.ledger();
    let mut stored = ledger.messages_of(turn.account);
    stored.retain(|id| matches!(ledger.certain_place(*id), Some(Place::Folder(_))));
    let hold = ledger.accounts[turn.account].has_legal_hold.certain_now(&ledger.history);
    drop(ledger);
    let id =
        *turn.chance.pick(&stored).filter(|_| hold == Some(false)).ok_or_else(not_applicable)?;
    let command =
        format!("message remove --account {} --message-id {id}@example.net --yes", turn.address());
    turn.place(&[(id, Place::Nowhere)], || turn.command(&command))
}

fn back_up(turn: &mut Turn) -> io::Result<String> {
    if !turn.world.plan.has_backup {
        return Err(not_applicable());
    }
    turn.command("backup create").map(|_| String::new())
}
