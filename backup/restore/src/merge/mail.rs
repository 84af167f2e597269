//! Merge of the messages that accounts have received since the fork.

use std::collections::{BTreeMap, HashSet};

use mailrook_admin_api::{AdminRequest, RestoredSubject, counted};
use mailrook_store_api::meta::{
    AccountRecord, PolicyKind, PolicySelection, PolicySubject, meta_list,
};
use mailrook_types::{Address, Domain, MailboxName, ShardId, Timestamp, UidValidity};

use super::{
    Directories,
    access::{LiveAccess, REBIND_ADVICE, same_account},
    fork::{Activity, Fork},
    legal_holds::NewLegalHolds,
    report::MergeReport,
    shares::SharedAccount,
};
use crate::{
    account::AccountRestore,
    account_report::AccountReport,
    account_state::{AccountState, PastMailbox, PastMessage},
    comparison::{MessageMark, PresentMessages},
    current_names::CurrentNames,
    dkim::restore_keys,
    error::RestoreError,
    kept_mail::retain_messages,
    live_account::LiveAccount,
    live_directory::{is_same_account, is_staging_address},
    mail_transfer::MailTransfer,
    point_in_time,
    policies::restore_own_policies,
    recreated::Object,
    removed_mail::RemovedBodies,
    repository::RepositorySource,
    shares::{PastShares, past_grants},
};

/// Parent of the folders that take the mail of those that have gained readers.
const PRIVATE_FOLDER: &str = "Recovered";

/// Policies that a recreated account keeps. Each allows less than its absence would.
const RESTRICTIONS: [PolicyKind; 2] = [PolicyKind::DISABLEMENT, PolicyKind::SENDING_HOLD];

/// Merge of the accounts at the end of an abandoned history.
pub(super) struct AccountMerge<'a> {
    restore: &'a AccountRestore<'a>,
    past: Directories<'a>,
    forks: &'a BTreeMap<ShardId, Fork>,
    holds: &'a NewLegalHolds,
    report: &'a mut MergeReport,
    added_domains: HashSet<Domain>,
}

/// State of an account at the fork; the default if that is unknown.
#[derive(Default)]
struct AccountAtFork {
    messages: HashSet<MessageMark>,
    removed: RemovedBodies,
    has_legal_hold: bool,
}

impl<'a> AccountMerge<'a> {
    pub(super) fn new(
        restore: &'a AccountRestore<'a>,
        past: Directories<'a>,
        forks: &'a BTreeMap<ShardId, Fork>,
        holds: &'a NewLegalHolds,
        report: &'a mut MergeReport,
    ) -> AccountMerge<'a> {
        AccountMerge { restore, past, forks, holds, report, added_domains: HashSet::new() }
    }

    /// Lists the accounts that were created, changed or put under a legal hold after the fork.
    pub(super) fn changed(&self, activity: &Activity) -> Result<Vec<AccountRecord>, RestoreError> {
        let names = CurrentNames::load(self.past.at_end, self.restore.live)?;
        let mut changed = Vec::new();
        for record in self.past.at_end.accounts()? {
            if !is_staging_address(&record.address)
                && (activity.has_changed(&record)
                    || self.holds.covers(record.id)
                    || self.is_new(&record)?)
            {
                changed.push(names.record(record));
            }
        }
        Ok(changed)
    }

    /// Repeats the revocations of folder shares and forwarding.
    pub(super) fn revoke_sharing(
        &mut self,
        changed: &[AccountRecord],
        activity: &Activity,
    ) -> Result<(), RestoreError> {
        let access = LiveAccess::load(self.restore.server)?;
        for record in changed.iter().filter(|record| activity.may_have_unshared(record)) {
            let revoked = self.revoke_account_sharing(record, &access);
            self.report.unless_lost(&format!("Shares of {}", record.address), revoked)?;
        }
        Ok(())
    }

    /// Gives an account its new messages, and recreates it if it is new itself.
    pub(super) fn merge(&mut self, record: &AccountRecord) -> Result<(), RestoreError> {
        let (restore, address) = (self.restore, &record.address);
        let at = point_in_time::argument(self.past.source.target_time());
        let command = format!("mailrook restore account {address} --key FILE --at {at} --into");
        let merged = match restore.live.locate(record, restore.server) {
            Ok(Some(destination)) => self.transfer(record, Some(&destination)),
            Ok(None) if self.is_new(record)? => self.transfer(record, None),
            Ok(None) => {
                let note = format!("{address} has been removed. For its mail: `{command} ADDRESS`");
                self.report.notes.insert(note);
                Ok(())
            }
            Err(RestoreError::Refused(_)) => Err(RestoreError::Refused(format!(
                "the address now has another owner. If that is the same person: `{command} \
                 {address}`"
            ))),
            Err(error) => Err(error),
        };
        self.report.unless_lost(&address.to_string(), merged).map(drop)
    }

    /// True if the cluster never had the account, or if nothing shows that it did.
    fn is_new(&self, record: &AccountRecord) -> Result<bool, RestoreError> {
        Ok(match self.past.at_fork {
            _ if self.restore.live.has_original(record) => false,
            Some(at_fork) => same_account(at_fork, record)?.is_none(),
            None => matches!(self.past.fork, Fork::Unknown),
        })
    }

    /// Source and shard of the account's state at the fork, if that is known.
    fn at_fork(
        &self,
        record: &AccountRecord,
    ) -> Result<Option<(&'a RepositorySource, ShardId)>, RestoreError> {
        let before = self.past.at_fork.map(|of| same_account(of, record)).transpose()?.flatten();
        let (forks, shard) = (self.forks, before.map_or(record.shard, |before| before.shard));
        Ok(match forks.get(&shard) {
            Some(Fork::At(point)) if !self.is_new(record)? => Some((&point.source, shard)),
            // The cluster has had all that the history has.
            Some(Fork::Absent) if shard == record.shard && !self.is_new(record)? => {
                Some((self.past.source, shard))
            }
            _ => None,
        })
    }

    fn revoke_account_sharing(
        &mut self,
        record: &AccountRecord,
        access: &LiveAccess,
    ) -> Result<(), RestoreError> {
        let restore = self.restore;
        let owner = access.accounts.get(&record.id).filter(|of| of.created == record.created);
        let (Some(owner), Some((source, shard))) = (owner, self.at_fork(record)?) else {
            return Ok(());
        };
        restore.observer.progress(&format!("{}: comparing shares", owner.address));
        let groups = past_grants(self.past.at_fork.unwrap_or(self.past.at_end), record.id)?;
        let mut live = LiveAccount::new(owner.address.clone(), restore.server);
        live.list_mailboxes()?;
        AccountState::salvage(source, (shard, record.id), None, |at_fork| {
            AccountState::salvage(restore.backup()?, (record.shard, record.id), None, |at_end| {
                // In a damaged account, everything would look revoked.
                if let Some(problem) = at_end.replay.problems.first() {
                    return Err(RestoreError::Damaged(problem.clone()));
                }
                let account = SharedAccount { live: &live, at_fork, at_end };
                account.narrow_shares(&groups, access, self.report)?;
                account.narrow_forwarding(self.report)
            })
        })
    }

    /// Sends the removals, the new messages and the kept mail to `destination`, or to a new account.
    fn transfer(
        &mut self,
        record: &AccountRecord,
        destination: Option<&Address>,
    ) -> Result<(), RestoreError> {
        let restore = self.restore;
        restore.observer.progress(&format!("{}: reading the backup", record.address));
        let old = match self.at_fork(record)? {
            Some((source, shard)) => {
                AccountState::salvage(source, (shard, record.id), None, AccountAtFork::read)?
            }
            None => AccountAtFork::default(),
        };
        let address = destination.unwrap_or(&record.address);
        let is_staged = destination.is_none() && !restore.dry_run;
        let mut target = match is_staged {
            true => self.stage(record)?,
            false => LiveAccount::new(address.clone(), restore.server),
        };
        target.monitor = restore.monitor;
        let mut result = AccountReport::new(address.clone(), restore.dry_run);
        let sent =
            AccountState::salvage(restore.backup()?, (record.shard, record.id), None, |state| {
                result.losses.extend(state.replay.problems.iter().cloned());
                let (mut had, mut present) = (state.contents()?, PresentMessages::default());
                let shares = PastShares::load(restore, record, address)?;
                let mut removed = state.removed_bodies()?;
                if destination.is_some() {
                    repeat_removals(&target, &(&removed - &old.removed), &mut result)?;
                    removed.extend(target.removed_bodies()?);
                    keep_new(&mut had, &old.messages);
                }
                if destination.is_some() && !had.is_empty() {
                    present = target.list_messages(None)?;
                    // An older message with the same bytes does not stand for a new one.
                    present.exclude(&old.messages);
                    choose_folders(&mut had, &target, &shares, &mut result)?;
                }
                // The shard alone may have lost a legal hold that the directory still has.
                let has_new_legal_hold = self.holds.covers(record.id)
                    || state.retention()?.retention.has_legal_hold && !old.has_legal_hold;
                let kept = state.mail_to_keep(has_new_legal_hold, &removed, &had)?;
                let (target, report) = (&mut target, &mut result);
                let (is_recreated, is_in_place) = (false, false);
                let mut transfer = MailTransfer {
                    restore,
                    state,
                    shares,
                    removed: &removed,
                    target,
                    is_staged,
                    is_recreated,
                    is_in_place,
                    report,
                };
                transfer.run(&had, present)?;
                transfer.restore_kept(kept, destination.is_none())
            });
        self.report.add(&result);
        sent?;
        if destination.is_none() {
            let is_bound = has_sso_binding(restore, record)?;
            if is_staged {
                let enabled = record.enabled && !is_bound;
                publish(restore, &AccountRecord { enabled, ..record.clone() }, &target)?;
            }
            self.report
                .revoked
                .extend(is_bound.then(|| format!("logins of {address}, {REBIND_ADVICE}")));
            self.report.recreated.insert(address.to_string());
            let had_password = !record.credentials.is_empty() && record.ldap_id().is_none();
            self.report.needs_password.extend(had_password.then(|| address.to_string()));
        }
        Ok(())
    }

    /// Creates an account without passwords under its staging address, and its domain if needed.
    fn stage(&mut self, record: &AccountRecord) -> Result<LiveAccount<'a>, RestoreError> {
        let (restore, domain) = (self.restore, &record.address.domain);
        if !restore.live.has_domain(domain) && self.added_domains.insert(domain.clone()) {
            let without_keys = !restore_keys(restore, domain)?;
            restore.server.send(AdminRequest::domain_add(domain.clone(), without_keys))?;
            self.report.recreated.insert(format!("the domain {domain}"));
        }
        let bare = AccountRecord { credentials: Vec::new(), ..record.clone() };
        LiveAccount::stage(restore.directory, restore.live, &bare, restore.server)
    }
}

impl AccountAtFork {
    fn read(state: &AccountState<'_>) -> Result<AccountAtFork, RestoreError> {
        Ok(AccountAtFork {
            messages: marks(state)?,
            removed: state.removed_bodies()?,
            has_legal_hold: state.retention()?.retention.has_legal_hold,
        })
    }
}

/// Removes the messages with these bodies from the account, as `message remove` did in the history.
fn repeat_removals(
    target: &LiveAccount<'_>,
    bodies: &RemovedBodies,
    report: &mut AccountReport,
) -> Result<(), RestoreError> {
    if bodies.is_empty() {
        return Ok(());
    }
    let count = counted(bodies.len() as u64, "message", "messages");
    let verb = if report.dry_run { "Would repeat" } else { "Repeated" };
    let marked = if report.dry_run { Ok(()) } else { target.mark_removed(bodies) };
    match marked {
        Ok(()) => report.notes.push(format!("{verb} `message remove` for {count}.")),
        Err(RestoreError::Refused(why)) => report.losses.push(format!("removal of {count}: {why}")),
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Repairs an account's damaged bodies.
pub(super) fn repair(
    restore: &AccountRestore<'_>,
    address: &Address,
    report: &mut MergeReport,
) -> Result<(), RestoreError> {
    let live = restore.live.account(address);
    let mut records = restore.directory.accounts()?.into_iter();
    let Some(record) = records.find(|of| live.is_some_and(|live| is_same_account(live, of))) else {
        report.problems.insert(format!("{address}: the backup does not have this account"));
        return Ok(());
    };
    let mut result = AccountReport::new(address.clone(), restore.dry_run);
    let repaired =
        AccountState::salvage(restore.backup()?, (record.shard, record.id), None, |state| {
            let mut transfer = MailTransfer {
                restore,
                state,
                shares: PastShares::load(restore, &record, address)?,
                removed: &RemovedBodies::new(),
                target: &mut LiveAccount::new(address.clone(), restore.server),
                is_staged: false,
                is_recreated: false,
                is_in_place: true,
                report: &mut result,
            };
            transfer.repair_bodies(&state.contents()?)
        });
    if !result.creates {
        result.losses.push("the backup does not have the damaged messages".to_owned());
    }
    report.add(&result);
    report.unless_lost(&address.to_string(), repaired).map(drop)
}

impl MergeReport {
    pub(super) fn add(&mut self, account: &AccountReport) {
        let about = |text: &String| format!("{}: {text}", account.address);
        let notes = account.notes.iter().chain(&account.share_notes).chain(&account.skipped);
        self.notes.extend(notes.map(about));
        self.problems.extend(account.losses.iter().map(about));
        if account.restored() > 0 {
            self.messages.insert(account.address.to_string(), account.restored());
        }
    }
}

/// Identifies all messages of an account.
pub(crate) fn marks(state: &AccountState<'_>) -> Result<HashSet<MessageMark>, RestoreError> {
    let contents = state.contents()?;
    Ok(contents.iter().flat_map(|mailbox| &mailbox.messages).map(PastMessage::mark).collect())
}

/// Leaves only the messages that are not `old`, in any mailbox, and the mailboxes that have some.
pub(crate) fn keep_new(had: &mut Vec<PastMailbox>, old: &HashSet<MessageMark>) {
    retain_messages(had, |message| !old.contains(&message.mark()));
}

/// Diverts mail from folders that have gained readers. Gives each folder a new UIDVALIDITY in case
/// it is created, because both histories may have assigned UIDs under the old one.
pub(super) fn choose_folders(
    had: &mut [PastMailbox],
    target: &LiveAccount<'_>,
    shares: &PastShares<'_>,
    report: &mut AccountReport,
) -> Result<(), RestoreError> {
    let mut validity = u32::try_from(Timestamp::now().0 / 1000).unwrap_or(0);
    for PastMailbox { info, acl, .. } in had {
        validity = validity.max(info.status.uid_validity.get()).saturating_add(1);
        info.status.uid_validity = UidValidity::new(validity).unwrap_or(UidValidity::MIN);
        let name = info.name.to_string();
        if target.mailboxes.contains(&name)
            && !shares.added_readers(acl, &target.shares(&name)?.0)?.is_empty()
        {
            info.name =
                MailboxName::parse(&format!("{PRIVATE_FOLDER}/{name}")).map_err(|error| {
                    RestoreError::Refused(format!("{name} has new readers: {error}"))
                })?;
            (info.special_use, *acl) = (None, Vec::new());
            let note = format!("While {name} has new readers, its mail goes to {}.", info.name);
            report.notes.push(note);
        }
    }
    Ok(())
}

fn has_sso_binding(
    restore: &AccountRestore<'_>,
    record: &AccountRecord,
) -> Result<bool, RestoreError> {
    let own = PolicySelection::Referring(PolicySubject::Account(record.id));
    let policies = restore.directory.list(meta_list::policies(own))?;
    Ok(policies.iter().any(|policy| policy.key.kind == PolicyKind::SSO_SUBJECT))
}

/// Gives a staged account its restrictions, and then its address.
fn publish(
    restore: &AccountRestore<'_>,
    record: &AccountRecord,
    staged: &LiveAccount<'_>,
) -> Result<(), RestoreError> {
    let (user, name) = (&staged.address, record.address.to_string());
    let subject = (PolicySubject::Account(record.id), RestoredSubject::Account(user.clone()));
    restore_own_policies(restore, user, subject, Object::Account(record), &name, &RESTRICTIONS)?;
    staged.publish(record, restore.observer)
}
