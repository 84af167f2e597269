//! Sieve metrics.

mailrook_hooks::counters! {
    /// Counters since the start of the process. Actions count once they are committed.
    pub struct SieveMetrics {
        /// Deliveries for which scripts ran.
        deliveries,
        /// Copies stored by `fileinto`.
        filed,
        /// Messages discarded.
        discarded,
        /// Messages rejected.
        rejected,
        /// Redirects queued, one for each target.
        redirects,
        /// Redirects that were refused or suppressed, so that the message was kept.
        redirects_suppressed,
        /// Vacation replies queued.
        vacation_replies,
        /// Notifications queued.
        notifications,
        /// Failures of users' scripts.
        user_errors,
        /// Failures of the site's and domains' scripts.
        site_errors,
        /// Runs that were moved to a separate thread because of their cost.
        heavy_runs,
        /// Deliveries deferred because too many of the account's expensive script runs were
        /// waiting.
        throttled,
        /// Deliveries that were repeated because the shard found the scripts' cached state to be
        /// stale.
        reruns,
    }
}
