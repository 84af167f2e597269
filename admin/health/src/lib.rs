//! Health checks that a running node performs on itself and collects from its peers, for `status`,
//! `doctor`, the readiness probes and the metrics.
//!
//! Each check turns the state of one subsystem into findings. Nodes exchange theirs as a
//! [`HealthReport`], so that every node gives the same verdict.
//! For the console, the crate also caches the status and keeps a history of metrics.
//!
//! *Architecture Invariant:* this crate only observes. It repairs nothing, and does not know how a
//! verdict is shown.

mod acme;
mod catch_up;
mod certificates;
mod clock;
mod crash_record;
mod crashes;
mod formation;
mod forwarder;
mod garbage;
mod history;
mod jobs;
mod latency;
mod leaderless;
mod logins;
mod memory;
mod observed_directory;
mod overload;
mod overview;
mod partial_partition;
mod peers;
mod quarantine;
mod queue_cache;
mod queue_metrics;
mod recent_errors;
mod repairs;
mod settings;
mod standby;
mod trace;
mod unfreed_mail;

pub use acme::{add_order_metrics, failed_orders};
pub use catch_up::{catch_ups, failing_catch_up};
pub use certificates::{add_certificate_metrics, certificate_infos, log_expiring_certificates};
pub use clock::clock_problems;
pub use crash_record::CrashRecord;
pub use crashes::Crashes;
pub use formation::{cluster_secret_problem, foreign_cluster_problems, seed_problem};
pub use forwarder::{
    default_gateways, forwarder_problem, loopback_client_problem, reverse_proxy_problem,
};
pub use garbage::{add_garbage_metrics, garbage_problems};
pub use history::{HistoryHealth, MailCounters, SpamOutcomes, read_history, record_history};
pub use jobs::{add_job_metrics, job_problem};
pub use latency::{add_latency_metrics, latency_problem};
pub use leaderless::LeaderlessGroups;
pub use logins::{LoginHealth, LoginSettings, missing_ldap_users, refused_ldap_users};
pub use memory::{EvictedAccounts, add_memory_metrics, memory_problems, node_memory};
pub use observed_directory::ObservedDirectory;
pub use overload::OverloadHealth;
pub use overview::{LocalTopology, OverviewCache, StatusSource};
pub use partial_partition::{is_cut_off_from_leader, link_problems, probe_shards};
pub use peers::{
    HealthReport, HealthRequest, fetch_reports, has_healthy_substitute, merge_reports,
};
pub use quarantine::forgotten_quarantine;
pub use queue_cache::QueueOverviewCache;
pub use queue_metrics::QueueMetrics;
pub use recent_errors::{LoggedError, RecentErrors, logged_error_problem};
pub use repairs::{repair_problem, stalled_maintenance};
pub use standby::standby_problem;
pub use trace::{add_trace_metrics, unwritten_audit_entries};
pub use unfreed_mail::UnfreedMailHealth;
