//! Tests of the parts of `mailrook-store-api` that need a store.

mod calls;
mod cluster_broadcast;
mod email_index;
mod lease;
mod shared_state;
