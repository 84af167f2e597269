//! Changes to chosen recipients of delivery jobs.
//!
//! If an edit applies to only some of a job's recipients, they move to a new queued message with the
//! same envelope and body. A retry of the command finds them gone, and changes nothing.

use mailrook_types::{Address, ReversePath, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{DeliveryJobId, JobHold, NewDeliveryJob, QueuedMessageOrigin};

/// Recipients of one job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSelection {
    /// The job.
    pub job: DeliveryJobId,
    /// Addresses under which the recipients were queued; `None` for all.
    pub recipients: Option<Vec<Address>>,
}

/// Change to the selected recipients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobEdit {
    /// Places a hold, unless there is one that it does not [replace](JobHold::replaces). The site's
    /// hold [keeps](JobHold::keep) a quarantine instead of replacing it.
    Hold(JobHold),
    /// Gives the recipients a held job of their own, with this hold unless they have one.
    Isolate(JobHold),
    /// Ends the hold, and postpones the job's expiry by the time that it lost.
    Release,
    /// Makes waiting recipients due, and ends their destination's backoff.
    Retry,
    /// Deletes the recipients without notifying anybody.
    Delete,
    /// Deletes the recipients if they are in an [expiring quarantine](JobHold::is_expiring_quarantine)
    /// that began at or before this time.
    ExpireQuarantine(Timestamp),
    /// Replaces the recipients, ends any hold but a quarantine, and restarts their queue lifetime.
    Redirect(Redirection),
}

/// Envelope of a redirected message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redirection {
    /// Envelope sender.
    pub reverse_path: ReversePath,
    /// Origin of the new copy.
    pub origin: QueuedMessageOrigin,
    /// New recipients. `due` and `hold` are ignored.
    pub jobs: Vec<NewDeliveryJob>,
}

/// Effect of an edit on one selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobEditOutcome {
    /// The recipients were changed. Unless they were deleted, they are now in this job.
    Changed(DeliveryJobId),
    /// The recipients are gone, or the edit does not apply to them.
    Unchanged,
    /// Nothing changed: the job is being attempted, so a copy of it could be a duplicate.
    InFlight,
}
