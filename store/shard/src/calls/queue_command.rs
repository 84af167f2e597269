//! Typed call for each [`QueueCommand`], which documents the arguments and feature levels.

use mailrook_types::{StoreClientId, Timestamp, calls};

use crate::{
    ClaimedJobBatch, DeliveryJobAction, DeliveryJobId, DeliveryJobReport, EnqueueAckConfirmation,
    EnqueueCommand, EnqueueResult, JobClaimId, JobClaimRequest, JobEdit, JobEditOutcome, JobHold,
    JobReportOutcome, JobSelection, NewQueuedMessage, QueueCommand, QueueReply,
};

calls! {
    QueueCommand => QueueReply;

    /// Queues a message.
    pub fn enqueue(enqueue: Box<EnqueueCommand>) -> EnqueueResult {
        QueueCommand::Enqueue(enqueue);
        QueueReply::Enqueued(enqueued) => enqueued,
    }

    /// Queues a message that a client transmits.
    pub fn enqueue_transmission(
        enqueue: Box<EnqueueCommand>,
        begun: Option<Timestamp>,
    ) -> EnqueueResult {
        QueueCommand::EnqueueTransmission { enqueue, begun };
        QueueReply::Enqueued(enqueued) => enqueued,
    }

    /// Stores confirmations, and returns those whose slots are on other shards.
    pub fn confirm(confirmations: Vec<EnqueueAckConfirmation>) -> Vec<EnqueueAckConfirmation> {
        QueueCommand::Confirm(confirmations);
        QueueReply::Done => Vec::new(),
        QueueReply::ConfirmationsNotHere(elsewhere) => elsewhere,
    }

    /// Claims due jobs.
    pub fn claim(request: JobClaimRequest) -> ClaimedJobBatch {
        QueueCommand::Claim(request);
        QueueReply::Claimed(claimed) => claimed,
    }

    /// Extends the leases of claims, and returns the lost claims.
    pub fn renew(runner: StoreClientId, claims: Vec<JobClaimId>, lease_ms: u32) -> Vec<JobClaimId> {
        QueueCommand::Renew { runner, claims, lease_ms };
        QueueReply::Renewed { lost } => lost,
    }

    /// Releases claims.
    pub fn release(claims: Vec<JobClaimId>) -> () {
        QueueCommand::Release(claims);
        QueueReply::Done => (),
    }

    /// Reports the results of jobs.
    pub fn report(reports: Vec<DeliveryJobReport>) -> Vec<JobReportOutcome> {
        QueueCommand::Report(reports);
        QueueReply::Reported(outcomes) => outcomes,
    }

    /// Reports the results of several jobs of one message, with a common DSN.
    pub fn report_jointly(
        reports: Vec<DeliveryJobReport>,
        dsn: Box<NewQueuedMessage>,
    ) -> Vec<JobReportOutcome> {
        QueueCommand::ReportJointly { reports, dsn };
        QueueReply::Reported(outcomes) => outcomes,
    }

    /// Applies an administrator's action, and returns the number of jobs that changed.
    pub fn change(jobs: Vec<DeliveryJobId>, change: DeliveryJobAction) -> u32 {
        QueueCommand::Change { jobs, change };
        QueueReply::Changed(changed) => changed,
    }

    /// Cancels jobs that have never been due; false if none were cancelled.
    pub fn recall(jobs: Vec<DeliveryJobId>) -> bool {
        QueueCommand::Recall(jobs);
        QueueReply::Recalled(is_recalled) => is_recalled,
    }

    /// Puts jobs on hold, and returns the number of jobs that changed.
    pub fn hold(jobs: Vec<DeliveryJobId>, hold: JobHold) -> u32 {
        QueueCommand::Hold { jobs, hold };
        QueueReply::Changed(changed) => changed,
    }

    /// Deletes undeliverable jobs, and returns those that were deleted.
    pub fn expire(jobs: Vec<DeliveryJobId>, held_before: Timestamp) -> Vec<DeliveryJobId> {
        QueueCommand::Expire { jobs, held_before };
        QueueReply::Expired(expired) => expired,
    }

    /// Changes chosen recipients of jobs.
    pub fn edit_jobs(jobs: Vec<JobSelection>, edit: Box<JobEdit>) -> Vec<JobEditOutcome> {
        QueueCommand::Edit { jobs, edit };
        QueueReply::Edited(outcomes) => outcomes,
    }
}
