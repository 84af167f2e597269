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

use std::collections::{HashMap, HashSet};

use mailrook_ldap::Snapshot;
use mailrook_store_api::{
    meta::{DirectoryEdit, PolicySubject},
    policies,
};
use mailrook_types::{AccountId, Address};

use self::{
    adoption::Adoption,
    claims::Holder,
    entries::{Entries, Entry},
};
use crate::{
    Change, ChangeKind, Link, Problem, SyncOptions,
    state::{DirectoryState, StoredLink},
};

/// Number of accounts that a sync may disable regardless of the percentage limit, so that a small
/// site can remove a user. Also applies to emptied groups and removed aliases.
const LOSSES_ALLOWED: u64 = 5;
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
    /// Accounts that are renamed into another domain.
    pub(crate) leaving_domain: Vec<AccountId>,
    pub(crate) problems: Vec<Problem>,
    pub(crate) skipped: u64,
    /// Existing accounts of the users that LDAP lists, by entry ID.
    pub(crate) account_ids: HashMap<String, AccountId>,
    /// Reason why the plan is applied only with the `force` option; `None` if it is safe.
    pub(crate) objection: Option<String>,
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
    /// Account whose stored password hashes this step invalidates.
    pub(crate) locks_out: Option<AccountId>,
}

impl Step {
    fn of(entry: &Entry<'_>) -> Step {
        Step {
            entry: entry.id.to_owned(),
            subject: entry.subject(),
            ..Step::default()
        }
    }

    pub(crate) fn note(&mut self, kind: ChangeKind, subject: &Address, detail: impl Into<String>) {
        self.changes.push(Change {
            kind,
            subject: subject.clone(),
            detail: detail.into(),
        });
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
    /// See [`Snapshot::may_miss_disabled`].
    may_miss_disabled: bool,
    /// Normalized addresses that are assigned to LDAP entries.
    granted: HashSet<Address>,
    holders: HashMap<Address, Holder<'a>>,
    /// Main address of each LDAP entry after the steps planned so far.
    mains: Vec<Option<Address>>,
    /// Stored form of the account links that the plan changes.
    new_links: HashMap<AccountId, Vec<u8>>,
    disabled: Losses,
    emptied: Losses,
    removed_aliases: Losses,
    plan: Plan,
}

/// Number of accounts, groups or aliases that a sync would disable, empty or remove, and the number
/// in use before it.
#[derive(Default)]
struct Losses {
    lost: u64,
    of: u64,
}

impl Losses {
    fn count(&mut self, was_in_use: bool, stays_in_use: bool) {
        self.of += u64::from(was_in_use);
        self.lost += u64::from(was_in_use && !stays_in_use);
    }

    fn are_many(&self, percent_max: u64) -> bool {
        let are_all = self.lost == self.of && self.lost > 1;
        self.lost * 100 > self.of.saturating_mul(percent_max)
            && (self.lost > LOSSES_ALLOWED || are_all)
    }
}

/// Computes the steps that make the directory match the LDAP snapshot.
pub(crate) fn plan(state: &DirectoryState, snapshot: &Snapshot, options: &SyncOptions) -> Plan {
    let Entries {
        all: mut entries,
        skipped,
        mut problems,
        ..
    } = Entries::collect(state, snapshot, options);
    problems.extend((snapshot.problems.iter()).map(|one| Problem::new(&one.dn, one.text.clone())));
    let adoption = Adoption::new(state, &options.adopt);
    problems.extend(adoption.attach(state, &mut entries));
    problems.extend(claims::defer_renames(state, &mut entries));
    let holders = claims::holders(state, &entries);
    let granted = claims::settle(state, &holders, &mut entries, &mut problems);
    let planner = Planner {
        state,
        entries: &entries,
        adoption,
        may_miss_disabled: snapshot.may_miss_disabled,
        granted,
        holders,
        mains: entries.iter().map(|one| one.present().cloned()).collect(),
        new_links: HashMap::new(),
        disabled: Losses::default(),
        emptied: Losses::default(),
        removed_aliases: Losses::default(),
        plan: Plan {
            problems,
            skipped,
            ..Plan::default()
        },
    };
    planner.run(options.disable_percent_max)
}

impl Planner<'_> {
    fn run(mut self, percent_max: u64) -> Plan {
        let entries = self.entries;
        for entry in entries {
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
        for (at, entry) in entries.iter().enumerate() {
            if let (Some(user), None, Some(address)) = (entry.user, entry.account, &entry.wanted) {
                self.add_account(at, user, address);
            }
        }
        for (at, entry) in entries.iter().enumerate() {
            let main = entry.wanted.as_ref().or(entry.present());
            if let (Some(group), Some(main)) = (entry.group, main) {
                self.update_group(at, group, main);
            }
        }
        self.plan.objection = self.objection(percent_max);
        self.plan.problems.sort_unstable();
        self.plan
    }

    fn objection(&self, percent_max: u64) -> Option<String> {
        let mut losses = Vec::new();
        for (verb, counted, noun) in [
            ("disable", &self.disabled, "accounts"),
            ("empty", &self.emptied, "groups"),
        ] {
            if counted.are_many(percent_max) {
                let Losses { lost, of } = counted;
                losses.push(format!("{verb} {lost} of {of} synced {noun}"));
            }
        }
        // All aliases of a small site may belong to one user.
        let Losses { lost, of } = self.removed_aliases;
        if lost > LOSSES_ALLOWED && self.removed_aliases.are_many(percent_max) {
            losses.push(format!("remove {lost} of {of} synced aliases"));
        }
        (!losses.is_empty()).then(|| {
            format!(
                "the sync would {}, so it changed nothing; check the filters and the permissions of \
                 the bind DN, and if this is intended, run `mailrook account sync --force`",
                losses.join(" and ")
            )
        })
    }
}

/// Truncates a name from LDAP and strips its control characters.
fn clean_name(name: &str) -> String {
    let printable = name.trim().chars().filter(|c| !c.is_control());
    printable.take(NAME_CHARS_MAX).collect()
}
