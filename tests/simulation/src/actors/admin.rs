//! Administrative commands whose effects the checker follows.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, ErrorKind},
    path::Path,
    time::Duration,
};

use mailrook_simulated_os::now;
use mailrook_types::Timestamp;
use serde_json::json;

use super::{Action, Actor, PASSWORD, Turn, action, chores, not_applicable, smtp};
use crate::{
    checker::{Account, Circumstance, Fact, Moment, Place, Rule, Sending},
    mail::{self, SUBJECT},
    world::{ROOT, config::BACKUP_KEY, internet::CORRESPONDENT, program::call},
};

/// Maximum number of accounts. Each costs a password hash per node.
const ACCOUNTS_MAX: usize = 6;

/// Time within which a healthy site has moved a small account.
const MOVE_TIME: Duration = Duration::from_millis(1_200);

/// Operations of administrators.
pub static ADMIN_ACTIONS: &[Action] = &[
    action("message search", 2, Actor::User, search).on_kept_mail(),
    action("account add", 3, Actor::User, add_account),
    action("account disable or enable", 1, Actor::User, disable_or_enable),
    action("account remove", 2, Actor::User, remove_account),
    action("share add or remove", 2, Actor::User, share_or_unshare),
    action("account forward set or off", 2, Actor::User, set_or_end_forwarding),
    action("restore account", 2, Actor::User, restore_account).on_kept_mail(),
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
    let (account, ledger) = (turn.account, turn.world.ledger());
    let was_disabled = ledger.accounts[account].is_disabled.certain(&ledger.history);
    let verb = match was_disabled.ok_or_else(not_applicable)? {
        true => "enable",
        // A disabled user does little.
        false if turn.chance.percent(50) => return Err(not_applicable()),
        false => "disable",
    };
    drop(ledger);
    let command = format!("account {verb} {}", turn.address());
    let disables = verb == "disable";
    turn.change(
        |ledger| &mut ledger.accounts[account].is_disabled,
        disables,
        || turn.command(&command),
    )?;
    Ok(verb.to_owned())
}

/// Removes an account other than the first two.
fn remove_account(turn: &mut Turn) -> io::Result<String> {
    let (account, mut ledger) = (turn.account, turn.world.ledger());
    let hold = ledger.accounts[account].has_legal_hold.certain_now(&ledger.history);
    if account < 2 || hold != Some(false) {
        return Err(not_applicable());
    }
    // Its queued mail may or may not be sent.
    for id in ledger.messages_of(account) {
        ledger.messages[id.0].sending.request(Sending::Cancelled);
    }
    drop(ledger);
    let command = format!("account remove {} --yes", turn.address());
    turn.change(|ledger| &mut ledger.accounts[account].exists, false, || turn.command(&command))?;
    Ok(String::new())
}

fn share_or_unshare(turn: &mut Turn) -> io::Result<String> {
    let users =
        format!("{} {} --mailbox INBOX", turn.address(), turn.world.ledger().addresses()[0]);
    if turn.account == 0 {
        return Err(not_applicable());
    }
    turn.world.ledger().accounts[turn.account].was_shared = true;
    toggle(
        turn,
        |it| &mut it.is_shared,
        [format!("share add {users} read"), format!("share remove {users}")],
    )
}

fn set_or_end_forwarding(turn: &mut Turn) -> io::Result<String> {
    let address = turn.address();
    let set = format!("account forward set {address} {CORRESPONDENT} --keep-copy");
    toggle(turn, |it| &mut it.is_forwarding, [set, format!("account forward off {address}")])
}

/// Runs the command that turns something on, or the one that turns it off if it may be on.
fn toggle(
    turn: &Turn,
    fact: fn(&mut Account) -> &mut Fact<bool>,
    [on, off]: [String; 2],
) -> io::Result<String> {
    let (turns_on, is_on_everywhere) = {
        let ledger = &mut *turn.world.ledger();
        let (fact, history) = (fact(&mut ledger.accounts[turn.account]), &ledger.history);
        (fact.certain(history) == Some(false), fact.certain_now(history) == Some(true))
    };
    let command = if turns_on { on } else { off };
    turn.change(
        |ledger| fact(&mut ledger.accounts[turn.account]),
        turns_on,
        || turn.command(&command),
    )?;
    let ledger = &mut *turn.world.ledger();
    // This side of a split may never have had what the other has turned on.
    if !turns_on && !is_on_everywhere && ledger.is_split() {
        fact(&mut ledger.accounts[turn.account]).request(true);
    }
    Ok(command)
}

/// Restores the account's missing mail from the backup. That may bring deleted mail back to any folder
/// that had it, but must neither duplicate mail nor revive what `message remove` has removed.
fn restore_account(turn: &mut Turn) -> io::Result<String> {
    if !turn.world.plan.has_backup {
        return Err(not_applicable());
    }
    let mut ledger = turn.world.ledger();
    for (id, possible) in ledger.places(turn.account, turn.moment) {
        let place = &mut ledger.messages[id.0].place;
        if possible.iter().any(|it| matches!(it.0, Place::Kept(_))) {
            let folders = place.requested().filter(|it| matches!(it, Place::Folder(_)));
            BTreeSet::from_iter(folders).into_iter().for_each(|it| place.request(it));
        }
    }
    drop(ledger);
    let at = Timestamp::from_secs(Timestamp::now().as_secs() - turn.chance.range(1, 120) as i64);
    let time = format!("--at {}", at.rfc3339());
    turn.long_command(&format!("restore account {} --key {BACKUP_KEY} {time}", turn.address()))?;
    Ok(time)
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
    // The last steps of a fast move take milliseconds, and only a stream of mail meets them.
    let streams_mail = rate == "none" && turn.chance.percent(25);
    while streams_mail && now() < turn.began + MOVE_TIME {
        smtp::deliver(turn)?;
    }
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

/// Searches or exports all mail of the account. Under a legal hold, that includes its deleted mail.
pub fn search(turn: &mut Turn) -> io::Result<String> {
    let (address, ledger) = (turn.address(), turn.world.ledger());
    let hold = ledger.accounts[turn.account]
        .has_legal_hold
        .possible(&ledger.history, turn.moment.exception());
    let has_hold = hold.iter().all(|(has_hold, _)| *has_hold);
    let may_have_hold = ledger.accounts[turn.account].has_legal_hold.requested().any(|it| it);
    drop(ledger);
    let before = turn.world.ledger().places(turn.account, turn.moment);
    let query = format!("--account {address} --subject {SUBJECT}");
    let found = if turn.chance.percent(30) {
        let dir = format!("{ROOT}/export.{}", turn.chance.any());
        // Omitted messages are judged below.
        let exported = turn.command(&format!("message export {query} --out mbox:{dir}"));
        exported.or_else(|error| {
            if Path::new(&dir).exists() && turn.moment == Moment::Healed {
                Ok(String::new())
            } else {
                Err(error)
            }
        })?;
        read_tree(dir.as_ref())?
    } else {
        turn.command(&format!("message search {query} --json"))?
    };
    let (found, mut ledger) = (mail::mentioned_in(&found), turn.world.ledger());
    found.iter().for_each(|id| ledger.check_owner(turn.account, "a search", *id));
    for (id, earlier) in before {
        let possible = [earlier, ledger.possible_places(id, turn.moment)].concat();
        let is_due = possible.iter().all(|(place, _)| match place {
            Place::Folder(_) => true,
            Place::Kept(_) => has_hold,
            Place::Nowhere => false,
        });
        // A bounce may quote the subject of a message that was only sent.
        let was_stored = ledger.messages[id.0].place.requested().any(|it| it != Place::Nowhere);
        let is_removed =
            was_stored && !may_have_hold && possible.iter().all(|it| it.0 == Place::Nowhere);
        if is_removed && found.contains(&id) && ledger.certain_place(id).is_some() {
            ledger.violate(Rule::MailIsUnchanged, format!("a search finds {id}, which is removed"));
        }
        if is_due && !found.contains(&id) {
            let rule = match possible.iter().any(|it| matches!(it.0, Place::Kept(_))) {
                true => Rule::SearchesAreComplete,
                false => ledger.messages[id.0].rule_of_presence(),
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

/// Returns the text of all files in a directory, which may be missing.
fn read_tree(path: &Path) -> io::Result<String> {
    match path.read_dir() {
        Ok(entries) => entries.map(|entry| read_tree(&entry?.path())).collect(),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        Err(_) => fs::read_to_string(path),
    }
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
        turn.place(&places, || turn.long_command(&format!("restore deleted {}", turn.address())));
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
    turn.place(&[(id, Place::Nowhere)], || turn.long_command(&command))
}

fn back_up(turn: &mut Turn) -> io::Result<String> {
    if !turn.world.plan.has_backup {
        return Err(not_applicable());
    }
    turn.long_command("backup create").map(|_| String::new())
}
