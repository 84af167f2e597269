//! Merge of one account: its new mail, its removals and its revocations.

use std::collections::{HashMap, HashSet};

use mailrook_admin_api::{
    AdminRequest, RestoreStep, RestoredSubject, counted, restore_calls, restore_origin,
};
use mailrook_directory::restored::origin_setting;
use mailrook_restore::{
    account::AccountRestore,
    account_report::AccountReport,
    account_state::{AccountState, PastMailbox, PastMessage},
    dkim::restore_keys,
    error::RestoreError,
    kept_mail::retain_messages,
    live_account::LiveAccount,
    mail_plan::{FolderPlan, MailPlanner, Placement},
    mail_writer::{MailWriter, message_origin},
    policies::restore_own_policies,
    recreated::Object,
    revocations::{LiveAccess, REBIND_ADVICE, same_account},
    shares::{PastShares, past_grants},
};
use mailrook_restore_plan::{LiveMail, PRIVATE_FOLDER, Rules, first_id_since, first_new_id};
use mailrook_store_api::{
    meta::{AccountRecord, PolicyKind, PolicySelection, PolicySubject, meta_list, meta_query},
    shard::MailboxInfo,
};
use mailrook_types::{AccountId, Address, Domain, MailboxId, MailboxName, MessageId, ShardId};

use crate::{
    MergeReport,
    history::{Directories, History},
    legal_holds::NewLegalHolds,
    shares::{SharedAccount, live_name},
};

const UNKNOWN_SHARD: &str = "For some accounts, the moment to which they were set back is unknown. \
     They may get mail back that was deleted since. Check their folder shares and forwarding.";

/// Policies that a recreated account keeps. Each allows less than its absence would.
const RESTRICTIONS: [PolicyKind; 2] = [PolicyKind::DISABLEMENT, PolicyKind::SENDING_HOLD];

/// Merge of the accounts at the end of a history.
pub(crate) struct AccountMerge<'a> {
    pub restore: &'a AccountRestore<'a>,
    pub history: &'a History<'a>,
    pub past: Directories<'a>,
    pub holds: &'a NewLegalHolds,
    pub access: &'a LiveAccess,
    /// Highest ID of an account that the history and the site both have.
    pub last_shared: Option<AccountId>,
    pub added_domains: HashSet<Domain>,
}

/// State of an account at the fork.
pub(crate) struct AccountAtFork {
    next_id: MessageId,
    mailboxes: HashMap<MailboxId, MailboxInfo>,
    has_legal_hold: bool,
}

impl<'a> AccountMerge<'a> {
    /// True if the site never had the account, or if nothing shows that it did.
    pub(crate) fn is_new(&self, record: &AccountRecord) -> Result<bool, RestoreError> {
        let is_old = match self.past.at_fork {
            Some(at_fork) => same_account(at_fork, record)?.is_some(),
            // IDs ascend, so the site has had every account before one that it still has.
            None => {
                Some(record.id) < self.last_shared
                    || Some(record.created) < self.history.shared_before(ShardId::META)
            }
        };
        Ok(!is_old && !self.restore.live.has_original(record))
    }

    /// Finds the ID below which the messages of a removed node are sure to have been the site's too.
    fn first_unproven(&self, record: &AccountRecord, mail: &[&[PastMailbox]]) -> MessageId {
        // The mail may have come from the shard on which the site has the account.
        let home = self.access.accounts.get(&record.id).map_or(record.shard, |of| of.shard);
        let before = self.history.shared_before(record.shard).min(self.history.shared_before(home));
        let messages = mail.iter().copied().flatten().flat_map(|of| &of.messages);
        first_id_since(messages.map(|of| (of.entry.message, of.entry.saved)), before)
    }

    /// Repeats the revocations of shares and forwarding, and returns the state at the fork if it is known.
    pub(crate) fn revoke_sharing(
        &self,
        record: &AccountRecord,
        report: &mut MergeReport,
    ) -> Result<Option<AccountAtFork>, RestoreError> {
        let directory = self.past.at_fork.unwrap_or(self.past.at_end);
        let Some(before) = same_account(directory, record)? else { return Ok(None) };
        let owner = self.access.accounts.get(&record.id).filter(|of| of.created == record.created);
        let (name, item) =
            (format!("{}-shares", record.id), format!("Shares of {}", record.address));
        // Each shard has its own fork, and the account may have been moving.
        for shard in [before.shard, record.shard] {
            let fork = self.history.forks.get(&shard);
            let Some(fork) = fork.filter(|fork| !fork.is_end || shard == record.shard) else {
                continue;
            };
            let read =
                AccountState::salvage_on_shard(fork.state, (shard, record.id), None, |at_fork| {
                    let Some(known) = AccountAtFork::read(&at_fork)? else { return Ok(None) };
                    if let Some(owner) = owner {
                        report.step((&name, &item), None, |report| {
                            self.narrow((record, owner), &at_fork, report)
                        })?;
                    }
                    Ok(Some(known))
                });
            if let known @ Some(_) = report.unless_lost(&item, read)?.flatten() {
                return Ok(known);
            }
        }
        let is_unknown = self.history.forks.get(&before.shard).is_none_or(|of| of.has_only_queue);
        if owner.is_some() && is_unknown && self.history.removed_node.is_none() {
            report.notes.insert(UNKNOWN_SHARD.to_owned());
        }
        Ok(None)
    }

    fn narrow(
        &self,
        (record, owner): (&AccountRecord, &AccountRecord),
        at_fork: &AccountState<'_>,
        report: &mut MergeReport,
    ) -> Result<(), RestoreError> {
        let groups = past_grants(self.past.at_fork.unwrap_or(self.past.at_end), record.id)?;
        let mut live = LiveAccount::new(owner.address.clone(), self.restore.server);
        live.list_folders()?;
        AccountState::salvage(self.history.end, (record.shard, record.id), None, |at_end| {
            // In a damaged account, everything would look revoked.
            if let Some(problem) = at_end.replay.problems.first() {
                return Err(RestoreError::Damaged(problem.clone()));
            }
            let account = SharedAccount { live: &live, at_fork, at_end };
            account.narrow_shares(&groups, self.access, report)?;
            account.narrow_forwarding(report)
        })
    }

    /// Merges an account into its counterpart, or else recreates it.
    pub(crate) fn merge(
        &mut self,
        record: &AccountRecord,
        is_new: bool,
        at_fork: Option<&AccountAtFork>,
        report: &mut MergeReport,
    ) -> Result<(), RestoreError> {
        let restore = self.restore;
        let (destination, is_taken) = match restore.live.locate(record, restore.server) {
            Err(RestoreError::Refused(_)) => (self.original_of(record)?, true),
            located => (located?, false),
        };
        restore.observer.progress(&format!("{}: reading its mail", record.address));
        AccountState::salvage(self.history.end, (record.shard, record.id), None, |at_end| {
            if let Some(address) = destination {
                let mut target = LiveAccount::new(address, restore.server);
                target.monitor = restore.monitor;
                target.list_folders()?;
                return self.add_mail(
                    (record, at_end),
                    at_fork,
                    &mut target,
                    Placement::default(),
                    report,
                );
            } else if self.was_recreated(record)? {
                let what = format!("{}, which was removed after an earlier merge", record.address);
                report.not_copied.insert(what);
                return Ok(());
            } else if is_new {
                return self.recreate((record, at_end), None, is_taken, report);
            }
            // Whoever removed the account did not know of its new mail, or of its legal hold.
            let at_fork = at_fork.filter(|_| !self.holds.covers(record.id));
            let had = at_end.contents()?;
            let first_new = at_fork.map_or(self.first_unproven(record, &[&had]), |of| of.next_id);
            let mut messages = had.iter().flat_map(|of| &of.messages);
            match messages.any(|of| of.entry.message >= first_new) || self.holds.covers(record.id) {
                true if self.history.removed_node.is_some() => {
                    let what = format!("new mail of {}, which was removed", record.address);
                    report.not_copied.insert(what);
                    Ok(())
                }
                true => self.recreate((record, at_end), at_fork, true, report),
                false => Ok(()),
            }
        })
    }

    /// True if the merge of a removed node has completed this account before.
    fn was_recreated(&self, record: &AccountRecord) -> Result<bool, RestoreError> {
        let find = restore_calls::find_restored(record.address.clone(), completion_mark(record));
        Ok(self.history.removed_node.is_some() && self.restore.server.send(find)?.is_some())
    }

    /// Finds the site's account from which the history has recreated this one, in a merge of its own.
    fn original_of(&self, record: &AccountRecord) -> Result<Option<Address>, RestoreError> {
        let id = self.restore.live.account(&record.address).and_then(|of| AccountId::parse(&of.id));
        let Some(live) = id.and_then(|id| self.access.accounts.get(&id)) else { return Ok(None) };
        let link = origin_setting(&restore_origin(live.id, live.created));
        let copy = self.past.at_end.read(meta_query::setting(link))?;
        Ok((copy == Some(record.id.to_string().into_bytes())).then(|| live.address.clone()))
    }

    /// Repeats the removals, and adds the new messages and the kept mail.
    fn add_mail(
        &self,
        (record, state): (&AccountRecord, &AccountState<'_>),
        at_fork: Option<&AccountAtFork>,
        target: &mut LiveAccount<'_>,
        placement: Placement,
        report: &mut MergeReport,
    ) -> Result<(), RestoreError> {
        let restore = self.restore;
        let address =
            if placement.is_staged { record.address.clone() } else { target.address.clone() };
        let result = &mut AccountReport::new(address, restore.dry_run);
        result.losses.extend(state.replay.problems.iter().cloned());
        let (mut had, mut live) = (state.contents()?, LiveMail::default());
        // A recovery that finds no copy of a moved account installs an empty one, with other IDs.
        let is_known =
            |of: &PastMailbox| target.folders.values().any(|live| live.id == of.info.status.id);
        let is_original = restore.live.has_original(record);
        let shares_ids = is_original && had.iter().any(is_known);
        let at_fork = at_fork.filter(|_| shares_ids || !is_original);
        // The shard alone may have lost a legal hold that the directory still has.
        let is_newly_held = self.holds.covers(record.id)
            || self.history.removed_node.is_none()
                && state.retention()?.retention.has_legal_hold
                && !at_fork.is_some_and(|of| of.has_legal_hold);
        let (exists, mut removed) = (!target.folders.is_empty(), state.removed_bodies()?);
        if exists && !placement.is_staged {
            let marked = target.removed_bodies()?;
            let count = (&removed - &marked).len() as u64;
            let verb = if restore.dry_run { "Would repeat" } else { "Repeated" };
            let note =
                format!("{verb} `message remove` for {}.", counted(count, "message", "messages"));
            let repeated =
                if restore.dry_run { Ok(()) } else { target.mark_removed(&(&removed - &marked)) };
            if report.unless_lost(&format!("Removals from {}", result.address), repeated)?.is_some()
                && count > 0
            {
                report.notes.insert(format!("{}: {note}", result.address));
            }
            removed.extend(marked);
            if is_newly_held
                || at_fork.is_none()
                || at_fork.map(|of| of.next_id) != state.next_id()?
            {
                live = target.list_mail(None, true)?;
            }
        }
        live.removed = removed;
        let recorded = at_fork.map(|of| of.next_id);
        let kept = state.kept()?;
        let all = Vec::from_iter(
            had.iter().chain(&kept).flat_map(|of| &of.messages).map(PastMessage::copy),
        );
        let mut first_new = if shares_ids {
            first_new_id(&all, &live, recorded)
        } else {
            recorded.unwrap_or(MessageId(0))
        };
        if shares_ids || !is_original && !self.is_new(record)? {
            first_new = first_new.max(self.first_unproven(record, &[&had, &kept]));
        }
        if !placement.is_staged && at_fork.is_some_and(|at_fork| at_fork.has_other_changes(&had)) {
            report.not_copied.insert(format!(
                "flags, moves, deletions or renamed folders of {}",
                result.address
            ));
        }
        let is_new = |message: &PastMessage| message.entry.message >= first_new;
        // An empty folder is added if it is new. The others show which old messages are still filed.
        let is_new_folder = |of: &PastMailbox| match at_fork {
            Some(at_fork) => !at_fork.mailboxes.contains_key(&of.info.status.id),
            None => !shares_ids,
        };
        had.retain(|of| !of.messages.is_empty() || is_new_folder(of));
        let mut sent = had.clone();
        retain_messages(&mut sent, is_new);
        let mut kept = state.mail_to_keep(is_newly_held, &live.removed, &sent)?;
        retain_messages(&mut kept, |message| is_newly_held || is_new(message));

        let shares = &PastShares::load(restore, record, &result.address)?;
        let mut named = Vec::new();
        for mut past in had {
            let is_shared =
                at_fork.is_some_and(|of| of.mailboxes.contains_key(&past.info.status.id));
            let name = live_name(target, &past.info, is_shared, shares_ids)
                .unwrap_or(&past.info.name)
                .clone();
            let name = match past.messages.iter().any(is_new) {
                true => private_name(&name, &mut past, target, shares, result)?,
                false => name,
            };
            named.push((name, past));
        }
        let notes = result.notes.clone();
        let planner = MailPlanner { restore, shares, target, placement };
        let rules = Rules::Merge { first_new, shares_ids };
        let mut folders = planner.plan(named, &live, rules, result)?;
        drop_merged(&mut folders, record, target, result)?;
        let mut writer =
            MailWriter { restore, record, state, shares, target, placement, report: result };
        writer.write(&folders, rules)?;
        writer.restore_kept(kept, &live)?;
        if placement.is_staged {
            writer.restore_inactive_data()?;
        }
        // The others only say what has been merged.
        result.notes = notes;
        report.add(result);
        Ok(())
    }

    /// Creates an account without any access, under a spare address if its own `is_taken` or was given up.
    fn recreate(
        &mut self,
        (record, at_end): (&AccountRecord, &AccountState<'_>),
        at_fork: Option<&AccountAtFork>,
        is_taken: bool,
        report: &mut MergeReport,
    ) -> Result<(), RestoreError> {
        let (restore, own) = (self.restore, &record.address);
        let spare = Address::parse(&format!("recovered-{}@{}", record.id, own.domain));
        let address = match spare {
            _ if !is_taken => own.clone(),
            spare => spare.map_err(|error| RestoreError::Refused(error.to_string()))?,
        };
        let is_bound = has_sso_binding(restore, record)?;
        let (enabled, credentials) = (record.enabled && !is_bound && !is_taken, Vec::new());
        let bare =
            &AccountRecord { address: address.clone(), enabled, credentials, ..record.clone() };
        if !restore.live.has_domain(&own.domain) && self.added_domains.insert(own.domain.clone()) {
            if !restore.dry_run {
                let without_keys = !restore_keys(restore, &own.domain)?;
                restore.server.send(AdminRequest::domain_add(own.domain.clone(), without_keys))?;
            }
            report.recreated.insert(format!("the domain {}", own.domain));
        }
        let mut target = LiveAccount::new(address.clone(), restore.server);
        if !restore.dry_run {
            target = LiveAccount::stage(restore.directory, restore.live, bare, restore.server)?;
            target.monitor = restore.monitor;
        }
        let placement = Placement { is_staged: true, ..Placement::default() };
        let mut fill = || {
            target.discard_unknown(&at_end.contents()?)?;
            self.add_mail((bare, at_end), at_fork, &mut target, placement, report)?;
            if restore.dry_run {
                return Ok(());
            }
            let (user, name) = (&target.address, address.to_string());
            let subject =
                (PolicySubject::Account(record.id), RestoredSubject::Account(user.clone()));
            restore_own_policies(
                restore,
                user,
                subject,
                Object::Account(record),
                &name,
                &RESTRICTIONS,
            )?;
            target.publish(bare, restore.observer)
        };
        // A staged account would defer the address's mail for good.
        fill().inspect_err(|_| drop((!restore.dry_run).then(|| target.remove())))?;
        if self.history.removed_node.is_some() && !restore.dry_run {
            // The account inherits its storage key from the last origin.
            for origin in [completion_mark(record), restore_origin(record.id, record.created)] {
                LiveAccount::new(address.clone(), restore.server)
                    .step(RestoreStep::MarkRestored { origin })?;
            }
        }
        report.revoked.extend(is_bound.then(|| format!("logins of {address}, {REBIND_ADVICE}")));
        report.recreated.insert(address.to_string());
        if is_taken {
            report.notes.insert(format!(
                "{own} was removed or has another owner, so its new mail is in {address}. To hand it over: \
                 `mailrook export {address} --to maildir:DIR && mailrook import {own} --from maildir:DIR`."
            ));
        } else if !record.credentials.is_empty() && record.ldap_id().is_none() {
            report.needs_password.insert(address.to_string());
        }
        Ok(())
    }
}

impl AccountAtFork {
    /// Returns `None` unless the shard had all of the account.
    pub(crate) fn read(state: &AccountState<'_>) -> Result<Option<AccountAtFork>, RestoreError> {
        let Some(next_id) = state.next_id()? else { return Ok(None) };
        let mailboxes =
            state.mailboxes()?.mailboxes.into_iter().map(|of| (of.status.id, of)).collect();
        Ok(Some(AccountAtFork {
            next_id,
            mailboxes,
            has_legal_hold: state.retention()?.retention.has_legal_hold,
        }))
    }

    /// True if the mailboxes or messages of the fork have changed in `end`.
    pub(crate) fn has_other_changes(&self, end: &[PastMailbox]) -> bool {
        let remaining = end.iter().filter(|of| self.mailboxes.contains_key(&of.info.status.id));
        remaining.count() < self.mailboxes.len()
            || end.iter().any(|PastMailbox { info, messages, .. }| {
                let mut old = messages.iter().filter(|of| of.entry.message < self.next_id);
                let Some(before) = self.mailboxes.get(&info.status.id) else {
                    return old.next().is_some();
                };
                before.name != info.name
                    || before.status.messages != old.clone().count() as u64
                    || old.any(|of| of.entry.modseq > before.status.highest_modseq)
            })
    }
}

/// Finds a folder for the mail of `past` that has no readers whom that lacked: `name`, or one below
/// [`PRIVATE_FOLDER`].
fn private_name(
    name: &MailboxName,
    past: &mut PastMailbox,
    target: &LiveAccount<'_>,
    shares: &PastShares<'_>,
    report: &mut AccountReport,
) -> Result<MailboxName, RestoreError> {
    let mut private = name.clone();
    while target.folders.contains_key(private.as_str())
        && !shares.added_readers(&past.acl, &target.shares(private.as_str())?.0)?.is_empty()
    {
        let longer = MailboxName::parse(&format!("{PRIVATE_FOLDER}/{private}"));
        private = longer
            .map_err(|error| RestoreError::Refused(format!("{name} has new readers: {error}")))?;
        past.acl.clear();
    }
    if private != *name {
        let note = format!("While {name} has new readers, its mail goes to {private}.");
        report.notes.push(note);
    }
    Ok(private)
}

/// Leaves out the messages that an earlier merge has added, and that users have since deleted for good.
fn drop_merged(
    folders: &mut [FolderPlan],
    record: &AccountRecord,
    target: &LiveAccount<'_>,
    report: &mut AccountReport,
) -> Result<(), RestoreError> {
    for FolderPlan { past: PastMailbox { info, messages, .. }, name, result } in folders {
        if let Some(folder) = target.folders.get(name.as_str()) {
            let origins = messages.iter().map(|of| message_origin(record, info, of)).collect();
            let mut known = target
                .mail(|mail| async move { mail.find_origins(folder, origins).await })?
                .into_iter();
            messages.retain(|_| known.next().flatten().is_none());
            report.mailboxes[*result].missing = messages.len();
        }
    }
    Ok(())
}

/// Origin that an account gets once it is published. Its own is recorded before that, and may be left
/// by an attempt that has failed.
fn completion_mark(record: &AccountRecord) -> String {
    format!("{}-merged", restore_origin(record.id, record.created))
}

fn has_sso_binding(
    restore: &AccountRestore<'_>,
    record: &AccountRecord,
) -> Result<bool, RestoreError> {
    let own = PolicySelection::Referring(PolicySubject::Account(record.id));
    let policies = restore.directory.list(meta_list::policies(own))?;
    Ok(policies.iter().any(|policy| policy.key.kind == PolicyKind::SSO_SUBJECT))
}
