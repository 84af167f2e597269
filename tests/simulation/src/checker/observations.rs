//! Judges what clients have read.

use std::{collections::BTreeMap, time::Duration};

use mailrook_simulated_os::now;

use super::{
    AccountId, Circumstance, Exception, Ledger, Message, Place, Rule, Sending, history::Possibility,
};
use crate::mail::MessageId;

/// Time within which all nodes follow a change of an account.
pub const REVOCATION_DELAY: Duration = Duration::from_secs(10);

/// State of the site during a read.
#[derive(Clone, Copy, PartialEq)]
pub enum Moment {
    /// Faults may be going on.
    Any,
    /// `status` has said "all is well" on every node.
    Healed,
}

impl Moment {
    /// Exception by which the site may lack a revocation, a legal hold or a cancellation.
    pub fn exception(self) -> Option<Exception> {
        (self == Moment::Any).then_some(Exception::UnmergedHistory)
    }
}

/// Folders in which each message of an account was seen, and whether it was flagged there.
pub type Listing = BTreeMap<MessageId, Vec<(String, bool)>>;

impl Ledger {
    /// Lists the places in which a message may be.
    pub fn possible_places(&self, id: MessageId, moment: Moment) -> Vec<Possibility<Place>> {
        let fork = match moment {
            Moment::Any => Exception::UnmergedHistory,
            Moment::Healed => Exception::ChangeUndoneByFork,
        };
        let place = &self.messages[id.0].place;
        let mut places = place.possible(&self.history, Some(fork));
        if moment == Moment::Healed {
            places.retain(|(place, _)| matches!(place, Place::Folder(_)));
            places.splice(..0, place.possible(&self.history, None));
        }
        if self.may_end_kept_mail
            && !self.messages[id.0].is_held
            && places.iter().any(|(place, _)| matches!(place, Place::Kept(_)))
        {
            places.push((Place::Nowhere, Some(Exception::KeptMailErased)));
        }
        places
    }

    /// Judges a complete listing of an account. `before` are the possible places when it began.
    pub fn check_listing(
        &mut self,
        (account, source): (AccountId, &str),
        before: &BTreeMap<MessageId, Vec<Possibility<Place>>>,
        listing: &Listing,
        moment: Moment,
    ) {
        for (&id, earlier) in before {
            let possible = [self.possible_places(id, moment), earlier.clone()].concat();
            let seen = listing.get(&id).map_or(&[][..], Vec::as_slice);
            let is_live = |place: &Place| matches!(place, Place::Folder(_));
            let find =
                |wanted: &dyn Fn(&Place) -> bool| possible.iter().find(|(place, _)| wanted(place));
            let mut found = Vec::from_iter(seen.iter().map(|(folder, flag)| {
                find(&|place| matches!(place, Place::Folder(it) if it.folder == folder && it.is_flagged == *flag))
            }));
            // A move without a reply may happen between the reads of two folders.
            let may_move =
                moment == Moment::Any && possible.iter().any(|it| it.1 == Some(Exception::NoReply));
            if seen.is_empty() && !may_move {
                found.push(find(&|place| !is_live(place)));
            }
            let has_twin = |(index, (folder, _)): (usize, &(String, bool))| {
                seen[..index].iter().any(|it| it.0 == *folder)
            };
            let message = &self.messages[id.0];
            let may_be_in_two = may_move || self.history.has_forked() || message.is_in_two_folders;
            let is_duplicate =
                seen.iter().enumerate().any(has_twin) || (seen.len() > 1 && !may_be_in_two);
            if (found.contains(&None) || is_duplicate) && !message.has_failed {
                let rule = if seen.is_empty() {
                    message.rule_of_presence()
                } else {
                    Rule::MailIsUnchanged
                };
                let (address, expected) = (&self.accounts[account].address, possible[0].0);
                self.violate(
                    rule,
                    format!("{source} shows {id} of {address} in {seen:?}; expected: {expected}"),
                );
                self.messages[id.0].has_failed = true;
            }
            self.exceptions
                .extend(found.into_iter().flatten().filter_map(|(_, exception)| *exception));
        }
    }

    /// Returns the possible places of an account's messages, for [`Ledger::check_listing`].
    pub fn places(
        &self,
        account: AccountId,
        moment: Moment,
    ) -> BTreeMap<MessageId, Vec<Possibility<Place>>> {
        self.messages_of(account)
            .into_iter()
            .map(|id| (id, self.possible_places(id, moment)))
            .collect()
    }

    /// Judges a message that an account's client has seen under a name, such as a UIDL.
    pub fn check_name(&mut self, account: AccountId, name: String, id: MessageId) {
        let address = self.accounts[account].address.clone();
        self.check_owner(account, &name, id);
        if self.serves_unchecked {
            return;
        }
        let known = self.names.entry((account, name.clone())).or_insert((id, now()));
        let other = std::mem::replace(&mut known.0, id);
        if other != id {
            self.violate(
                Rule::NamesAreUnique,
                format!("{name} of {address} was {other}, and is {id}"),
            );
        }
    }

    /// Judges the privacy of a message that `source` shows in an account.
    pub fn check_owner(&mut self, account: AccountId, source: &str, id: MessageId) {
        let Message { owner, is_delivered, .. } = self.messages[id.0];
        // Mail for an account that was lost is mail for an unknown address.
        let is_caught = is_delivered && account == 0 && !self.existing_accounts().contains(&owner);
        if owner != account && !is_caught {
            self.violate(
                Rule::MailIsPrivate,
                format!("user{account} has {id} of user{owner}: {source}"),
            );
        }
    }

    /// Returns the folder by which the checker knows the mail in `folder`.
    pub fn original_folder(&mut self, account: AccountId, folder: &str) -> String {
        let original =
            folder.strip_prefix("Recovered/").filter(|_| self.accounts[account].was_shared);
        self.exceptions.extend(original.map(|_| Exception::FiledPrivately));
        original.unwrap_or(folder).to_owned()
    }

    /// Like [`Ledger::check_name`], for a UID. `folder` includes the UIDVALIDITY.
    pub fn check_uid(&mut self, account: AccountId, folder: &str, uid: u32, id: MessageId) {
        self.check_name(account, format!("UID {uid} in {folder}"), id);
        if self.serves_unchecked {
            return;
        }
        let highest = self.highest_uids.entry((account, folder.to_owned())).or_default();
        let created = self.messages[id.0].created;
        let hiding =
            highest.iter().rfind(|(higher, seen)| *higher > uid && *seen < created).copied();
        if highest.last().is_none_or(|(known, _)| *known < uid) {
            highest.push((uid, now()));
        }
        if let Some((higher, _)) = hiding.filter(|_| !self.may_hide_mail) {
            self.violate(
                Rule::UidsAscend,
                format!("{id} has UID {uid} in {folder}, where a client had seen {higher}"),
            );
        }
    }

    /// Permits the UIDs, UIDLs and JMAP IDs that were first seen after `since` to be given out again.
    pub fn forget_names(&mut self, since: Duration) {
        // Only a UID can be taken back, by a new UIDVALIDITY.
        let lasts = |name: &str| !self.serves_unchecked || name.starts_with("UID ");
        self.names.retain(|(_, name), (_, seen)| *seen <= since && lasts(name));
        self.highest_uids.values_mut().for_each(|all| all.retain(|(_, seen)| *seen <= since));
        self.exceptions.insert(Exception::NamesForgotten);
    }

    /// Notes that `node` is about to declare others lost, and applies the exceptions that follow. Returns
    /// true for its first takeover since all was well.
    pub fn begin_takeover(&mut self, node: usize, has_backup: bool) -> bool {
        if self.reverted.contains(&node) && !has_backup {
            self.forget_names(Duration::ZERO);
        } else if self.stale_standby.is_some_and(|standby| standby != node) {
            self.exceptions.insert(Exception::UidsUnordered);
            self.may_hide_mail = true;
        }
        self.chosen.insert(node)
    }

    /// Notes that a takeover was refused, on a node that had not taken over before.
    pub fn withdraw_takeover(&mut self, node: usize) {
        self.chosen.remove(&node);
    }

    /// Notes that all nodes run, and say that all is well. A later takeover is then no split.
    pub fn note_health(&mut self) {
        self.chosen.clear();
    }

    /// True if both nodes of a pair have taken over since all was well.
    pub fn is_split(&self) -> bool {
        self.chosen.len() > 1 && self.circumstances.contains(&Circumstance::Pair)
    }

    /// Notes that a machine is switched on.
    pub fn note_start(&mut self, node: usize) {
        if self.is_split() && self.chosen.contains(&node) {
            self.exceptions.insert(Exception::UidsUnordered);
            self.may_hide_mail = true;
        }
    }

    /// Judges a successful login, or a read in an open session, that began at `began`.
    pub fn check_login(&mut self, account: AccountId, began: Duration, moment: Moment) {
        let (known, time) = (&self.accounts[account], began.saturating_sub(REVOCATION_DELAY));
        if known.is_disabled.is_since(true, time, &self.history, moment)
            || known.exists.is_since(false, time, &self.history, moment)
        {
            let description = format!("{} is disabled or removed, and is served", known.address);
            self.violate(Rule::RevocationsLast, description);
        }
    }

    /// Judges a successful read of another account's INBOX that began at `began`.
    pub fn check_shared_read(
        &mut self,
        (reader, owner): (AccountId, AccountId),
        began: Duration,
        moment: Moment,
    ) {
        let (is_shared, time) =
            (&self.accounts[owner].is_shared, began.saturating_sub(REVOCATION_DELAY));
        let rule = match is_shared.requested().any(|it| it) && reader == 0 {
            true if !is_shared.is_since(false, time, &self.history, moment) => return,
            true => Rule::RevocationsLast,
            false => Rule::MailIsPrivate,
        };
        self.violate(rule, format!("user{reader} reads the INBOX of user{owner}"));
    }

    /// Notes that the remote MX host has accepted a message.
    pub fn note_arrival_at_mx(&mut self, id: MessageId) {
        // The catch-all may get the mail of an account that is gone.
        let owner =
            Some(self.messages[id.0].owner).filter(|it| self.existing_accounts().contains(it));
        let message = &mut self.messages[id.0];
        message.arrivals_at_mx += 1;
        if message.arrivals_at_mx > 1 {
            self.exceptions.insert(Exception::SentTwice);
        }
        let count =
            |id: AccountId| self.accounts[id].is_forwarding.requested().filter(|it| *it).count();
        if message.is_delivered && count(message.owner) + count(owner.unwrap_or(0)) > 0 {
            let is_off = owner.is_some() && message.unforwarded_at == owner.map(count);
            if is_off && !self.history.has_forked() {
                self.violate(Rule::RevocationsLast, format!("{id} is still forwarded"));
            }
            return;
        }
        match message.sending.certain_now(&self.history) {
            Some(Sending::Cancelled) => {
                self.violate(Rule::CancelledMailIsNotSent, format!("{id} is sent"))
            }
            Some(Sending::NotSubmitted) => {
                self.violate(Rule::MailIsPrivate, format!("{id} is sent away"))
            }
            _ => {}
        }
    }

    /// Lists the submitted messages that have not reached the remote MX host.
    pub fn unsent_mail(&self) -> Vec<MessageId> {
        let is_unsent = |id: &MessageId| {
            let message = &self.messages[id.0];
            message.arrivals_at_mx == 0
                && message.sending.certain(&self.history) == Some(Sending::Submitted)
        };
        (0..self.messages.len()).map(MessageId).filter(is_unsent).collect()
    }
}
