//! Server side of the admin API: JSON over HTTP on a Unix socket in the data directory that only
//! the server's user can open, and optionally on TCP ports, for tokens and console sessions.
//!
//! *Architecture Invariant:* requests are handled through the traits of the store and of the host
//! process. This crate starts nothing and depends on no database.

mod access;
mod account_file;
mod account_import;
mod account_names;
mod account_pins;
mod account_search;
mod account_sync;
mod admin_listener;
mod admin_service;
mod administrators;
mod app_passwords;
mod apply;
mod audit;
mod authenticator;
mod auto_rebalance;
mod auto_shards;
mod backends;
mod backup;
mod bayes;
mod browser_sessions;
mod cluster;
mod cold;
mod common_defaults;
mod delegation;
mod deleted_mail;
mod delimiters;
mod disabling;
mod dkim;
mod dkim_rotation;
mod dkim_schedule;
mod doctor;
mod drafts;
mod folder_restore;
mod hosting;
mod http;
mod journal;
mod legal_hold;
mod legal_hold_checks;
mod lifecycle;
mod listing;
mod lockout;
mod message;
mod migration;
mod moves;
mod namespaces;
mod node_addresses;
mod node_name;
mod operator;
mod pair;
mod peer;
mod queue;
mod quota;
mod rebalance;
mod recipient_checks;
mod records;
mod report_summary;
mod reports;
mod request_checks;
mod request_handler;
mod restore;
mod restore_contacts;
mod restore_marks;
mod restore_merge;
mod restore_policy;
mod restore_references;
mod rule;
mod sending;
mod sessions;
mod settings;
mod shares;
mod sieve;
mod site_postmaster;
mod special_use;
mod sso;
mod staged_accounts;
mod team_subscriptions;
#[cfg(test)]
mod tests;
mod trace;
mod unfinished_list;

pub use admin_listener::AdminListener;
pub use admin_service::{AdminEntryPoint, StartupHost};
pub use apply::unfinished_apply;
pub use authenticator::{AdminAuthenticator, ConsoleSignOn};
pub use auto_rebalance::{AUTO_REBALANCE_TICK, AutoRebalancer, fetch_auto_rebalance};
pub use cluster::UPGRADE_AFTER_MS;
pub use common_defaults::{UnsetDefaults, store_opt_outs};
pub use dkim_rotation::DKIM_ROTATION_TICK;
pub use doctor::ExaminationInput;
pub use drafts::Drafts;
pub use http::{CONSOLE_SIGN_ON_CALLBACK_PATH, admin_router, serve_admin_connection};
pub use journal::journal_backlog;
pub use lifecycle::{AddressHolds, unfinished_renames};
pub use mailrook_auth::{
    AccountBindings, BoundSetting, account_of_ldap_master, has_lesser_password,
};
pub use node_addresses::{NODE_ADDRESSES_TICK, NodeAddresses};
pub use node_name::find_node;
pub use pair::check_merged;
pub use queue::{
    HOLD_REVIEW_TICK, ShardQueueSummaries, expiring_hold_problems, is_expiry_announced,
    postmaster_problem, quarantine_problem, queue_status, undeliverable_backlog,
    undeliverable_totals,
};
pub use records::{PublicSite, mx_hosts};
pub use reports::REPORT_COLLECTION_TICK;
use request_handler::AdminError;
pub use request_handler::{ClusterHost, RequestHandler, ServerHost};
pub use sending::sending_problems;
pub use staged_accounts::unfinished_restores;
