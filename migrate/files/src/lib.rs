//! `mailrook import`, `mailrook export`, and `mailrook message`, which exports search results.
//!
//! The command's own process reads and writes the files, because the service runs as another user
//! and cannot see home directories. Mail passes through the admin API in batches.
//!
//! *Architecture Invariant:* this crate parses no mail format and opens no store.

mod export;
mod import;
mod location;
mod message;
mod report;

pub use export::{ExportArguments, run_export};
pub use import::{ImportArguments, run_import};
pub use message::{MessageCommand, run_message};
