//! Counters of the spam filter, for export.

pub(crate) use mailrook_hooks::smtp_filter::count;

mailrook_hooks::counters! {
    /// Counters of the spam filter since the start of the process. They never decrease.
    pub struct SpamFilterMetrics {
        /// Messages accepted as ham for at least one recipient.
        accepted,
        /// Messages classified as spam for all recipients, or rejected as spam because they would
        /// have been forwarded.
        junk,
        /// Messages deferred by greylisting.
        greylisted,
        /// Messages accepted after greylisting.
        greylist_passed,
        /// Clients rejected because of a DNS list.
        refused_by_list,
        /// Clients rejected as early talkers.
        refused_early_talkers,
        /// Messages rejected because of DMARC.
        refused_by_dmarc,
        /// Messages deferred because DMARC could not be checked.
        deferred_by_dmarc,
        /// Messages rejected because of their score.
        refused_by_score,
        /// Messages rejected or discarded by a hook.
        refused_by_hook,
        /// Messages filtered with incomplete evidence.
        failed_open,
    }
}
