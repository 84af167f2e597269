//! Aggregate reports to remote domains: DMARC results for mail that has the domain in `From`
//! (RFC 9990), and TLS results for its MX hosts (RFC 8460). Each domain gets one report per day
//! from the entire cluster.
//!
//! - [`DmarcResultCollector`] counts on each front end, and writes the counts to the cluster-wide table every few
//!   minutes. `layout` describes the table.
//! - [`AggregateReportSender`] also runs on each front end. After the day ends, one front end
//!   claims a domain, merges all counts, and queues the report.
//! - `dmarc` and `tls` implement the report formats and find the recipients; `mail` sends the
//!   reports.
//! - [`received`] reads the reports that other domains send to us.
//!
//! **Deduplication.** A lease keeps two front ends from working on the same domain, but only as an
//! optimization: the queue accepts one report per key, which consists of the topic, day, domain and
//! recipient. A front end that takes over after a crash therefore sends no duplicates.
//!
//! If a front end crashes, the counts that it has not flushed yet are lost: a few minutes' worth.
//!
//! *Architecture Invariant:* this crate does not evaluate mail or open SMTP connections. Its
//! callers supply the time of the reports that it sends.

mod collector;
mod day;
mod dmarc;
mod gzip;
mod layout;
mod mail;
pub mod received;
mod reporter;
mod settings;
mod tls;

#[cfg(test)]
mod tests;

pub use collector::DmarcResultCollector;
pub use dmarc::{DmarcDisposition, PolicyOverride};
pub use mail::ReportSigner;
pub use reporter::AggregateReportSender;
pub use settings::ReportSettings;
