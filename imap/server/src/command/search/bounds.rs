//! Narrows down the messages that a search must examine. The bounds are derived from the top-level
//! search keys, and resolved by the store or a cache without reading each message.

use std::{ops::RangeInclusive, time::Duration};

use mailrook_budget::sizing::MemoryShare;
use mailrook_cache::Cache;
use mailrook_imap_proto::command::{Date, SearchKey};
use mailrook_store_api::{Mailstore, shard::MessageIndexEntry};
use mailrook_types::{AccountId, Keyword, MailboxId, SystemFlags, Timestamp, Uid, UidSet};

use super::scan::INDEX_PAGE;
use crate::{
    command_result::{CommandError, MAILBOX_GONE},
    session::SelectedMailbox,
    uid_pages::uid_pages,
};

/// Length of a day in milliseconds.
const DAY_MS: i64 = 86_400_000;

/// Constraints that narrow down the messages that a search can match.
#[derive(Debug)]
pub(super) struct SearchBounds {
    /// Messages specified by the client; `None` for all.
    pub(super) uids: Option<UidSet>,
    with: SystemFlags,
    without: SystemFlags,
    /// One of the keywords that every match has.
    keyword: Option<Keyword>,
    received: RangeInclusive<Timestamp>,
}

impl Default for SearchBounds {
    fn default() -> SearchBounds {
        SearchBounds {
            uids: None,
            with: SystemFlags::NONE,
            without: SystemFlags::NONE,
            keyword: None,
            received: ALWAYS,
        }
    }
}

const ALWAYS: RangeInclusive<Timestamp> = Timestamp(i64::MIN)..=Timestamp(i64::MAX);

impl SearchBounds {
    /// Restricts the search to these UIDs.
    pub(super) fn add_uids(&mut self, uids: UidSet) {
        self.uids = Some(match self.uids.take() {
            Some(known) => known.intersection(&uids),
            None => uids,
        });
    }

    /// Adds a top-level search key. If the key tests a single flag, which
    /// [`SearchBounds::apply_flags`] evaluates, returns whether that flag must be set.
    pub(super) fn add_key(&mut self, key: &SearchKey, now: Timestamp) -> Option<bool> {
        if let Some((flag, is_set)) = flag_of(key) {
            match is_set {
                true => self.with |= flag,
                false => self.without |= flag,
            }
            return Some(is_set);
        }
        if let SearchKey::Keyword(keyword) = key {
            self.keyword = Some(keyword.clone());
        }
        let day = |date: &Date| Timestamp(date.days_since_epoch().saturating_mul(DAY_MS));
        let before = |time: Timestamp| Timestamp(time.0.saturating_sub(1));
        let ago = |seconds: &u32| Timestamp::from_secs(now.as_secs() - i64::from(*seconds));
        let next_day = |time: Timestamp| time.saturating_add(Duration::from_secs(86_400));
        let (from, until) = match key {
            SearchKey::Since(date) => (day(date), Timestamp(i64::MAX)),
            SearchKey::Before(date) => (Timestamp(i64::MIN), before(day(date))),
            SearchKey::On(date) => (day(date), before(next_day(day(date)))),
            SearchKey::Younger(seconds) => (ago(seconds), Timestamp(i64::MAX)),
            SearchKey::Older(seconds) => (Timestamp(i64::MIN), ago(seconds)),
            _ => return None,
        };
        let (known_from, known_until) = self.received.clone().into_inner();
        self.received = known_from.max(from)..=known_until.min(until);
        None
    }

    /// Restricts the candidates to messages with the requested flags, which the store finds without
    /// reading each message. Returns false if no flags are requested.
    pub(super) async fn apply_flags(
        &mut self,
        store: &dyn Mailstore,
        selected: &SelectedMailbox,
    ) -> Result<bool, CommandError> {
        let flags = (self.with, self.without);
        if flags == (SystemFlags::NONE, SystemFlags::NONE) {
            return Ok(false);
        }
        let (account, mailbox) = (selected.account, selected.id);
        let found = store
            .uids_by_flags(account, mailbox, self.uids.take(), flags)
            .await?
            .ok_or(MAILBOX_GONE)?;
        self.uids = Some(selected.sequence_map.intersection(&found));
        Ok(true)
    }

    /// Restricts the candidates to messages that may have the requested keyword.
    pub(super) async fn apply_keyword(
        &mut self,
        store: &dyn Mailstore,
        selected: &SelectedMailbox,
    ) -> Result<(), CommandError> {
        if let Some(keyword) = self.keyword.take() {
            let found = store
                .keyword_candidates(selected.account, selected.id, self.uids.take(), keyword)
                .await?
                .ok_or(MAILBOX_GONE)?;
            self.uids = Some(selected.sequence_map.intersection(&found));
        }
        Ok(())
    }

    /// Returns the messages to examine.
    pub(super) fn candidates(&self, selected: &SelectedMailbox) -> UidSet {
        let known = match &self.uids {
            Some(uids) => uids.clone(),
            None => selected.sequence_map.uids(),
        };
        known.difference(&selected.unreported_expunges)
    }

    /// Returns the candidates in pages, skipping messages that `cache` shows to be outside the date
    /// range.
    pub(super) fn pages(
        &self,
        selected: &SelectedMailbox,
        cache: &ReceivedDateCache,
    ) -> Vec<UidSet> {
        if self.received == ALWAYS {
            return uid_pages(&self.candidates(selected), INDEX_PAGE).collect();
        }
        let mut pages = Vec::new();
        let mut next = selected.sequence_map.first_from(Uid::MIN);
        while let Some(uid) = next {
            let group = group_of(uid);
            if cache.may_contain((selected.account, selected.id, group), &self.received) {
                let uids = UidSet::from_range(uids_of_group(group));
                let known = match &self.uids {
                    Some(wanted) => wanted.intersection(&uids),
                    None => selected.sequence_map.intersection(&uids),
                };
                let page = known.difference(&selected.unreported_expunges);
                pages.extend((!page.is_empty()).then_some(page));
            }
            let after = uids_of_group(group).end().next();
            next = after.and_then(|uid| selected.sequence_map.first_from(uid));
        }
        pages
    }

    /// Adds a page's date range to `cache` if the page contains all messages of its UID group.
    pub(super) fn note_dates(
        &self,
        selected: &SelectedMailbox,
        cache: &ReceivedDateCache,
        entries: &[MessageIndexEntry],
    ) {
        let Some(first) = entries.first() else {
            return;
        };
        let group = group_of(first.uid);
        let is_complete = *uids_of_group(group).end() < selected.uid_next;
        if self.received != ALWAYS && self.uids.is_none() && is_complete {
            let dates = entries.iter().map(|entry| entry.internal_date);
            let (oldest, newest) = (dates.clone().min(), dates.max());
            if let Some(dates) = oldest.zip(newest) {
                cache.0.insert((selected.account, selected.id, group), dates);
            }
        }
    }
}

/// Returns the flag that a key tests and whether it must be set; `None` for other keys.
fn flag_of(key: &SearchKey) -> Option<(SystemFlags, bool)> {
    match key {
        SearchKey::Flag(flag) => Some((*flag, true)),
        SearchKey::NotFlag(flag) => Some((*flag, false)),
        SearchKey::Not(key) => flag_of(key).map(|(flag, is_set)| (flag, !is_set)),
        _ => None,
    }
}

/// Returns the UID group that a UID belongs to. A group spans one page of consecutive UIDs.
fn group_of(uid: Uid) -> u32 {
    uid.get() / INDEX_PAGE
}

fn uids_of_group(group: u32) -> RangeInclusive<Uid> {
    let first = group * INDEX_PAGE;
    let last = first + (INDEX_PAGE - 1);
    Uid::new(first).unwrap_or(Uid::MIN)..=Uid::new(last).unwrap_or(Uid::MAX)
}

/// Estimated memory of the cached date range of a UID group.
const CACHED_GROUP_BYTES: u64 = 250;

/// Cache of the earliest and latest received date in each group of consecutive UIDs.
///
/// Most mail arrives in date order, so once the groups are cached, a search for one day's mail
/// reads only a few of them. Entries never become invalid: a message's date never changes, and
/// expunges only shrink a group.
#[derive(Debug)]
pub(crate) struct ReceivedDateCache(Cache<(AccountId, MailboxId, u32), (Timestamp, Timestamp)>);

impl Default for ReceivedDateCache {
    fn default() -> ReceivedDateCache {
        ReceivedDateCache(Cache::new(MemoryShare::ImapDates.bytes() / CACHED_GROUP_BYTES))
    }
}

impl ReceivedDateCache {
    fn may_contain(
        &self,
        group: (AccountId, MailboxId, u32),
        received: &RangeInclusive<Timestamp>,
    ) -> bool {
        let dates = self.0.get(&group);
        dates
            .is_none_or(|(oldest, newest)| oldest <= *received.end() && newest >= *received.start())
    }
}
