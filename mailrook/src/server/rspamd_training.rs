//! Passes explicit spam verdicts to the controllers of the rspamd hooks.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_bayes::{JunkClassifier, JunkTrainer, TrainingVerdict, VerdictSink, VerdictSource};
use mailrook_config::Config;
use mailrook_hooks::RspamdController;
use mailrook_store_api::StoreError;
use mailrook_supervisor::Supervisor;
use mailrook_types::{AccountId, Domain, TrainingLabel};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

/// Time that the controllers' queues get at shutdown, and the interval at which they are checked.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
const DRAIN_POLL: Duration = Duration::from_millis(10);

/// Starts a job for each configured controller.
pub(super) fn start(
    config: &Config,
    classifier: &JunkClassifier,
    jobs: &mut Supervisor,
) -> Result<Vec<Arc<RspamdController>>, String> {
    let mut controllers = Vec::new();
    for hook in &config.hook {
        let controller = RspamdController::new(hook).map_err(|error| error.to_string())?;
        let Some(controller) = controller.map(Arc::new) else {
            continue;
        };
        classifier.add_sink(Arc::new(ControllerSink(Arc::clone(&controller))));
        jobs.spawn("rspamd-training", Arc::clone(&controller), |controller| controller.run());
        controllers.push(controller);
    }
    Ok(controllers)
}

/// Stops the trainer, and sends its last verdicts. The controllers' jobs have ended by then.
pub(super) async fn drain(trainer: &JunkTrainer, controllers: &[Arc<RspamdController>]) {
    let mut senders = JoinSet::new();
    for controller in controllers {
        let controller = Arc::clone(controller);
        senders.spawn(async move { controller.run().await });
    }
    trainer.stop().await;
    let drained = async {
        for controller in controllers {
            while !controller.is_idle() {
                sleep(DRAIN_POLL).await;
            }
        }
    };
    if timeout(DRAIN_TIMEOUT, drained).await.is_err() {
        tracing::warn!("stopping before rspamd has learnt all reports");
    }
}

/// Reports a controller whose last request failed.
pub(super) fn problem(host: &Domain, controller: &RspamdController) -> Option<Finding> {
    let (name, reason) = (controller.hook(), controller.last_failure()?);
    let found = format!("Training rspamd failed for the filter {name}: {reason}.");
    let advice = "Check that hook.controller is the address of rspamd's controller, and that \
                  hook.controller_password_file has its enable_password; read rspamd's log. This \
                  clears when a message is learnt. `mailrook bayes train` sends missed ones again.";
    let finding = Finding::new(Severity::Warning, "node", host, found);
    Some(finding.with_advice(advice).in_subsystem(Subsystem::Filter))
}

struct ControllerSink(Arc<RspamdController>);

impl VerdictSink for ControllerSink {
    fn apply<'a>(
        &'a self,
        _: Option<AccountId>,
        verdicts: &'a [TrainingVerdict],
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            for verdict in verdicts {
                if let Some(label) = explicit_label(verdict.source, verdict.label) {
                    let message = Bytes::copy_from_slice(&verdict.content);
                    self.0.learn(label, message).await;
                }
            }
            Ok(())
        })
    }

    fn wants_repeats(&self) -> bool {
        true
    }
}

fn explicit_label(source: VerdictSource, label: Option<TrainingLabel>) -> Option<TrainingLabel> {
    match source {
        // Rspamd cannot forget a message, so only ham undoes a report.
        VerdictSource::User => label.or(Some(TrainingLabel::Good)),
        VerdictSource::Command => label,
        VerdictSource::Import => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rspamd_gets_only_explicit_verdicts() {
        let (junk, good) = (Some(TrainingLabel::Junk), Some(TrainingLabel::Good));
        assert_eq!(explicit_label(VerdictSource::User, junk), junk);
        assert_eq!(explicit_label(VerdictSource::User, None), good);
        assert_eq!(explicit_label(VerdictSource::Command, None), None);
        assert_eq!(explicit_label(VerdictSource::Import, junk), None);
    }
}
