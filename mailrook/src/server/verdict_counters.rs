//! Counters of the messages that users report as spam or rescue from Junk.

use std::{
    future::ready,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use futures::future::BoxFuture;
use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_bayes::{JunkClassifier, TrainingVerdict, VerdictSink, VerdictSource};
use mailrook_store_api::StoreError;
use mailrook_types::{AccountId, TrainingLabel};

/// Users' verdicts at this node since the start of the process.
#[derive(Default)]
pub(super) struct VerdictCounters {
    pub reported: AtomicU64,
    pub rescued: AtomicU64,
}

impl VerdictCounters {
    /// Starts counting the verdicts that reach `classifier`.
    pub fn attach(classifier: &JunkClassifier) -> Arc<VerdictCounters> {
        let counters = Arc::new(VerdictCounters::default());
        classifier.add_sink(Arc::clone(&counters) as _);
        counters
    }

    pub fn add_metrics(&self, page: &mut MetricsPage) {
        page.one(
            MetricKind::Counter,
            "spam_reported_total",
            "Messages that users reported as spam.",
            self.reported.load(Ordering::Relaxed),
        );
        page.one(
            MetricKind::Counter,
            "spam_rescued_total",
            "Messages that users rescued from Junk.",
            self.rescued.load(Ordering::Relaxed),
        );
    }

    fn count(&self, source: VerdictSource, label: Option<TrainingLabel>) {
        let counter = match (source, label) {
            (VerdictSource::User, Some(TrainingLabel::Junk)) => &self.reported,
            (VerdictSource::User, Some(TrainingLabel::Good)) => &self.rescued,
            _ => return,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

impl VerdictSink for VerdictCounters {
    fn apply<'a>(
        &'a self,
        _: Option<AccountId>,
        verdicts: &'a [TrainingVerdict],
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        for verdict in verdicts {
            self.count(verdict.source, verdict.label);
        }
        Box::pin(ready(Ok(())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_users_verdicts_are_counted() {
        let (spam, ham) = (Some(TrainingLabel::Junk), Some(TrainingLabel::Good));
        for (source, label, expected) in [
            (VerdictSource::User, spam, [1, 0]),
            (VerdictSource::User, ham, [0, 1]),
            (VerdictSource::User, None, [0, 0]),
            (VerdictSource::Command, ham, [0, 0]),
            (VerdictSource::Import, spam, [0, 0]),
        ] {
            let counters = VerdictCounters::default();
            counters.count(source, label);
            let counts = [counters.reported, counters.rescued].map(AtomicU64::into_inner);
            assert_eq!(counts, expected, "{source:?} {label:?}");
        }
    }
}
