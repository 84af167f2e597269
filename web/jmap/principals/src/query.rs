//! `Principal/query` and `Principal/queryChanges` (RFC 9670 §2.4 and §2.5).

use std::cmp::Ordering;

use futures::future::try_join_all;
use mailrook_jmap::{
    Arguments, CallContext, Comparator, Filter, Id, Invocation, MethodError, MethodErrorType,
    QueryArguments, QueryChangesArguments, QueryChangesResponse, QueryResponse,
};
use mailrook_store_api::{StoreError, meta::AccountRecord};
use mailrook_types::Address;

use crate::{
    PrincipalMethods,
    condition::{Condition, Resolved, TERMS_MAX, flatten},
    principal::Principal,
    read_error,
    view::View,
};

/// Maximum number of account ids in a filter.
const ACCOUNT_IDS_MAX: usize = 1_000;

/// Number of principals after which a search yields to other tasks.
const PRINCIPALS_AT_ONCE: usize = 4_096;

/// Query that is ready to run.
struct Search<'a> {
    view: View,
    filter: Option<&'a Filter<Condition>>,
    resolved: Resolved,
    /// First word of the filter, by which matches are ranked.
    word: Option<&'a str>,
    /// State string covering the listable principals and the accounts that were found by address.
    state: String,
}

/// Text to sort by, and true for ascending order.
type SortKey = (fn(&Principal) -> &str, bool);

impl PrincipalMethods {
    pub(crate) async fn query(
        &self,
        mut arguments: Arguments,
        context: &CallContext,
    ) -> Result<Invocation, MethodError> {
        let query: QueryArguments<Condition> = QueryArguments::take(&mut arguments)?;
        arguments.finish()?;
        let sort = sort_keys(&query.sort)?;
        let search = self.prepare(context, &query.account_id, query.filter.as_ref());
        let search = search.await?;
        let mut found = search.run().await;
        if !sort.is_empty() {
            found.sort_by(|one, other| compare(&sort, one, other));
        } else if let Some(word) = search.word {
            found.sort_by_cached_key(|principal| search.rank(principal, word));
        }
        let position_of = |anchor: &Id| found.iter().position(|one| one.id == *anchor);
        let start = query.start(found.len(), position_of)?;
        // As many as one `Principal/get` accepts.
        let limit_max = context.limits.max_objects_in_get as u64;
        let asked = query.limit.filter(|limit| *limit <= limit_max);
        let page = found[start..].iter().take(asked.unwrap_or(limit_max) as usize);
        let response = QueryResponse {
            account_id: query.account_id.clone(),
            query_state: search.state.clone(),
            can_calculate_changes: false,
            position: start as u64,
            ids: page.map(|principal| principal.id.clone()).collect(),
            total: query.calculate_total.then_some(found.len() as u64),
            limit: asked.is_none().then_some(limit_max),
        };
        Ok(Invocation::reply("Principal/query", &response))
    }

    /// Confirms that the results are unchanged. The directory keeps no history to list changes.
    pub(crate) async fn query_changes(
        &self,
        mut arguments: Arguments,
        context: &CallContext,
    ) -> Result<Invocation, MethodError> {
        let query: QueryChangesArguments<Condition> = QueryChangesArguments::take(&mut arguments)?;
        arguments.finish()?;
        sort_keys(&query.sort)?;
        let search = self.prepare(context, &query.account_id, query.filter.as_ref());
        let search = search.await?;
        if query.since_query_state != search.state {
            return Err(MethodErrorType::CannotCalculateChanges.into());
        }
        let total = match query.calculate_total {
            true => Some(search.run().await.len() as u64),
            false => None,
        };
        let response = QueryChangesResponse {
            account_id: query.account_id.clone(),
            old_query_state: search.state.clone(),
            new_query_state: search.state,
            total,
            removed: Vec::new(),
            added: Vec::new(),
        };
        Ok(Invocation::reply("Principal/queryChanges", &response))
    }

    async fn prepare<'a>(
        &self,
        context: &CallContext,
        account: &Id,
        filter: Option<&'a Filter<Condition>>,
    ) -> Result<Search<'a>, MethodError> {
        let mut conditions = Vec::new();
        let terms = filter.map_or(0, |filter| flatten(filter, &mut conditions));
        let account_ids: usize = conditions.iter().map(|one| one.account_count()).sum();
        if terms > TERMS_MAX || account_ids > ACCOUNT_IDS_MAX {
            let text = format!(
                "filter exceeds {TERMS_MAX} conditions and words, or {ACCOUNT_IDS_MAX} account ids"
            );
            return Err(MethodError::new(MethodErrorType::UnsupportedFilter, text));
        }
        let mut view = self.view(context, account).await?;
        let mut state = view.state.clone();
        let mut resolved = Resolved::new(&conditions, context);
        let addresses: Vec<&Address> = conditions.iter().flat_map(|one| one.addresses()).collect();
        let lookups = try_join_all(addresses.iter().map(|of| self.enabled_account(of)));
        let records = lookups.await.map_err(read_error)?;
        for (address, record) in addresses.into_iter().zip(records) {
            let Some(record) = record else { continue };
            let principal = Principal::individual(record.id, &record.address);
            state = format!("{state}.{}", principal.id);
            resolved.addresses.insert(address.clone(), record.id);
            view.include(principal);
        }
        Ok(Search {
            view,
            filter,
            resolved,
            word: conditions.into_iter().find_map(|one| one.words().next()),
            state,
        })
    }

    /// Finds the account with an address in any domain, as IMAP's `SETACL` does.
    async fn enabled_account(
        &self,
        address: &Address,
    ) -> Result<Option<Box<AccountRecord>>, StoreError> {
        let address = self.directory.canonical_address(address).await?;
        let record = self.directory.account_by_address(&address).await?;
        Ok(record.filter(|record| record.enabled))
    }
}

impl Search<'_> {
    /// Returns the matches: first the domain's principals, sorted by name, then the unlisted ones.
    async fn run(&self) -> Vec<&Principal> {
        let mut found = Vec::new();
        for part in self.view.parts() {
            for batch in part.chunks(PRINCIPALS_AT_ONCE) {
                found.extend(batch.iter().filter(|principal| self.matches(principal)));
                tokio::task::yield_now().await;
            }
        }
        found
    }

    fn matches(&self, principal: &Principal) -> bool {
        let holds = |condition: &Condition| condition.holds(principal, &self.resolved);
        self.filter.is_none_or(|filter| filter.matches(&holds))
    }

    /// Quality of a match; lower is better.
    fn rank(&self, principal: &Principal, word: &str) -> u8 {
        let (name, email) = (principal.folded_name(), &*principal.folded_email);
        let local_part = email.rsplit_once('@').map_or(email, |(local, _)| local);
        let name = if name == email { local_part } else { name };
        let mut named = self.resolved.addresses.values();
        let starts_a_word = |text: &str| {
            let mut words = text.split(|character: char| !character.is_alphanumeric());
            words.any(|one| one.starts_with(word))
        };
        if named.any(|account| principal.account == Some(*account)) {
            0
        } else if name.starts_with(word) || email.starts_with(word) {
            1
        } else if starts_a_word(name) || starts_a_word(local_part) {
            2
        } else if name.contains(word) || local_part.contains(word) {
            3
        } else {
            4
        }
    }
}

fn sort_keys(sort: &[Comparator]) -> Result<Vec<SortKey>, MethodError> {
    let key = |by: &Comparator| {
        let text: fn(&Principal) -> &str = match by.property.as_str() {
            "name" => Principal::folded_name,
            "email" => |principal| &principal.folded_email,
            other => {
                let text = format!("principals cannot be sorted by \"{other}\"");
                return Err(MethodError::new(MethodErrorType::UnsupportedSort, text));
            }
        };
        Ok((text, by.is_ascending))
    };
    sort.iter().map(key).collect()
}

fn compare(sort: &[SortKey], one: &Principal, other: &Principal) -> Ordering {
    let mut orders = sort.iter().map(|(text, is_ascending)| match is_ascending {
        true => text(one).cmp(text(other)),
        false => text(other).cmp(text(one)),
    });
    orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
}
