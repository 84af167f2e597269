//! Typed call for each [`MetaQuery`], which documents the arguments and feature levels.
//!
//! The calls that take `after` return one page; [`meta_list`](crate::meta_list) reads all pages.

use mailrook_types::{AccountId, Address, Domain, NodeId, ShardId, calls};

use crate::{
    AccountAliases, AccountMove, AccountRecord, AliasRecord, BackendRecord, ClusterCaRecord,
    ClusterSettings, ClusterTrust, DomainRecord, LoginTarget, MetaAnswer, MetaQuery, NodeRecord,
    PendingAccountRemoval, PolicyDelta, PolicyKey, PolicyKind, PolicyRecord, PolicySelection,
    RecipientResolution, Revocations, SecondFactor, ShardPlacement, ShardSlotMap, SharedScript,
    SlotMove,
};

calls! {
    MetaQuery => MetaAnswer;

    /// Finds the recipients of an address.
    pub fn resolve(address: Address) -> RecipientResolution {
        MetaQuery::Resolve(address);
        MetaAnswer::Resolution(resolution) => resolution,
    }

    /// Finds the account or the back end for a login name.
    pub fn login(name: String) -> LoginTarget {
        MetaQuery::Login(name);
        MetaAnswer::Login(account) => account.map_or(LoginTarget::Unknown, LoginTarget::Account),
        MetaAnswer::BackendLogin { address, backend } => LoginTarget::Backend { address, backend },
    }

    /// Looks up an account by address.
    pub fn account(address: Address) -> Option<Box<AccountRecord>> {
        MetaQuery::Account(address);
        MetaAnswer::Account(record) => record,
    }

    /// Looks up an account by ID.
    pub fn account_by_id(id: AccountId) -> Option<Box<AccountRecord>> {
        MetaQuery::AccountById(id);
        MetaAnswer::Account(record) => record,
    }

    /// Reads a page of domains.
    pub fn domains(after: Option<Domain>, limit: u32) -> Vec<DomainRecord> {
        MetaQuery::Domains { after, limit };
        MetaAnswer::Domains(page) => page,
    }

    /// Reads a page of accounts.
    pub fn accounts(
        domain: Option<Domain>,
        after: Option<Address>,
        limit: u32,
    ) -> Vec<AccountRecord> {
        MetaQuery::Accounts { domain, after, limit };
        MetaAnswer::Accounts(page) => page,
    }

    /// Reads a page of aliases.
    pub fn aliases(domain: Option<Domain>, after: Option<Address>, limit: u32) -> Vec<AliasRecord> {
        MetaQuery::Aliases { domain, after, limit };
        MetaAnswer::Aliases(page) => page,
    }

    /// Lists the shards with their numbers of accounts.
    pub fn shards() -> Vec<(ShardId, u64)> {
        MetaQuery::Shards;
        MetaAnswer::Shards(shards) => shards,
    }

    /// Reads a cluster-wide setting.
    pub fn setting(name: String) -> Option<Vec<u8>> {
        MetaQuery::Setting(name);
        MetaAnswer::Setting(value) => value,
    }

    /// Reads a page of removed accounts that still have mail on their shards.
    pub fn removals(after: Option<AccountId>, limit: u32) -> Vec<PendingAccountRemoval> {
        MetaQuery::Removals { after, limit };
        MetaAnswer::Removals(page) => page,
    }

    /// Reads a page of nodes, including removed ones.
    pub fn nodes(after: Option<NodeId>, limit: u32) -> Vec<NodeRecord> {
        MetaQuery::Nodes { after, limit };
        MetaAnswer::Nodes(page) => page,
    }

    /// Looks up a current or removed node by ID.
    pub fn node_by_id(id: NodeId) -> Option<Box<NodeRecord>> {
        MetaQuery::NodeById(id);
        MetaAnswer::Node(record) => record,
    }

    /// Reads the placement of one group or of all.
    pub fn placement(shard: Option<ShardId>) -> Vec<ShardPlacement> {
        MetaQuery::Placement { shard };
        MetaAnswer::Placement(records) => records,
    }

    /// Reads the cluster's settings, including its feature level.
    pub fn cluster_settings() -> ClusterSettings {
        MetaQuery::ClusterSettings;
        MetaAnswer::ClusterSettings(settings) => settings,
    }

    /// Reads the map of table slots; `None` while there are no shards.
    pub fn slot_map() -> Option<Box<ShardSlotMap>> {
        MetaQuery::SlotMap;
        MetaAnswer::SlotMap(map) => map,
    }

    /// Reads the CAs with the signer's private key.
    pub fn cluster_ca() -> Option<Box<ClusterCaRecord>> {
        MetaQuery::ClusterCa;
        MetaAnswer::ClusterCa(record) => record,
    }

    /// Reads the trusted CAs without keys.
    pub fn cluster_trust() -> Option<Box<ClusterTrust>> {
        MetaQuery::ClusterTrust;
        MetaAnswer::ClusterTrust(trust) => trust,
    }

    /// Reads the slot move that is in progress.
    pub fn slot_move() -> Option<Box<SlotMove>> {
        MetaQuery::SlotMove;
        MetaAnswer::SlotMove(record) => record,
    }

    /// Checks whether a token admits a node, or has already admitted it.
    pub fn is_join_token_valid(secret_hash: [u8; 32], node: NodeId) -> bool {
        MetaQuery::IsJoinTokenValid { secret_hash, node };
        MetaAnswer::IsJoinTokenValid(is_valid) => is_valid,
    }

    /// Reads a page of account moves.
    pub fn account_moves(pending: bool, after: u64, limit: u32) -> Vec<AccountMove> {
        MetaQuery::AccountMoves { pending, after, limit };
        MetaAnswer::AccountMoves(page) => page,
    }

    /// Returns true if the account has ever moved, and its last move if that is still kept.
    pub fn last_account_move(account: AccountId) -> (bool, Option<Box<AccountMove>>) {
        MetaQuery::LastAccountMove(account);
        MetaAnswer::LastAccountMove { moved, last } => (moved, last),
    }

    /// Reads an account's second factor.
    pub fn second_factor(account: AccountId) -> Option<Box<SecondFactor>> {
        MetaQuery::SecondFactor(account);
        MetaAnswer::SecondFactor(factor) => factor,
    }

    /// Reads new entries of the revocation log.
    pub fn revocations(after: Option<u64>) -> Revocations {
        MetaQuery::Revocations { after };
        MetaAnswer::Revocations(log) => log,
    }

    /// Reads the Sieve scripts of a domain or of the site.
    pub fn shared_scripts(domain: Option<Domain>) -> Vec<SharedScript> {
        MetaQuery::SharedScripts(domain);
        MetaAnswer::SharedScripts(scripts) => scripts,
    }

    /// Looks up a back end by name.
    pub fn backend(name: String) -> Option<Box<BackendRecord>> {
        MetaQuery::Backend(name);
        MetaAnswer::Backend(record) => record,
    }

    /// Reads a page of back ends.
    pub fn backends(after: Option<String>) -> Vec<BackendRecord> {
        MetaQuery::Backends { after };
        MetaAnswer::Backends(page) => page,
    }

    /// Checks whether any login cannot use SCRAM.
    pub fn needs_plaintext_passwords() -> bool {
        MetaQuery::NeedsPlaintextPasswords;
        MetaAnswer::NeedsPlaintextPasswords(is_needed) => is_needed,
    }

    /// Reads a page of policy records.
    pub fn policies(selection: PolicySelection, after: Option<PolicyKey>) -> Vec<PolicyRecord> {
        MetaQuery::Policies { selection, after };
        MetaAnswer::Policies(page) => page,
    }

    /// Reads the changes to a kind of policy record, if its log has them all.
    pub fn policy_changes(kind: PolicyKind, since: Vec<u8>) -> Option<Box<PolicyDelta>> {
        MetaQuery::PolicyChanges { kind, since };
        MetaAnswer::PolicyChanges(delta) => delta,
    }

    /// Looks up a domain by name.
    pub fn domain(name: Domain) -> Option<DomainRecord> {
        MetaQuery::Domain(name);
        MetaAnswer::Domains(mut found) => found.pop(),
    }

    /// Maps an address in an alias domain to the address under which it is stored.
    pub fn canonical_address(address: Address) -> Address {
        MetaQuery::CanonicalAddress(address);
        MetaAnswer::Address(address) => address,
    }

    /// Lists the aliases that lead to an account.
    pub fn account_aliases(account: AccountId) -> Option<Box<AccountAliases>> {
        MetaQuery::AccountAliases(account);
        MetaAnswer::AccountAliases(aliases) => aliases,
    }

    /// Lists the aliases through which mail for an address is expanded.
    pub fn traversed_aliases(address: Address) -> Vec<Address> {
        MetaQuery::TraversedAliases(address);
        MetaAnswer::Addresses(aliases) => aliases,
    }
}
