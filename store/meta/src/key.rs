//! Key layout of the directory's store. All keys are in [`KeySpace::Index`](mailrook_kv::KeySpace::Index).
//!
//! | table | key | value |
//! |---|---|---|
//! | counters | `01` name | number |
//! | domains | `02` domain | `DomainRow` |
//! | addresses | `03` domain `00` local | account id |
//! | accounts | `04` id | `AccountRecord` |
//! | aliases | `05` domain `00` local | `AliasRecord` |
//! | accounts of a domain by age | `06` domain `00` id | account id |
//! | shards | `07` shard | shard, number of accounts |
//! | grants by nonce | `08` nonce | client id |
//! | grants by id | `09` client id | nonce |
//! | settings | `0a` name | bytes |
//! | referrers | `0b` target's domain `00` local `00` referrer | `Referrer` |
//! | removals | `0c` account | `PendingAccountRemoval` |
//! | cached replies | `0d` client sequence | `CachedRepliesRow` |
//! | cached replies by expiry | `0e` time client sequence | `CachedRepliesExpiry` |
//! | nodes | `0f` id | `NodeRow` |
//! | members by name | `10` name | node id |
//! | join tokens | `11` hash | `JoinTokenRow` |
//! | placement | `12` shard | `ShardPlacement` |
//! | cluster-wide records | `13` name | `ClusterSettings`, `ShardSlotMap`, `SlotMove`, `ClusterCaRecord`, `CaKeyPair` |
//! | account moves | `14` id | `AccountMove` |
//! | last move of an account | `15` account | `LastAccountMove` |
//! | second factors | `16` account | `SecondFactor` |
//! | revocation log | `17` number modulo the ring's size | number, account id |
//! | Sieve scripts | `18` domain `00` name; no domain for the site | `SharedScript` |
//! | back ends | `19` name | `BackendRecord` |
//! | policy records | `1a` kind owner target name | `PolicyRecord` |
//! | policy records by subject | `1b` subject, key of the record | `PolicyKey` |
//! | quota totals of domains with a storage limit | `1c` domain | `QuotaTotals` |
//! | policy log | `1d` kind, number modulo the ring's size | `PolicyLogEntry` |
//! | accounts that rule out SCRAM | `28` account | account id |
//! | passwords at back ends | `29` account | account id, name of the back end |
//!
//! Local parts are lower-cased in keys only; records keep the original spelling. Lower-casing can
//! exceed the length limit of an address, so a key is never parsed as an address. Neither domains
//! nor local parts contain a NUL. Numbers are big-endian, so that their bytes sort like their
//! values.

use mailrook_types::{AccountId, Address, Domain, NodeId, ShardId, StoreClientId};

use crate::{PolicyKey, PolicyKind, PolicySubject};

const COUNTER: u8 = 1;
const DOMAIN: u8 = 2;
const ADDRESS: u8 = 3;
const ACCOUNT: u8 = 4;
const ALIAS: u8 = 5;
const ACCOUNT_BY_AGE: u8 = 6;
const SHARD: u8 = 7;
const GRANT_NONCE: u8 = 8;
const GRANT_ID: u8 = 9;
const SETTING: u8 = 10;
const REFERRER: u8 = 11;
const REMOVAL: u8 = 12;
const CACHED_REPLIES: u8 = 13;
const CACHED_REPLIES_EXPIRY: u8 = 14;
const NODE: u8 = 15;
const NODE_NAME: u8 = 16;
const JOIN_TOKEN: u8 = 17;
const PLACEMENT: u8 = 18;
const CLUSTER: u8 = 19;
const ACCOUNT_MOVE: u8 = 20;
const LAST_MOVE: u8 = 21;
const SECOND_FACTOR: u8 = 22;
const REVOCATION: u8 = 23;
const SHARED_SCRIPT: u8 = 24;
const BACKEND: u8 = 25;
const POLICY: u8 = 26;
const POLICY_REFERENCE: u8 = 27;
const QUOTA_TOTALS: u8 = 28;
const POLICY_LOG: u8 = 29;
const FOREIGN_PASSWORD: u8 = 40;
const PASSWORD_AT_BACKEND: u8 = 41;

/// Record of the [`ClusterSettings`](crate::ClusterSettings).
pub(crate) const SETTINGS: &str = "settings";
/// Record of the [`ShardSlotMap`](crate::ShardSlotMap).
pub(crate) const SLOTS: &str = "slots";
/// Record of the [`SlotMove`](crate::SlotMove) that is in progress.
pub(crate) const SLOT_MOVE: &str = "slot-move";
/// Record of the [`ClusterCaRecord`](crate::ClusterCaRecord).
pub(crate) const CA: &str = "ca";
/// Record of the next signing CA during a rotation.
pub(crate) const CA_SUCCESSOR: &str = "ca-successor";

/// Counter of account ids.
pub(crate) const NEXT_ACCOUNT: &str = "account";
/// Counter of client ids.
pub(crate) const NEXT_CLIENT: &str = "client";
/// Counter of slot moves.
pub(crate) const NEXT_SLOT_MOVE: &str = "slot-move";
/// Counter of account moves.
pub(crate) const NEXT_ACCOUNT_MOVE: &str = "account-move";
/// Number of pending account moves.
pub(crate) const MOVES_PENDING: &str = "account-moves-pending";
/// ID up to which finished account moves were last scanned for deletion.
pub(crate) const MOVES_LOOKED_AT: &str = "account-moves-looked-at";
/// Counter of the revocation log's entries.
pub(crate) const LAST_REVOCATION: &str = "revocation";
/// Number of back ends.
pub(crate) const BACKENDS: &str = "backends";
/// Counter of the directory's changes.
pub(crate) const REVISION: &str = "revision";

fn tagged(tag: u8, rest: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + rest.len());
    key.push(tag);
    key.extend_from_slice(rest);
    key
}

/// Returns an address's canonical form in storage keys: `domain 00 local`, with the local part in
/// lower case.
///
/// Unicode's stability policy guarantees that the lower case of an assigned character never changes.
pub(crate) fn folded(address: &Address) -> Vec<u8> {
    let mut key = domain_prefix(&address.domain);
    key.extend_from_slice(address.local.to_lowercase().as_str().as_bytes());
    key
}

fn domain_prefix(domain: &Domain) -> Vec<u8> {
    let mut key = domain.as_str().as_bytes().to_vec();
    key.push(0);
    key
}

pub(crate) fn quota_totals(domain: &Domain) -> Vec<u8> {
    tagged(QUOTA_TOTALS, domain.as_str().as_bytes())
}

pub(crate) fn counter(name: &str) -> Vec<u8> {
    tagged(COUNTER, name.as_bytes())
}

pub(crate) fn domain(domain: &Domain) -> Vec<u8> {
    tagged(DOMAIN, domain.as_str().as_bytes())
}

pub(crate) fn all_domains() -> Vec<u8> {
    vec![DOMAIN]
}

pub(crate) fn address(address: &Address) -> Vec<u8> {
    tagged(ADDRESS, &folded(address))
}

/// Prefix of the accounts or aliases of one domain or of all.
pub(crate) fn addresses_of(domain: Option<&Domain>) -> Vec<u8> {
    tagged(ADDRESS, &domain.map(domain_prefix).unwrap_or_default())
}

pub(crate) fn account(id: AccountId) -> Vec<u8> {
    tagged(ACCOUNT, &id.0.to_be_bytes())
}

pub(crate) fn all_accounts() -> Vec<u8> {
    vec![ACCOUNT]
}

pub(crate) fn alias(address: &Address) -> Vec<u8> {
    tagged(ALIAS, &folded(address))
}

pub(crate) fn aliases_of(domain: Option<&Domain>) -> Vec<u8> {
    tagged(ALIAS, &domain.map(domain_prefix).unwrap_or_default())
}

pub(crate) fn account_by_age(domain: &Domain, id: AccountId) -> Vec<u8> {
    let mut key = accounts_by_age(domain);
    key.extend_from_slice(&id.0.to_be_bytes());
    key
}

pub(crate) fn accounts_by_age(domain: &Domain) -> Vec<u8> {
    tagged(ACCOUNT_BY_AGE, &domain_prefix(domain))
}

pub(crate) fn shard(shard: ShardId) -> Vec<u8> {
    tagged(SHARD, &shard.0.to_be_bytes())
}

pub(crate) fn all_shards() -> Vec<u8> {
    vec![SHARD]
}

pub(crate) fn grant_by_nonce(nonce: &[u8; 16]) -> Vec<u8> {
    tagged(GRANT_NONCE, nonce)
}

pub(crate) fn grant_by_id(id: StoreClientId) -> Vec<u8> {
    tagged(GRANT_ID, &id.0.to_be_bytes())
}

pub(crate) fn setting(name: &str) -> Vec<u8> {
    tagged(SETTING, name.as_bytes())
}

pub(crate) fn removal(id: AccountId) -> Vec<u8> {
    tagged(REMOVAL, &id.0.to_be_bytes())
}

pub(crate) fn cached_replies(client: StoreClientId, sequence: u64) -> Vec<u8> {
    let mut key = tagged(CACHED_REPLIES, &client.0.to_be_bytes());
    key.extend_from_slice(&sequence.to_be_bytes());
    key
}

pub(crate) fn cached_replies_expiry(time_ms: i64, client: StoreClientId, sequence: u64) -> Vec<u8> {
    // The flipped sign bit sorts negative times before positive ones.
    let time = time_ms.cast_unsigned() ^ (1 << 63);
    let mut key = tagged(CACHED_REPLIES_EXPIRY, &time.to_be_bytes());
    key.extend_from_slice(&client.0.to_be_bytes());
    key.extend_from_slice(&sequence.to_be_bytes());
    key
}

pub(crate) fn all_cached_replies_expiries() -> Vec<u8> {
    vec![CACHED_REPLIES_EXPIRY]
}

pub(crate) fn all_removals() -> Vec<u8> {
    vec![REMOVAL]
}

pub(crate) fn node(id: NodeId) -> Vec<u8> {
    tagged(NODE, &id.0.to_be_bytes())
}

pub(crate) fn all_nodes() -> Vec<u8> {
    vec![NODE]
}

pub(crate) fn all_node_names() -> Vec<u8> {
    vec![NODE_NAME]
}

/// Key of a node's name, which must be in lower case.
pub(crate) fn node_name(name: &str) -> Vec<u8> {
    tagged(NODE_NAME, name.as_bytes())
}

pub(crate) fn join_token(secret_hash: &[u8; 32]) -> Vec<u8> {
    tagged(JOIN_TOKEN, secret_hash)
}

pub(crate) fn all_join_tokens() -> Vec<u8> {
    vec![JOIN_TOKEN]
}

pub(crate) fn placement(shard: ShardId) -> Vec<u8> {
    tagged(PLACEMENT, &shard.0.to_be_bytes())
}

pub(crate) fn all_placements() -> Vec<u8> {
    vec![PLACEMENT]
}

pub(crate) fn cluster(what: &str) -> Vec<u8> {
    tagged(CLUSTER, what.as_bytes())
}

pub(crate) fn account_move(id: u64) -> Vec<u8> {
    tagged(ACCOUNT_MOVE, &id.to_be_bytes())
}

pub(crate) fn all_account_moves() -> Vec<u8> {
    vec![ACCOUNT_MOVE]
}

pub(crate) fn last_move(account: AccountId) -> Vec<u8> {
    tagged(LAST_MOVE, &account.0.to_be_bytes())
}

pub(crate) fn foreign_password(account: AccountId) -> Vec<u8> {
    tagged(FOREIGN_PASSWORD, &account.0.to_be_bytes())
}

pub(crate) fn all_foreign_passwords() -> Vec<u8> {
    vec![FOREIGN_PASSWORD]
}

pub(crate) fn password_at_backend(account: AccountId) -> Vec<u8> {
    tagged(PASSWORD_AT_BACKEND, &account.0.to_be_bytes())
}

pub(crate) fn all_passwords_at_backends() -> Vec<u8> {
    vec![PASSWORD_AT_BACKEND]
}

pub(crate) fn second_factor(account: AccountId) -> Vec<u8> {
    tagged(SECOND_FACTOR, &account.0.to_be_bytes())
}

/// Key of a domain's or the site's Sieve script; with an empty name, the prefix of all of them.
pub(crate) fn shared_script(domain: Option<&Domain>, name: &str) -> Vec<u8> {
    let mut key = tagged(SHARED_SCRIPT, &domain.map_or(vec![0], domain_prefix));
    key.extend_from_slice(name.as_bytes());
    key
}

/// Key of a back end; with an empty name, the prefix of all of them.
pub(crate) fn backend(name: &str) -> Vec<u8> {
    tagged(BACKEND, name.as_bytes())
}

/// Name of the counter for the policy records of a given kind.
pub(crate) fn policy_count(kind: PolicyKind) -> String {
    format!("policies-{}", kind.0)
}

/// Returns a subject's canonical form in storage keys. No subject's form is a prefix of another's.
pub(crate) fn policy_subject(subject: &PolicySubject) -> Vec<u8> {
    match subject {
        PolicySubject::Site => vec![1],
        PolicySubject::Domain(domain) => tagged(2, &domain_prefix(domain)),
        PolicySubject::Account(id) => tagged(3, &id.0.to_be_bytes()),
        PolicySubject::Alias(address) => [tagged(4, &folded(address)), vec![0]].concat(),
    }
}

/// Key prefix of the policy records of a kind, or of those with one owner.
pub(crate) fn policies_of(kind: PolicyKind, owner: Option<&PolicySubject>) -> Vec<u8> {
    let mut key = vec![POLICY, kind.0];
    key.extend(owner.into_iter().flat_map(policy_subject));
    key
}

pub(crate) fn policy(of: &PolicyKey) -> Vec<u8> {
    let mut key = policies_of(of.kind, Some(&of.owner));
    key.extend(of.target.as_ref().map_or(vec![0], policy_subject));
    key.extend_from_slice(of.name.as_bytes());
    key
}

pub(crate) fn policy_references(subject: &PolicySubject) -> Vec<u8> {
    tagged(POLICY_REFERENCE, &policy_subject(subject))
}

pub(crate) fn policy_reference(subject: &PolicySubject, of: &PolicyKey) -> Vec<u8> {
    [policy_references(subject), policy(of)].concat()
}

/// Name of the counter for the entries in the log of a kind.
pub(crate) fn policy_log_count(kind: PolicyKind) -> String {
    format!("policy-log-{}", kind.0)
}

pub(crate) fn policy_log(kind: PolicyKind, number: u64) -> Vec<u8> {
    let mut key = vec![POLICY_LOG, kind.0];
    key.extend((number % crate::POLICY_LOG_ENTRIES).to_be_bytes());
    key
}

pub(crate) fn revocation(number: u64) -> Vec<u8> {
    tagged(REVOCATION, &(number % crate::REVOCATIONS_KEPT).to_be_bytes())
}

/// Key of a reference to `target`. `referrer` is the canonical address of an alias, or a domain's
/// key prefix for its catch-all.
pub(crate) fn referrer(target: &Address, referrer: &[u8]) -> Vec<u8> {
    let mut key = referrers_of(target);
    key.extend_from_slice(referrer);
    key
}

/// Key prefix of the aliases and catch-alls that point to any address in `domain`.
pub(crate) fn referrers_into(domain: &Domain) -> Vec<u8> {
    tagged(REFERRER, &domain_prefix(domain))
}

/// Key prefix of the aliases and catch-alls that point to exactly `target`.
pub(crate) fn referrers_of(target: &Address) -> Vec<u8> {
    let mut key = tagged(REFERRER, &folded(target));
    key.push(0);
    key
}

/// Key prefix of the aliases and catch-alls that point to a subaddress of `target`.
pub(crate) fn referrers_below(target: &Address, separator: char) -> Vec<u8> {
    let mut key = tagged(REFERRER, &folded(target));
    key.extend_from_slice(separator.encode_utf8(&mut [0; 4]).as_bytes());
    key
}

/// Referrer for a domain's catch-all. It is unique, as no local part is empty.
pub(crate) fn catch_all_referrer(domain: &Domain) -> Vec<u8> {
    domain_prefix(domain)
}
