//! Consistency checks on the Raft log and the state stores, run before Raft starts.
//!
//! After a crash, the log ends in a torn write and is read up to that point. A log that was damaged
//! later can look the same, and Raft would silently continue without entries that had been
//! acknowledged. These checks detect that:
//!
//! - The log files are consecutive, and every batch has a valid checksum ([`log_files`]). In the
//!   last file, a valid batch after a torn write, or a torn write larger than one unsynced write,
//!   indicates damage.
//! - Each group's vote and last entry are at least as high as those in the hard state file. Its
//!   entries start where the log was compacted, and reach the last entry in the state store
//!   ([`group_check`]). Entries that the state store already contains are not needed: if they are
//!   damaged, the log is compacted.
//!
//! Torn writes are truncated only if nothing would be lost: all checks first run on a view that
//! hides them ([`preview`]). If a check fails, the data is refused and left unchanged. A cluster
//! node then waits until the groups no longer need its replicas, and receives new ones
//! ([`DamagedNode`](crate::DamagedNode)). A standalone node exits with advice for the operator.

mod group_check;
mod log_batch;
mod log_files;
mod preview;

pub(crate) use group_check::{GroupEvidence, LogCompaction, check_group, log_group_id};
pub(crate) use log_files::{LogFilesReport, check_files};
