//! Deterministic state machine of the meta group: the directory (domains, accounts, aliases, credentials, back ends), the nodes,
//! the placement of accounts on shards and of shards on nodes, client ids, and settings.
//!
//! *Architecture Invariant:* this crate knows no Raft, no sockets, no clock and no randomness, and it hashes no
//! password: verifiers are opaque bytes to it.

mod account_move;
mod answer;
mod backend;
mod calls;
mod cluster;
mod command;
mod domain_alias;
mod domain_limits;
mod encoding;
mod foreign_password;
mod former_owner;
mod home;
mod key;
mod log_entry;
mod node;
mod placement;
mod policy;
mod policy_log;
mod query;
mod reply;
mod required_feature;
mod resolve;
mod restored_cluster;
mod revocations;
mod second_factor;
mod shared_scripts;
mod state_machine;
mod tables;
mod transaction;

pub use account_move::{
    AccountCopyProgress, AccountMove, AccountMoveState, FINISHED_MOVES_KEPT, MOVES_PER_COMMAND_MAX,
    PENDING_MOVES_MAX, SETTING_MOVE_RATE, SETTING_MOVES_PAUSED,
};
pub use answer::{LIST_MAX, SENDERS_MAX, answer_query, directory_revision};
pub use backend::{
    BACKEND_BYTES_MAX, BACKEND_LOGIN_BYTES_MAX, BACKEND_NAME_BYTES_MAX, BACKENDS_MAX, Backend,
    BackendCredentials, BackendDelivery, BackendEndpoint, BackendRecord, BackendSecret, BackendTls,
    ClientAddressForwarding, DeliveryProtocol, MasterLoginStyle,
};
pub use calls::{MetaCommandCall, MetaQueryCall, meta_command, meta_list, meta_query};
pub use cluster::{
    CaKeyPair, ClusterCaRecord, ClusterSettings, ClusterTrust, PrivateKeyPem,
    SETTING_PREFERRED_ZONE, SETTING_UPGRADE_PROGRESS,
};
pub use command::{
    AccountRecord, AliasRecord, Credential, CredentialScope, DomainRecord, IDS_SKIPPED,
    IdempotentMetaCommand, MetaCommand, NewAccount, PendingAccountRemoval,
};
pub use domain_alias::{
    DOMAIN_ALIASES_MAX, DomainAliasRefusal, DomainRenameStep, RENAME_STEP_RECORDS,
};
pub use domain_limits::DomainLimits;
pub use foreign_password::{ForeignPassword, inherited_verifier};
pub use former_owner::FormerOwner;
pub use home::{AccountHome, ExternalHome, ExternalRecipient};
pub use log_entry::decode_log_command;
pub use node::{FeatureLevels, NodeDescription, NodeRecord, NodeState, StorelessNodeRoles};
pub use placement::{SLOTS_PER_MOVE_MAX, ShardPlacement, ShardSlotMap, SlotMove, TABLE_SLOTS};
pub use policy::{
    POLICIES_MAX, POLICY_BYTES_MAX, POLICY_CHANGES_MAX, POLICY_NAME_BYTES_MAX, PolicyChange,
    PolicyKey, PolicyKind, PolicyRecord, PolicySelection, PolicySubject,
};
pub use policy_log::{POLICY_LOG_ENTRIES, PolicyDelta};
pub use query::{
    AccountAliases, LocalRecipient, LoginAccount, LoginTarget, MetaAnswer, MetaQuery,
    RecipientResolution,
};
pub use reply::{MetaRefusal, MetaReply};
pub use resolve::{SETTING_ABUSE, SETTING_POSTMASTER, SETTING_POSTMASTER_CURSOR, with_subaddress};
pub use restored_cluster::{
    MachineRecords, SETTING_ABANDONED_HISTORIES, SETTING_CLUSTER_SECRETS, SETTING_FORMER_PRIMARY,
    SETTING_FORMER_REPLICAS, SETTING_RESTORED_IN_PARTS, SETTING_SITE_STATE,
    SETTING_SUPERSEDED_NODES, SITE_STATE_RESTORED, adopt_machines, forget_machines,
    machine_records,
};
pub use revocations::{REVOCATIONS_KEPT, Revocations};
pub use second_factor::{SecondFactor, TotpKey};
pub use shared_scripts::{
    SETTING_SHARED_SCRIPTS_VERSION, SHARED_SCRIPT_BYTES_MAX, SHARED_SCRIPTS_BYTES_MAX,
    SHARED_SCRIPTS_MAX, SharedScript,
};
pub use state_machine::{
    ALIAS_DEPTH_MAX, ALIAS_EXPANSION_MAX, ALIAS_TARGETS_MAX, CA_TRUSTED_MAX, CLIENT_GRANTS_KEPT,
    CREDENTIAL_NAME_BYTES_MAX, CREDENTIALS_MAX, DirectoryContents, DirectoryDraft, HEAL_AFTER_MAX,
    HEAL_AFTER_MIN, JOIN_TOKEN_LIFE_MAX, JOIN_TOKENS_MAX, MetaStateMachine, NODE_ADDRESS_BYTES_MAX,
    NODE_NAME_BYTES_MAX, NODES_MAX, PEM_BYTES_MAX, RECOVERY_CODES_MAX, REPLICAS_MAX,
    REPLY_RETENTION, SETTING_BYTES_MAX, SETTING_NAME_BYTES_MAX, SHARDS_MAX, UNANSWERED_MAX,
    VERIFIER_BYTES_MAX, ZONE_BYTES_MAX,
};
pub use transaction::{
    AliasTarget, DirectoryEdit, GROUP_MEMBERS_MAX, SETTING_TRANSACTION_EPOCH, TRANSACTIONS_MAX,
    Transaction, TransactionEffects, transaction_epoch,
};
