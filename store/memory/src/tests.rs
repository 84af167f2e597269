//! Tests of the parts of `mailrook-store-api` that need a store.

mod cluster_broadcast;
mod email_index;
mod sharing_owners;
mod uploaded_files;
