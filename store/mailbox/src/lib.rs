//! Deterministic state machine of a shard: accounts with their mailboxes, messages and bodies, a
//! part of the mail queue, and a part of the cluster-wide tables.
//!
//! The log carries [`ShardCommand`]s. The state machine turns each into writes to an ordered
//! key-value store and a [`ShardReply`]. A [`ShardQuery`] is executed on a snapshot of that store.
//! `key` describes the layout of the store, `record` the formats of its values. Commands,
//! replies, queries and limits are re-exported from `mailrook-shard`.
//!
//! *Architecture Invariant:* this crate knows no Raft, no sockets, no clock and no randomness, and
//! it parses no mail: everything derived from a message comes with the command.

mod access;
mod account_move_record;
mod annotation;
mod apply;
mod body;
mod body_repair;
mod check;
mod chunk_condition;
mod chunk_owners;
mod chunk_remains;
pub mod cold;
mod contact_records;
mod deduplication;
mod digest;
mod digest_check;
mod emails;
mod expiry;
mod export;
mod field_reader;
mod kept;
mod key;
mod mailbox_edit;
mod mailbox_names;
mod mailbox_reader;
mod maildrop_lock;
mod message;
mod outline;
mod part;
mod purge;
mod query_handler;
mod queue;
mod record;
mod replay;
mod reply_cache;
mod scan;
mod sieve_records;
mod state_machine;
mod stored_chunk;
pub mod stored_messages;
mod table_index;
mod table_slots;
#[cfg(test)]
mod testing;
mod threads;
mod tracking;
mod transaction;
mod transmission;
mod uid_bitmap;
mod uid_reuse;
mod work_estimate;

pub use apply::empty_account::EmptyAccount;
pub use body::load_body_range;
pub use check::check_invariants;
pub use chunk_condition::{ChunkCondition, inspect_chunk};
pub use chunk_owners::{ChunkOwner, are_chunks_obsolete, find_chunk_owners};
pub use chunk_remains::ChunkRemains;
pub use digest::{account_digest, shard_digest};
pub use digest_check::check_account_digests;
pub use expiry::{has_bodies_to_free, has_overdue_cleanup};
pub use export::{
    BODY_RECORDS, body_chunk_keys, body_part_keys, chunk_keys, message_body_key, visit_chunk_keys,
};
pub use mailrook_shard::*;
pub use outline::read_outline;
pub use part::{AttachmentUsage, PART_KEYS, attachment_usage, mark_part_lost};
pub use purge::{finish_purges, mailboxes_awaiting_purge};
pub use query_handler::{
    NoOpCheck, answered_version, execute_query, has_cold_parts, mailbox_version,
};
pub use queue::edit::kept_original_body;
pub use replay::{
    AccountReplay, account_keys, begin_partial_replay, is_cleanup_key, queue_keys, single_chunk_key,
};
pub use state_machine::ShardStateMachine;
pub use stored_chunk::{chunk_part_keys, get as read_stored_chunk};
pub use table_index::has_table_index;
pub use uid_reuse::{
    mailboxes_with_new_uids, mailboxes_with_uids_since, serves_account, skip_count,
};
