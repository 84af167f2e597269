//! Client side of the store's traits. Each call goes to the leader of the group that holds its
//! account or table slot, in this process or on another node. While the group is unavailable, the
//! call is retried under the same operation ID until its deadline.
//!
//! *Architecture Invariant:* this crate makes no decisions about mail. It reads and writes state only through a group,
//! and never reports an unreachable group as something that does not exist.

mod account_load;
mod account_placement;
mod attachment_usage;
mod body_prefetch;
mod body_reads;
mod cached_directory;
mod change_stream;
mod client;
mod confirmation_queue;
mod confirmations;
mod deliver;
mod directory;
mod directory_leases;
mod email_index;
mod expiry;
mod feature_level;
mod follower_reads;
mod group_client;
mod group_routes;
mod keyword_limit;
mod mail_queue;
mod maildrop;
mod mailstore;
mod move_wait;
mod operation_sequences;
mod read_offload;
mod remote_changes;
mod removals;
mod rewind_time;
mod shard_client;
mod shared_tables;
mod sieve;
mod slot_map;
mod stalled_calls;
mod store_service;
mod table_index;
mod transactions;
mod transmission_time;
mod unrecorded_moves;
mod upload;
mod upload_window;
mod watches;
mod wire;

pub use account_load::{AccountLoad, LOAD_HALF_LIFE};
pub use account_placement::account_creation;
pub use cached_directory::CachedDirectory;
pub use client::{StoreClient, StoreClientOptions, state_machine_factory};
pub use group_routes::{KnownPeers, LocalReplicas, StoreClientDependencies};
pub use shard_client::{ShardCalls, ShardClient};
pub use unrecorded_moves::request_repair_move;
pub use upload::new_upload_id;
