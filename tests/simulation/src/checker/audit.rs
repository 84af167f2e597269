//! Heals the site, and then checks all rules on every node.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    sync::atomic::Ordering,
    thread::sleep,
    time::Duration,
};

use mailrook_simulated_os::Chance;
use mailrook_tests::client::set_patience;
use serde_json::json;

use super::{
    Account, AccountId, Exception, Fact, Filing, History, Ledger, Listing, Moment, Place, Receipt,
    Rule, removed_node,
};
use crate::{
    actors::{
        Turn, hibernate,
        imap::{self, FOLDERS, Session},
        jmap, operator, pop3, search, undelete,
    },
    world::{program, site::Node, tables},
};

/// Time after which a backup has a change: the manual promises a minute.
const BACKUP_LAG: Duration = Duration::from_secs(62);

/// Time for which the checker waits for a reply. Earlier failures delay the login of a disabled account.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Ends all faults, heals the site, and checks it. An error ends the run.
pub fn settle(turn: &mut Turn) -> io::Result<String> {
    let (world, site) = (turn.world, &turn.world.site);
    site.repair();
    world.is_mx_deferring.store(false, Ordering::Relaxed);
    let running = site.running();
    for node in site.existing().into_iter().filter(|node| !running.contains(node)) {
        world.ledger().note_start(node.index);
    }
    site.existing().into_iter().for_each(|node| site.start(node));
    heal(turn)?;
    if world.plan.has_cold_tier {
        // Only attachments that a snapshot has go to the cold tier.
        let _ = healed_turn(turn, site.running()[0], 0).command("backup create");
    }
    if world.plan.has_backup {
        hibernate(world, BACKUP_LAG);
        heal(turn)?;
    }
    world.ledger().serves_unchecked = false;
    let nodes = site.running();
    if world.ledger().history.has_forked() {
        // The emergency guide leaves the mail that a recovery has held to the operator.
        let _ = healed_turn(turn, nodes[0], 0).command("queue release --reason restore --yes");
        sleep(Duration::from_secs(5));
    }
    check_site(turn)?;
    Ok(String::new())
}

fn check_site(turn: &mut Turn) -> io::Result<()> {
    let (world, nodes) = (turn.world, turn.world.site.running());
    let receipt =
        world.ledger().history.audit_receipt(BTreeSet::from_iter(nodes.iter().map(|it| it.index)));
    check_replicas(&mut world.ledger())?;
    check_doubtful_accounts(turn, nodes[0], &receipt);
    let accounts = world.ledger().existing_accounts();
    for account in accounts {
        if let Err(error) = check_account(turn, account, &nodes, &receipt) {
            let description = format!("user{account} after \"all is well\": {error}");
            world.ledger().violate(Rule::HealthySiteServes, description);
            return Err(error);
        }
    }
    world.ledger().end_audit();
    Ok(())
}

/// Settles, and then also checks the deleted and the outgoing mail.
pub fn finish(turn: &mut Turn) -> io::Result<()> {
    let world = turn.world;
    settle(turn)?;
    let fail =
        |error: &io::Error| world.ledger().violate(Rule::HealthySiteServes, error.to_string());
    if removed_node::merge(turn).inspect_err(fail)? {
        check_site(turn)?;
    }
    let accounts = world.ledger().existing_accounts();
    for account in accounts {
        let turn = &mut healed_turn(turn, world.site.running()[0], account);
        if let Err(error) = undelete(turn).and_then(|_| with_login(turn, Session::open)) {
            world.ledger().violate(Rule::DeletedMailIsKept, format!("user{account}: {error}"));
        }
    }
    for pause in [jmap::SEND_AFTER, Duration::from_secs(3_600), Duration::from_secs(3 * 3_600)] {
        hibernate(world, pause);
        sleep(Duration::from_secs(10));
        if world.ledger().unsent_mail().is_empty() {
            return Ok(());
        }
    }
    let mut ledger = world.ledger();
    let unsent = ledger.unsent_mail();
    if unsent.iter().all(|id| id.0 < ledger.misdated_messages) {
        ledger.exceptions.insert(Exception::QueueMisdated);
    } else {
        ledger.violate(Rule::SubmittedMailIsSent, format!("{unsent:?} have not arrived"));
    }
    Ok(())
}

fn heal(turn: &mut Turn) -> io::Result<()> {
    let world = turn.world;
    operator::heal(turn)
        .inspect_err(|error| world.ledger().violate(Rule::AdviceHeals, error.to_string()))
}

fn healed_turn(turn: &mut Turn, node: Node, account: AccountId) -> Turn {
    let mut turn = Turn::new(turn.world, Chance::of(turn.chance.any(), 0), node, account);
    turn.moment = Moment::Healed;
    set_patience(TIMEOUT);
    turn
}

/// Runs `read`, for which it enables the account and gives it a password if that may be needed.
fn with_login<T>(turn: &mut Turn, read: impl Fn(&mut Turn) -> io::Result<T>) -> io::Result<T> {
    let (account, ledger) = (turn.account, turn.world.ledger());
    let known = &ledger.accounts[account];
    let may_be_disabled = known.is_disabled.certain_now(&ledger.history) != Some(false);
    let has_forked = ledger.history.has_forked();
    drop(ledger);
    match read(turn) {
        Err(error)
            if (may_be_disabled || has_forked)
                && error.to_string().contains("[AUTHENTICATIONFAILED]") => {}
        result => return result,
    }
    turn.world.ledger().exceptions.extend((!may_be_disabled).then_some(Exception::LoginLost));
    let command = format!("account enable {}", turn.address());
    turn.change(
        |ledger| &mut ledger.accounts[account].is_disabled,
        false,
        || turn.command(&command),
    )?;
    if has_forked {
        operator::reset_password(turn)?;
    }
    read(turn)
}

fn check_account(
    turn: &mut Turn,
    account: AccountId,
    nodes: &[Node],
    receipt: &Receipt,
) -> io::Result<()> {
    let world = turn.world;
    let (mut first, address) = (None::<Listing>, world.ledger().accounts[account].address.clone());
    let listed = program::call(&nodes[0], "account-list", &json!({})).checked()?;
    if !listed.contains(&address) {
        let mut ledger = world.ledger();
        ledger.violate(Rule::AccountsLast, format!("{address} is gone"));
        ledger.accounts[account].exists.confirm(false, receipt.clone());
        return Ok(());
    }
    let has_mail = !world.ledger().messages_of(account).is_empty();
    for &node in nodes {
        let turn = &mut healed_turn(turn, node, account);
        let listing = with_login(turn, Session::open)?.listing;
        if *first.get_or_insert_with(|| listing.clone()) != listing {
            let description = format!(
                "user{account} has other mail at {} than at {}",
                node.name(),
                nodes[0].name()
            );
            world.ledger().violate(Rule::HealthySiteServes, description);
        }
        if !has_mail {
            break;
        }
        search(turn)?;
    }
    let node = nodes[turn.chance.index(nodes.len())];
    let turn = &mut healed_turn(turn, node, account);
    jmap::read(turn)?;
    pop3::read(turn)?;
    let has_hold =
        program::call(&node, "legal-hold/list", &json!({})).checked()?.contains(&address);
    let ledger = &mut *world.ledger();
    if ledger.accounts[account].has_legal_hold.certain(&ledger.history) == Some(true) && !has_hold {
        ledger.violate(Rule::LegalHoldsLast, format!("the legal hold of user{account} is gone"));
    }
    let known = &mut ledger.accounts[account];
    known.exists.confirm(true, receipt.clone());
    known.is_disabled.confirm(false, receipt.clone());
    known.has_legal_hold.confirm(has_hold, receipt.clone());
    for fact in [&mut known.is_shared, &mut known.is_forwarding] {
        confirm_possible(fact, &ledger.history, receipt);
        if ledger.history.has_forked() {
            fact.request(false);
        }
    }
    confirm_mail(ledger, account, &first.unwrap_or_default(), receipt);
    Ok(())
}

/// Takes what a healed site shows as the truth from now on.
fn confirm_mail(ledger: &mut Ledger, account: AccountId, listing: &Listing, receipt: &Receipt) {
    for (id, possible) in ledger.places(account, Moment::Healed) {
        let seen = listing.get(&id).into_iter().flatten().filter_map(|(name, is_flagged)| {
            let folder = *FOLDERS.iter().find(|folder| *folder == name)?;
            Some(Place::Folder(Filing { folder, is_flagged: *is_flagged }))
        });
        let mut places = Vec::from_iter(seen);
        let message = &mut ledger.messages[id.0];
        message.is_in_two_folders = places.len() > 1;
        message.is_undeleted &= places.is_empty();
        // The site may have lost an EXPUNGE, but not the STORE before it.
        let was_deleted = possible.iter().any(|it| matches!(it.0, Place::Kept(_)));
        message.may_be_marked_deleted |= was_deleted && !places.is_empty();
        if places.is_empty() {
            places.extend(
                possible.iter().map(|it| it.0).filter(|it| !matches!(it, Place::Folder(_))),
            );
        }
        confirm_any(&mut message.place, &places, Place::Nowhere, receipt);
        confirm_possible(&mut message.sending, &ledger.history, receipt);
    }
}

/// Confirms a fact that the audit does not read, with all doubt about it.
fn confirm_possible<T: Copy + PartialEq>(fact: &mut Fact<T>, history: &History, receipt: &Receipt) {
    let values = Vec::from_iter(fact.possible(history, None).iter().map(|it| it.0));
    confirm_any(fact, &values, values[0], receipt);
}

fn confirm_any<T: Copy + PartialEq>(
    fact: &mut Fact<T>,
    values: &[T],
    default: T,
    receipt: &Receipt,
) {
    let first = values.first().copied().unwrap_or(default);
    fact.confirm(first, receipt.clone());
    values.iter().filter(|value| **value != first).for_each(|value| fact.request(*value));
}

/// Learns which accounts exist after requests without a reply, and tries to use the removed ones.
fn check_doubtful_accounts(turn: &mut Turn, node: Node, receipt: &Receipt) {
    let world = turn.world;
    let Ok(listed) = program::call(&node, "account-list", &json!({})).checked() else {
        return;
    };
    let count = world.ledger().accounts.len();
    for id in 0..count {
        let exists = {
            let ledger = &mut *world.ledger();
            let mut own = ledger.messages_of(id);
            own.retain(|id| ledger.history.is_after_fork(ledger.messages[id.0].created));
            let Account { address, exists, .. } = &mut ledger.accounts[id];
            let known = exists.certain(&ledger.history);
            // A merge repeats a removal by disabling the account, and adds none of its new mail.
            if known.is_none() && exists.requested().last() == Some(false) {
                own.iter().for_each(|id| ledger.messages[id.0].place.request(Place::Nowhere));
            }
            if known != Some(true) {
                exists.confirm(known.unwrap_or(listed.contains(address.as_str())), receipt.clone());
            }
            known
        };
        if exists == Some(false) {
            imap::try_access(&mut healed_turn(turn, node, id));
        }
    }
}

/// Compares the replicas that have applied the same entries, and runs the shards' own check.
fn check_replicas(ledger: &mut Ledger) -> io::Result<()> {
    let mut first = BTreeMap::new();
    for (folder, applied, tables) in tables::open_tables() {
        let group =
            folder.parent().filter(|group| group.parent().is_some_and(|it| it.ends_with("groups")));
        let Some(group) = group.and_then(Path::file_name) else {
            continue;
        };
        let other = first.entry((group.to_owned(), applied)).or_insert_with(|| tables.clone());
        if !other.pairs().eq(tables.pairs()) {
            let description = format!("{} differs from another replica", folder.display());
            ledger.violate(Rule::ReplicasAreEqual, description.clone());
            return Err(io::Error::other(description));
        }
        if group != "0" {
            let problems = mailrook_mailbox::check_invariants(&tables);
            if !problems.as_ref().is_ok_and(Vec::is_empty) {
                ledger.violate(Rule::InvariantsHold, format!("{}: {problems:?}", folder.display()));
            }
        }
    }
    Ok(())
}
