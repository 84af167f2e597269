//! Typed access to the directory's tables.

mod cluster;
mod delegation;
mod domain_aliases;
mod domain_limits;
mod policies;
mod postmaster;
mod subaddresses;

use std::ops::ControlFlow;

use mailrook_kv::{
    AnswerBudget, KeySpace, KvError, ReadView, ScanDirection, StateView, decode, encode, prefix_end,
};
use mailrook_types::{AccountId, Address, Domain, ShardId, StoreClientId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    AccountMove, AccountRecord, AliasRecord, BackendRecord, DomainRecord, MetaReply,
    PendingAccountRemoval, SecondFactor, SharedScript, key,
};

/// Stored value with its version, which postcard writes as the first byte.
#[derive(Serialize, Deserialize)]
enum Stored<T> {
    /// Version 1, in use since the first release.
    V1(T),
}

/// Domain with the number of its accounts and aliases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DomainRow {
    pub(crate) record: DomainRecord,
    pub(crate) accounts: u64,
    pub(crate) aliases: u64,
}

pub(crate) use cluster::{JoinTokenRow, NodeRow};
pub(crate) use domain_aliases::in_domain;
pub(crate) use domain_limits::QuotaTotals;
pub(crate) use postmaster::{default_alias_key, postmaster_of};

/// Cached replies of an operation sequence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CachedRepliesRow {
    /// Lowest operation that is accepted.
    pub(crate) lowest: u64,
    pub(crate) last_used_ms: i64,
    /// Replies by operation number, ascending.
    pub(crate) kept: Vec<(u64, MetaReply)>,
}

/// Time at which a sequence's cached replies expire, unless it was used since.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CachedRepliesExpiry {
    pub(crate) expires_ms: i64,
    pub(crate) client: StoreClientId,
    pub(crate) sequence: u64,
}

/// Last requested move of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastAccountMove {
    pub(crate) id: u64,
    /// True if the account has ever moved, by this move or an earlier one.
    pub(crate) has_moved: bool,
}

/// Reference to an address from an alias or a catch-all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Referrer {
    /// Target address as spelled in the alias or catch-all, possibly with a subaddress.
    pub(crate) target: Address,
    pub(crate) from: ReferrerKind,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReferrerKind {
    Alias(Address),
    CatchAll(Domain),
}

/// Read access to the tables.
#[derive(Clone, Copy)]
pub(crate) struct Tables<'a>(pub(crate) &'a dyn ReadView);

impl Tables<'_> {
    fn get<T: DeserializeOwned>(&self, key: &[u8]) -> Result<Option<T>, KvError> {
        let Some(bytes) = self.0.get(KeySpace::Index, key)? else {
            return Ok(None);
        };
        let Stored::V1(value) = decode(&bytes)?;
        Ok(Some(value))
    }

    /// Values of up to `limit` keys with `prefix`, from `start` on.
    fn list<T: DeserializeOwned>(
        &self,
        prefix: &[u8],
        start: &[u8],
        limit: usize,
    ) -> Result<Vec<T>, KvError> {
        self.list_within(prefix, start, limit, AnswerBudget::unbounded())
    }

    /// Like `list`, but also limited by the size of an answer.
    fn list_within<T: DeserializeOwned>(
        &self,
        prefix: &[u8],
        start: &[u8],
        limit: usize,
        mut room: AnswerBudget,
    ) -> Result<Vec<T>, KvError> {
        let mut found = Vec::new();
        let mut broken = None;
        if limit > 0 {
            let start = start.max(prefix);
            let end = prefix_end(prefix);
            self.0.scan(
                KeySpace::Index,
                start,
                &end,
                ScanDirection::Forward,
                &mut |_, value| {
                    if !room.try_reserve(value.len()) {
                        return ControlFlow::Break(());
                    }
                    match decode(value) {
                        Ok(Stored::V1(value)) => found.push(value),
                        Err(error) => broken = Some(error),
                    }
                    if broken.is_none() && found.len() < limit {
                        ControlFlow::Continue(())
                    } else {
                        ControlFlow::Break(())
                    }
                },
            )?;
        }
        broken.map_or(Ok(found), |error| Err(error.into()))
    }

    pub(crate) fn counter(&self, name: &str) -> Result<u64, KvError> {
        Ok(self.get(&key::counter(name))?.unwrap_or(0))
    }

    pub(crate) fn domain(&self, domain: &Domain) -> Result<Option<DomainRow>, KvError> {
        self.get(&key::domain(domain))
    }

    pub(crate) fn domains(
        &self,
        after: Option<&Domain>,
        limit: usize,
    ) -> Result<Vec<DomainRow>, KvError> {
        let start = after.map(|domain| key_after(key::domain(domain))).unwrap_or_default();
        self.list(&key::all_domains(), &start, limit)
    }

    pub(crate) fn account(&self, id: AccountId) -> Result<Option<AccountRecord>, KvError> {
        self.get(&key::account(id))
    }

    /// Looks up the account with exactly this address, case-insensitively.
    pub(crate) fn account_by_address(
        &self,
        address: &Address,
    ) -> Result<Option<AccountRecord>, KvError> {
        let Some(id) = self.get(&key::address(address))? else {
            return Ok(None);
        };
        self.known_account(id).map(Some)
    }

    fn known_account(&self, id: AccountId) -> Result<AccountRecord, KvError> {
        self.account(id)?
            .ok_or_else(|| KvError::Damaged(format!("account {id} has an address but no record")))
    }

    /// Lists accounts, up to the response size limit.
    pub(crate) fn accounts(
        &self,
        domain: Option<&Domain>,
        after: Option<&Address>,
        limit: usize,
    ) -> Result<Vec<AccountRecord>, KvError> {
        let start = after.map(|address| key_after(key::address(address))).unwrap_or_default();
        let ids: Vec<AccountId> = self.list(&key::addresses_of(domain), &start, limit)?;
        let mut room = AnswerBudget::default();
        let mut accounts = Vec::new();
        for id in ids {
            let account = self.known_account(id)?;
            if !room.try_reserve(encode(&account).len()) {
                break;
            }
            accounts.push(account);
        }
        Ok(accounts)
    }

    /// Oldest account of all domains.
    pub(crate) fn oldest_account(&self) -> Result<Option<AccountRecord>, KvError> {
        Ok(self.list(&key::all_accounts(), &[], 1)?.pop())
    }

    pub(crate) fn second_factor(
        &self,
        account: AccountId,
    ) -> Result<Option<SecondFactor>, KvError> {
        self.get(&key::second_factor(account))
    }

    /// True if an enabled account has a foreign password, or if logins are proxied to an external
    /// back end.
    pub(crate) fn needs_plaintext_passwords(&self) -> Result<bool, KvError> {
        let first: Vec<AccountId> = self.list(&key::all_foreign_passwords(), &[], 1)?;
        if !first.is_empty() {
            return Ok(true);
        }
        let backends: Vec<BackendRecord> = self.list(&key::backend(""), &[], usize::MAX)?;
        let gets_logins = |known: &BackendRecord| known.is_in_use() && known.backend.takes_logins();
        Ok(backends.iter().any(gets_logins))
    }

    /// Accounts whose password only this back end knows.
    pub(crate) fn accounts_with_password_at(&self, name: &str) -> Result<Vec<AccountId>, KvError> {
        let all: Vec<(AccountId, String)> =
            self.list(&key::all_passwords_at_backends(), &[], usize::MAX)?;
        let there = all.into_iter().filter(|(_, backend)| backend == name);
        Ok(there.map(|(account, _)| account).collect())
    }

    /// Returns the account in a revocation log entry, if the ring buffer still contains that entry.
    pub(crate) fn revocation(&self, number: u64) -> Result<Option<AccountId>, KvError> {
        let entry: Option<(u64, AccountId)> = self.get(&key::revocation(number))?;
        Ok(entry.and_then(|(stored, account)| (stored == number).then_some(account)))
    }

    pub(crate) fn alias(&self, address: &Address) -> Result<Option<AliasRecord>, KvError> {
        self.get(&key::alias(address))
    }

    /// Lists aliases, up to the response size limit.
    pub(crate) fn aliases(
        &self,
        domain: Option<&Domain>,
        after: Option<&Address>,
        limit: usize,
    ) -> Result<Vec<AliasRecord>, KvError> {
        let start = after.map(|address| key_after(key::alias(address))).unwrap_or_default();
        self.list_within(&key::aliases_of(domain), &start, limit, AnswerBudget::default())
    }

    /// Shards with their number of accounts, ascending.
    pub(crate) fn shards(&self) -> Result<Vec<(ShardId, u64)>, KvError> {
        self.list(&key::all_shards(), &[], usize::MAX)
    }

    pub(crate) fn grant(&self, nonce: &[u8; 16]) -> Result<Option<StoreClientId>, KvError> {
        self.get(&key::grant_by_nonce(nonce))
    }

    pub(crate) fn grant_nonce(&self, id: StoreClientId) -> Result<Option<[u8; 16]>, KvError> {
        self.get(&key::grant_by_id(id))
    }

    pub(crate) fn setting(&self, name: &str) -> Result<Option<Vec<u8>>, KvError> {
        self.get(&key::setting(name))
    }

    pub(crate) fn cached_replies(
        &self,
        client: StoreClientId,
        sequence: u64,
    ) -> Result<Option<CachedRepliesRow>, KvError> {
        self.get(&key::cached_replies(client, sequence))
    }

    /// Up to `limit` cached replies with the earliest expiry.
    pub(crate) fn next_expiring_replies(
        &self,
        limit: usize,
    ) -> Result<Vec<CachedRepliesExpiry>, KvError> {
        self.list(&key::all_cached_replies_expiries(), &[], limit)
    }

    /// Pending removals, ascending by account.
    pub(crate) fn removals(
        &self,
        after: Option<AccountId>,
        limit: usize,
    ) -> Result<Vec<PendingAccountRemoval>, KvError> {
        let start = after.map(|id| key_after(key::removal(id))).unwrap_or_default();
        self.list(&key::all_removals(), &start, limit)
    }

    pub(crate) fn account_move(&self, id: u64) -> Result<Option<AccountMove>, KvError> {
        self.get(&key::account_move(id))
    }

    /// Account moves with ids above `after`.
    pub(crate) fn account_moves(
        &self,
        after: u64,
        limit: usize,
    ) -> Result<Vec<AccountMove>, KvError> {
        let start = key_after(key::account_move(after));
        self.list(&key::all_account_moves(), &start, limit)
    }

    /// Account moves that have not ended.
    pub(crate) fn pending_moves(
        &self,
        after: u64,
        limit: usize,
    ) -> Result<Vec<AccountMove>, KvError> {
        let (mut found, mut after) = (Vec::new(), after);
        // Usually there are no pending moves, and rarely many.
        while self.counter(key::MOVES_PENDING)? > 0 && found.len() < limit {
            let page = self.account_moves(after, limit)?;
            let Some(last) = page.last() else { break };
            after = last.id;
            found.extend(page.into_iter().filter(|of| !of.state.is_over()));
        }
        found.truncate(limit);
        Ok(found)
    }

    /// Sieve scripts of a domain or of the site, ascending by name.
    pub(crate) fn shared_scripts(
        &self,
        domain: Option<&Domain>,
    ) -> Result<Vec<SharedScript>, KvError> {
        self.list(&key::shared_script(domain, ""), &[], usize::MAX)
    }

    pub(crate) fn backend(&self, name: &str) -> Result<Option<BackendRecord>, KvError> {
        self.get(&key::backend(name))
    }

    /// Lists back ends, up to the response size limit.
    pub(crate) fn backends(&self, after: Option<&str>) -> Result<Vec<BackendRecord>, KvError> {
        let start = after.map(|name| key_after(key::backend(name))).unwrap_or_default();
        self.list_within(&key::backend(""), &start, usize::MAX, AnswerBudget::default())
    }

    pub(crate) fn last_move(&self, account: AccountId) -> Result<Option<LastAccountMove>, KvError> {
        self.get(&key::last_move(account))
    }

    /// Pending move of an account, if there is one.
    pub(crate) fn pending_move(&self, account: AccountId) -> Result<Option<AccountMove>, KvError> {
        let mut next = self.last_move(account)?.map(|last| last.id);
        // A move that was cancelled while it waited leaves the earlier one pending. Each refers to a lower id.
        while let Some(id) = next {
            match self.account_move(id)? {
                Some(of) if !of.state.is_over() => return Ok(Some(of)),
                over => next = over.and_then(|of| of.previous_move),
            }
        }
        Ok(None)
    }

    /// Returns up to `limit` references to `target`, and to those of its subaddresses that are not
    /// accounts or aliases themselves.
    pub(crate) fn referrers(
        &self,
        target: &Address,
        limit: usize,
    ) -> Result<Vec<Referrer>, KvError> {
        let mut found = self.list(&key::referrers_of(target), &[], limit)?;
        for delimiter in self.delimiters()?.chars() {
            let below = key::referrers_below(target, delimiter);
            let candidates: Vec<Referrer> = self.list(&below, &[], limit - found.len())?;
            for referrer in candidates {
                if self.account_by_address(&referrer.target)?.is_none()
                    && self.alias(&referrer.target)?.is_none()
                    && (delimiter == '+' || self.detail_for(&referrer.target, target)?.is_some())
                {
                    found.push(referrer);
                }
            }
        }
        Ok(found)
    }
}

/// Smallest key above `key`.
fn key_after(mut key: Vec<u8>) -> Vec<u8> {
    key.push(0);
    key
}

pub(crate) fn put<T: Serialize>(view: &mut StateView<'_>, key: Vec<u8>, value: &T) {
    view.put(KeySpace::Index, key, encode(&Stored::V1(value)));
}

pub(crate) fn delete(view: &mut StateView<'_>, key: Vec<u8>) {
    view.delete(KeySpace::Index, key);
}
