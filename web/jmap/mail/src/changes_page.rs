//! Paging of `/changes` (RFC 8620 §5.2).
//!
//! One MODSEQ may cover more objects than a client accepts at a time, so pages are cut by id. An intermediate state is
//! `since-until-after`: the client has all changes up to MODSEQ `since`, and those up to `until` of the objects with numbers up
//! to `after`. Objects that change between two pages may be reported twice.

use mailrook_jmap::{ChangesArguments, ChangesResponse, Id, MethodError, MethodErrorType};
use mailrook_types::ModSeq;

use crate::ids::parse_state;

/// Maximum number of ids in a response. The client requests the rest separately.
const PAGE_MAX: u64 = 5_000;

/// Kind of an object's change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ChangeKind {
    Created,
    Updated,
    Destroyed,
}

/// Kind of change for each changed object, keyed by the numeric part of its id.
pub(crate) type Changes = std::collections::BTreeMap<u64, ChangeKind>;

/// Joins the lists of created, updated and destroyed objects.
pub(crate) fn join_changes<T>(lists: [&[T]; 3], number: impl Fn(&T) -> u64) -> Changes {
    let kinds = [ChangeKind::Created, ChangeKind::Updated, ChangeKind::Destroyed];
    let mut changes = Changes::new();
    for (list, kind) in lists.into_iter().zip(kinds) {
        changes.extend(list.iter().map(|object| (number(object), kind)));
    }
    changes
}

/// One page of a `/changes` response.
pub(crate) struct ChangesPage {
    /// MODSEQ after which changes have to be read.
    pub(crate) since: ModSeq,
    /// The `until` and `after` parts of an intermediate state string, if the client is continuing
    /// from one.
    resumed: Option<(ModSeq, u64)>,
    /// New state string for a guest (a user of a shared account), whose changes are not paged.
    guest_state: Option<String>,
    len_max: usize,
    response: ChangesResponse,
}

impl ChangesPage {
    /// Parses the client's state.
    ///
    /// # Errors
    /// `cannotCalculateChanges` if this server did not issue the state.
    pub(crate) fn new(asked: ChangesArguments) -> Result<ChangesPage, MethodError> {
        let parts: Vec<&str> = asked.since_state.splitn(3, '-').collect();
        let (since, resumed) = match parts[..] {
            [since, until, after] => {
                let resumed = (parse_state(until)?, parse_state(after)?.0);
                (parse_state(since)?, Some(resumed))
            }
            _ => (parse_state(&asked.since_state)?, None),
        };
        Ok(ChangesPage::starting_at(asked, since, resumed))
    }

    /// Creates the page for a guest, whose changes are always returned in a single page.
    pub(crate) fn for_guest(asked: ChangesArguments, new_state: String) -> ChangesPage {
        ChangesPage {
            guest_state: Some(new_state),
            ..ChangesPage::starting_at(asked, ModSeq::ZERO, None)
        }
    }

    fn starting_at(
        asked: ChangesArguments,
        since: ModSeq,
        resumed: Option<(ModSeq, u64)>,
    ) -> ChangesPage {
        ChangesPage {
            since,
            resumed,
            guest_state: None,
            len_max: asked.max_changes.unwrap_or(PAGE_MAX).min(PAGE_MAX) as usize,
            response: ChangesResponse {
                account_id: asked.account_id,
                old_state: asked.since_state,
                new_state: String::new(),
                has_more_changes: false,
                created: Vec::new(),
                updated: Vec::new(),
                destroyed: Vec::new(),
            },
        }
    }

    /// Returns this page of all changes from `since` to `current`.
    ///
    /// # Errors
    /// `cannotCalculateChanges` if the client is ahead, as after a restore, or if a guest's changes do
    /// not fit one page.
    pub(crate) fn select(
        &mut self,
        mut all: Changes,
        current: ModSeq,
    ) -> Result<Changes, MethodError> {
        if let Some(state) = self.guest_state.take() {
            self.response.new_state = state;
            return match all.len() <= self.len_max {
                true => Ok(all),
                false => Err(MethodErrorType::CannotCalculateChanges.into()),
            };
        }
        let (until, after) = self.resumed.unwrap_or((current, 0));
        if until > current || self.since > until {
            return Err(MethodErrorType::CannotCalculateChanges.into());
        }
        let mut page = all.split_off(&(after + 1));
        let last = page.keys().nth(self.len_max - 1).copied();
        let cut = last.filter(|_| page.len() > self.len_max);
        self.response.has_more_changes = cut.is_some() || until < current;
        self.response.new_state = match cut {
            Some(last) => {
                page.retain(|number, _| *number <= last);
                format!("{}-{until}-{last}", self.since)
            }
            None => until.to_string(),
        };
        Ok(page)
    }

    /// Response with the changes that [`ChangesPage::select`] has returned.
    pub(crate) fn into_response(self, page: Changes, id: impl Fn(u64) -> Id) -> ChangesResponse {
        let mut response = self.response;
        for (number, kind) in page {
            let list = match kind {
                ChangeKind::Created => &mut response.created,
                ChangeKind::Updated => &mut response.updated,
                ChangeKind::Destroyed => &mut response.destroyed,
            };
            list.push(id(number));
        }
        response
    }
}
