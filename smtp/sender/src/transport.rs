//! Interface to the transports that deliver queued messages.

use std::sync::Arc;

use futures::future::BoxFuture;
use mailrook_store_api::shard::ClaimedDeliveryJob;
use mailrook_types::{Domain, ShardId};

use crate::{
    AttemptResults, DeliveryDiagnostic, JobLease, OutboundRoute, Provider, QueuedBodyReader,
    awaits_postmaster,
};

/// Transport that opens connections to destinations: remote hosts or local mailboxes.
pub trait MailTransport: Send + Sync + 'static {
    /// Opens a connection to a destination, on which jobs are sent sequentially.
    fn open<'a>(
        &'a self,
        destination: &'a Domain,
    ) -> BoxFuture<'a, Result<Box<dyn TransportConnection>, UnreachableDestination>>;

    /// Opens a connection for jobs that name local accounts by ID. Their `destination` may have
    /// ceased to be a local domain, so a transport that routes by domain must override this.
    fn open_local<'a>(
        &'a self,
        destination: &'a Domain,
    ) -> BoxFuture<'a, Result<Box<dyn TransportConnection>, UnreachableDestination>> {
        self.open(destination)
    }

    /// True if a sender's relay host may carry the mail for this remote destination.
    fn allows_sender_relay(&self, _destination: &Domain) -> bool {
        false
    }

    /// Opens a connection to a remote destination on a route other than the default one.
    fn open_route<'a>(
        &'a self,
        destination: &'a Domain,
        _route: &'a OutboundRoute,
    ) -> BoxFuture<'a, Result<Box<dyn TransportConnection>, UnreachableDestination>> {
        self.open(destination)
    }

    /// Finds the provider that gets a destination's mail. `None` exempts it from traffic shaping.
    fn provider<'a>(
        &'a self,
        _destination: &'a Domain,
        _route: &'a OutboundRoute,
    ) -> BoxFuture<'a, Option<Provider>> {
        Box::pin(async { None })
    }
}

/// Connection to a destination.
pub trait TransportConnection: Send {
    /// Sends a message to its recipients. The implementation must call [`JobLease::ensure_valid`]
    /// immediately before the step that transfers responsibility for the message, and stop if the
    /// lease is lost. A transport to remote hosts does so through [`JobLease::begin_commit`].
    fn send<'a>(&'a mut self, errand: &'a DeliveryAttempt) -> BoxFuture<'a, AttemptResults>;

    /// True if another message can be sent.
    fn is_open(&self) -> bool;

    /// Closes the connection (RFC 5321 §4.1.1.10), without a long wait.
    fn close(self: Box<Self>) -> BoxFuture<'static, ()>;
}

/// Error for a destination that cannot be reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnreachableDestination {
    /// None of the destination's hosts is reachable at the moment: all its jobs are deferred.
    Temporary(DeliveryDiagnostic),
    /// The destination does not exist, or accepts no mail (RFC 7505).
    Permanent(DeliveryDiagnostic),
}

/// True if the job names a local account by ID or awaits a postmaster, which makes it local
/// whatever its destination. A removed domain's next host must not get the site's mail.
pub(crate) fn has_local_target(job: &ClaimedDeliveryJob) -> bool {
    job.recipients.iter().any(|(_, to)| to.target.is_some() || awaits_postmaster(to))
}

/// Job that is being delivered.
#[derive(Debug)]
pub struct DeliveryAttempt {
    /// Shard of the job.
    pub shard: ShardId,
    /// Job, with its remaining recipients.
    pub job: ClaimedDeliveryJob,
    /// Lease of the claim that the job belongs to.
    pub lease: Arc<JobLease>,
    /// Reader for the message.
    pub body: QueuedBodyReader,
}
