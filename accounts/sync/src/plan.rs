//! Computes the steps that make the directory match an LDAP snapshot. This is a pure function.
//!
//! Each step is one transaction for one entry, and leaves the directory in a state from which any
//! later sync converges. A step that needs an address takes it from its current holder in the same
//! transaction, so a refused step frees nothing.

mod accounts;
mod addresses;
mod adoption;
mod claims;
mod entries;
mod groups;
mod guard;
mod membership;
mod nested_senders;
mod senders;

use std::collections::{HashMap, HashSet};

use mailrook_ldap::Snapshot;
use mailrook_shared_state::policies;
use mailrook_store_api::meta::{DirectoryEdit, PolicyKey, PolicySubject};
use mailrook_types::{AccountId, Address};

pub(crate) use self::senders::permit_sender;
use self::{
    adoption::Adoption,
    claims::Holder,
    entries::{Entries, Entry},
    guard::Harm,
};
use crate::{
    Change, ChangeKind, Link, Problem, SyncOptions,
    state::{DirectoryState, StoredLink},
};

/// Maximum length of a name from LDAP, in characters; longer names are truncated.
const NAME_CHARS_MAX: usize = 256;

/// Changes that one sync will make.
#[derive(Default)]
pub(crate) struct Plan {
    /// Steps for accounts and for groups that are no longer in LDAP; steps that revoke access come
    /// first.
    pub(crate) accounts: Vec<Step>,
    /// Steps for groups, which need the IDs of the new accounts.
    pub(crate) groups: Vec<Step>,
    /// Addresses that the steps take away. The caller of `plan` sets them.
    pub(crate) vacated: Vec<Address>,
    /// Accounts that are renamed into another domain.
    pub(crate) leaving_domain: Vec<AccountId>,
    pub(crate) problems: Vec<Problem>,
    pub(crate) skipped: u64,
    /// Existing accounts of the users that LDAP lists, by entry ID.
    pub(crate) account_ids: HashMap<String, AccountId>,
    /// Part of the sync that is left out of the plan; `None` if the plan is complete.
    pub(crate) objection: Option<Objection>,
}

/// Changes that are made only with the `force` option.
pub(crate) struct Objection {
    pub(crate) reason: String,
    /// Steps with the changes that are held back. They are reported, and never applied.
    pub(crate) held_back: Vec<Step>,
}

/// Directory transaction for one LDAP entry, with a description of its changes.
#[derive(Default)]
pub(crate) struct Step {
    /// Stable ID of the LDAP entry.
    pub(crate) entry: String,
    /// Name under which problems with the entry are reported.
    pub(crate) subject: String,
    pub(crate) edits: Vec<DirectoryEdit>,
    pub(crate) changes: Vec<Change>,
    /// Entry IDs of group members whose accounts this run creates. These accounts are added to the
    /// alias targets in the step's last edit.
    pub(crate) new_members: Vec<String>,
    /// Restriction's key and user's entry ID for each permitted sender whose account this run creates.
    pub(crate) new_senders: Vec<(PolicyKey, String)>,
    /// Account whose stored password hashes this step invalidates.
    pub(crate) locks_out: Option<AccountId>,
}

impl Step {
    fn of(entry: &Entry<'_>) -> Step {
        Step { entry: entry.id.to_owned(), subject: entry.subject(), ..Step::default() }
    }

    pub(crate) fn note(&mut self, kind: ChangeKind, subject: &Address, detail: impl Into<String>) {
        self.changes.push(Change { kind, subject: subject.clone(), detail: detail.into() });
    }

    /// Adds the precondition that a link is unchanged since it was read, or still absent.
    pub(crate) fn expect_link(&mut self, owner: PolicySubject, link: Option<&StoredLink>) {
        self.edits.push(DirectoryEdit::ExpectPolicy {
            key: Link::key(owner),
            value: link.map(|link| link.bytes.clone()),
        });
    }

    fn put_link(&mut self, owner: PolicySubject, link: &Link) {
        let change = policies::put(Link::key(owner), link);
        self.edits.push(DirectoryEdit::ChangePolicy(change));
    }

    /// Adds the step to a list, unless it has only preconditions.
    fn finish(self, steps: &mut Vec<Step>) {
        if !self.changes.is_empty() {
            steps.push(self);
        }
    }
}

/// Builder of a [`Plan`]. It tracks the directory state that results from the steps planned so far.
struct Planner<'a> {
    state: &'a DirectoryState,
    entries: &'a [Entry<'a>],
    adoption: Adoption,
    /// Normalized addresses that are assigned to LDAP entries.
    granted: HashSet<Address>,
    holders: HashMap<Address, Holder<'a>>,
    /// Main address of each LDAP entry after the steps planned so far.
    mains: Vec<Option<Address>>,
    /// Account links that the plan changes.
    new_links: HashMap<AccountId, Link>,
    /// Accounts of vanished entries that are held back. They stay in their groups.
    held_accounts: HashSet<AccountId>,
    report_missing_members: bool,
    /// True if a sender restriction that LDAP no longer shows is removed.
    lifts_restrictions: bool,
    plan: Plan,
}

/// Computes the steps that make the directory match the LDAP snapshot, without those that the
/// guard holds back.
pub(crate) fn plan(state: &DirectoryState, snapshot: &Snapshot, options: &SyncOptions) -> Plan {
    let (complete, harm) = plan_around(state, snapshot, options, None);
    let Some(harm) = harm.filter(|_| options.is_guarded()) else {
        return complete;
    };
    let mut rest = plan_around(state, snapshot, options, Some(&harm)).0;
    let steps = rest.accounts.iter().chain(&rest.groups);
    let applied: HashSet<&Change> = steps.flat_map(|step| &step.changes).collect();
    let mut held_back = complete.accounts;
    held_back.extend(complete.groups);
    for step in &mut held_back {
        step.changes.retain(|change| !applied.contains(change));
    }
    let reason = harm.describe();
    rest.objection = Some(Objection { reason, held_back });
    rest
}

/// Computes a plan that avoids the harm in `avoided`, and returns the harm that it still does.
fn plan_around(
    state: &DirectoryState,
    snapshot: &Snapshot,
    options: &SyncOptions,
    avoided: Option<&Harm>,
) -> (Plan, Option<Harm>) {
    let Entries { all: mut entries, skipped, mut problems, .. } =
        Entries::collect(state, snapshot, options);
    problems.extend((snapshot.problems.iter()).map(|one| Problem::new(&one.dn, one.text.clone())));
    let adoption = Adoption::new(state, &options.adopt);
    problems.extend(adoption.attach(state, &mut entries));
    problems.extend(claims::defer_renames(state, &mut entries));
    if let Some(harm) = avoided {
        harm.hold_back(&mut entries);
    }
    let holders = claims::holders(state, &entries);
    let granted = claims::settle(state, &holders, &mut entries, &mut problems);
    let held = entries.iter().filter(|entry| entry.is_held);
    let held_accounts = held.filter_map(|entry| Some(entry.account?.record.id));
    let harm = Harm::assess(state, snapshot, &entries, options.disable_percent_max);
    // Such a plan is never applied: it lists what `force` would do.
    let is_stopped = avoided.is_none() && harm.is_some() && options.is_guarded();
    let planner = Planner {
        state,
        entries: &entries,
        adoption,
        granted,
        holders,
        mains: entries.iter().map(|one| one.present().cloned()).collect(),
        new_links: HashMap::new(),
        held_accounts: held_accounts.collect(),
        report_missing_members: options.report_missing_members,
        lifts_restrictions: options.force || is_stopped,
        plan: Plan { problems, skipped, ..Plan::default() },
    };
    (planner.run(), harm)
}

impl Planner<'_> {
    fn run(mut self) -> Plan {
        let entries = self.entries;
        for entry in entries.iter().filter(|entry| !entry.is_held) {
            self.update_accounts(entry);
        }
        (self.plan.accounts).sort_by_key(|step| step.locks_out.is_none());
        for (at, entry) in entries.iter().enumerate() {
            let stays = entry.account.is_some()
                || entry.wanted.is_some()
                || entry.group.is_some() && entry.list.is_some();
            if !stays {
                self.retire(at);
            }
        }
        for (at, entry) in entries.iter().enumerate() {
            if let (Some(_), Some(account)) = (entry.user, entry.account) {
                self.readdress_account(at, account);
            }
        }
        for entry in entries {
            self.update_quotas(entry);
        }
        for (at, entry) in entries.iter().enumerate() {
            if let (Some(user), None, Some(address)) = (entry.user, entry.account, &entry.wanted) {
                self.add_account(at, user, address);
            }
        }
        for (at, entry) in entries.iter().enumerate() {
            let main = entry.wanted.as_ref().or(entry.present());
            if let (Some(group), Some(main), false) = (entry.group, main, entry.is_held) {
                self.update_group(at, group, main);
            }
        }
        self.plan.problems.sort_unstable();
        self.plan
    }
}

/// Truncates a name from LDAP and strips its control characters.
fn clean_name(name: &str) -> String {
    let printable = name.trim().chars().filter(|c| !c.is_control());
    printable.take(NAME_CHARS_MAX).collect()
}
