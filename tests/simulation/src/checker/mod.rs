//! The checker. It knows only what clients and the operator saw, and what happened to the machines.

pub mod audit;
mod history;
mod observations;
mod removed_node;
mod rules;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

pub use history::{Fact, History, Receipt};
use mailrook_simulated_os::{log, now};
pub use observations::{Listing, Moment, REVOCATION_DELAY};
pub use rules::{Circumstance, Exception, Rule, Violation};

use crate::{actors::PASSWORD, mail::MessageId, plan::SitePlan};

/// The site's domain.
pub const DOMAIN: &str = "example.org";

/// Index of an account. The first is the target of the catch-all, and of all shares.
pub type AccountId = usize;

/// State of a stored message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    /// Never stored, or gone for good.
    Nowhere,
    Folder(Filing),
    /// Deleted from there, and kept.
    Kept(Filing),
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Place::Nowhere => write!(f, "nowhere"),
            Place::Folder(Filing { folder, is_flagged: false }) => write!(f, "{folder}"),
            Place::Folder(Filing { folder, is_flagged: true }) => write!(f, "{folder}, flagged"),
            Place::Kept(Filing { folder, .. }) => write!(f, "the kept mail of {folder}"),
        }
    }
}

/// Folder and flag of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Filing {
    pub folder: &'static str,
    pub is_flagged: bool,
}

/// State of a message to a remote address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sending {
    NotSubmitted,
    Submitted,
    Cancelled,
}

/// Knowledge of an account.
pub struct Account {
    pub address: String,
    /// Password that its clients use.
    pub password: String,
    pub exists: Fact<bool>,
    pub is_disabled: Fact<bool>,
    pub has_legal_hold: Fact<bool>,
    /// True if the first account may read its INBOX.
    pub is_shared: Fact<bool>,
    /// True once anybody else may have had access to it.
    pub was_shared: bool,
    /// True if a copy of its mail goes to the remote correspondent.
    pub is_forwarding: Fact<bool>,
}

/// Knowledge of a message.
pub struct Message {
    /// Account in which it is stored, or from which it is sent.
    pub owner: AccountId,
    created: Duration,
    pub place: Fact<Place>,
    pub sending: Fact<Sending>,
    /// ID of its JMAP submission, if that is scheduled.
    pub submission: Option<String>,
    /// True once it may have `\Deleted`, which hides it from JMAP (RFC 8621 §4.1.1).
    pub may_be_marked_deleted: bool,
    /// True if it came by SMTP.
    pub is_delivered: bool,
    /// Number of times that forwarding had been turned on, if it was off when the message came.
    pub unforwarded_at: Option<usize>,
    /// True once `restore deleted` has been asked for it.
    pub is_undeleted: bool,
    /// True once it has been deleted under a legal hold.
    pub is_held: bool,
    /// True once it has broken a rule. Nothing is known of its place from then on.
    has_failed: bool,
    /// True once a fork has left it in two folders.
    is_in_two_folders: bool,
    arrivals_at_mx: usize,
}

impl Message {
    /// Rule that its absence breaks.
    pub fn rule_of_presence(&self) -> Rule {
        match (self.is_undeleted, self.is_held) {
            (true, true) => Rule::LegalHoldsLast,
            (true, false) => Rule::DeletedMailIsKept,
            (false, _) => Rule::MailIsStored,
        }
    }
}

/// All that the checker knows, and its verdicts.
pub struct Ledger {
    pub history: History,
    pub accounts: Vec<Account>,
    pub messages: Vec<Message>,
    /// UIDs, UIDLs and JMAP IDs that clients have seen.
    names: BTreeMap<(AccountId, String), (MessageId, Duration)>,
    /// Each new highest UID with the time at which it was seen, by folder and UIDVALIDITY.
    highest_uids: BTreeMap<(AccountId, String), Vec<(u32, Duration)>>,
    /// True once [`Exception::KeptMailErased`] applies.
    pub may_end_kept_mail: bool,
    /// True from a clock's jump by a day or more until the next audit.
    pub may_misdate_queue: bool,
    /// Number of the first messages to which [`Exception::QueueMisdated`] applies.
    misdated_messages: usize,
    /// Time at which a pause of a machine last ended.
    pub resumed_at: Duration,
    /// Nodes that have been reverted since the last audit.
    pub reverted: BTreeSet<usize>,
    /// Standby that has taken over since the last audit, without having heard from its primary.
    pub stale_standby: Option<usize>,
    /// True if a reverted quorum may serve before it has read its backup, until the site has healed.
    pub serves_unchecked: bool,
    /// Nodes that have declared others lost since the last audit.
    chosen: BTreeSet<usize>,
    /// True once [`Exception::UidsUnordered`] applies, until the next audit.
    may_hide_mail: bool,
    pub circumstances: BTreeSet<Circumstance>,
    /// Circumstances that an audit has ended.
    past_circumstances: BTreeSet<Circumstance>,
    pub exceptions: BTreeSet<Exception>,
    /// The first violation of each rule.
    pub violations: Vec<Violation>,
}

impl Ledger {
    /// Creates the ledger of a site without accounts.
    pub fn new(plan: &SitePlan) -> Ledger {
        let shape = match plan.nodes {
            1 => Circumstance::Standalone,
            2 => Circumstance::Pair,
            _ => Circumstance::Cluster,
        };
        Ledger {
            history: History::new(plan),
            accounts: Vec::new(),
            messages: Vec::new(),
            names: BTreeMap::new(),
            highest_uids: BTreeMap::new(),
            may_end_kept_mail: false,
            may_misdate_queue: false,
            misdated_messages: 0,
            resumed_at: Duration::ZERO,

            reverted: BTreeSet::new(),
            stale_standby: None,
            serves_unchecked: false,
            chosen: BTreeSet::new(),
            may_hide_mail: false,
            circumstances: [shape]
                .into_iter()
                .chain(plan.has_backup.then_some(Circumstance::Backup))
                .collect(),
            past_circumstances: BTreeSet::new(),
            exceptions: BTreeSet::new(),
            violations: Vec::new(),
        }
    }

    /// Reserves the next address.
    pub fn new_account(&mut self) -> AccountId {
        self.accounts.push(Account {
            address: format!("user{}@{DOMAIN}", self.accounts.len()),
            password: PASSWORD.to_owned(),
            exists: Fact::new(false),
            is_disabled: Fact::new(false),
            has_legal_hold: Fact::new(false),
            is_shared: Fact::new(false),
            was_shared: false,
            is_forwarding: Fact::new(false),
        });
        self.accounts.len() - 1
    }

    /// Lists the addresses of all accounts.
    pub fn addresses(&self) -> Vec<String> {
        self.accounts.iter().map(|account| account.address.clone()).collect()
    }

    /// Lists the accounts whose creation was acknowledged, and cannot be lost.
    pub fn existing_accounts(&self) -> Vec<AccountId> {
        let exists =
            |id: &AccountId| self.accounts[*id].exists.certain(&self.history) == Some(true);
        (0..self.accounts.len()).filter(exists).collect()
    }

    /// Lists the existing accounts that have a message in such a place; all of them if none has.
    pub fn accounts_for(&self, is_wanted: Option<fn(Place) -> bool>) -> Vec<AccountId> {
        let all = self.existing_accounts();
        let is_wanted =
            |id: &MessageId| is_wanted.zip(self.certain_place(*id)).is_some_and(|(is, it)| is(it));
        let some =
            all.iter().copied().filter(|account| self.messages_of(*account).iter().any(is_wanted));
        Some(Vec::from_iter(some)).filter(|some| !some.is_empty()).unwrap_or(all)
    }

    /// Reserves the next message.
    pub fn new_message(&mut self, owner: AccountId) -> MessageId {
        self.messages.push(Message {
            owner,
            created: now(),
            place: Fact::new(Place::Nowhere),
            sending: Fact::new(Sending::NotSubmitted),
            submission: None,
            may_be_marked_deleted: false,
            is_delivered: false,
            unforwarded_at: None,
            is_undeleted: false,
            is_held: false,
            has_failed: false,
            is_in_two_folders: false,
            arrivals_at_mx: 0,
        });
        MessageId(self.messages.len() - 1)
    }

    /// Lists the messages of an account.
    pub fn messages_of(&self, owner: AccountId) -> Vec<MessageId> {
        (0..self.messages.len())
            .filter(|id| self.messages[*id].owner == owner)
            .map(MessageId)
            .collect()
    }

    /// Returns the place of a message, if there is no doubt about it.
    pub fn certain_place(&self, id: MessageId) -> Option<Place> {
        history::only(&self.possible_places(id, Moment::Any))
            .filter(|_| !self.messages[id.0].has_failed)
    }

    /// Notes that the site has healed, and that all its mail has been checked.
    pub fn end_audit(&mut self) {
        use Circumstance::{
            FailingBucket, FailingDisk, Recovery, RepeatedRecovery, RepeatedRevert, Revert,
        };
        let has_ended = |it: &Circumstance| {
            matches!(
                it,
                FailingBucket | FailingDisk | Recovery | RepeatedRecovery | Revert | RepeatedRevert
            )
        };
        self.past_circumstances.extend(self.circumstances.extract_if(.., has_ended));
        if std::mem::take(&mut self.may_misdate_queue) {
            self.misdated_messages = self.messages.len();
        }

        self.reverted.clear();
        self.chosen.clear();
        self.stale_standby = None;
        if std::mem::take(&mut self.may_hide_mail) {
            self.highest_uids.clear();
        }
        self.history.end_audit();
    }

    /// Notes the breach of a rule.
    pub fn violate(&mut self, rule: Rule, description: String) {
        log(&format!("VIOLATION of {rule:?}: {description}"));
        if self.violations.iter().all(|known| known.rule != rule) {
            let (mut circumstances, seconds) = (self.circumstances.clone(), now().as_secs());
            if !rule.is_settled_by_audit() {
                circumstances.extend(&self.past_circumstances);
            }
            self.violations.push(Violation { rule, circumstances, seconds, description });
        }
    }
}
