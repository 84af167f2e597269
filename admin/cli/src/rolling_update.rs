//! `mailrook status --synced` and `--safe-to-stop`: the checks that pace a rolling update.

use std::time::{Duration, Instant};

use mailrook_admin_api::AdminRequest;
use mailrook_doctor::check_safe_to_stop;
use serde_json::json;

use super::{CliError, Context};

/// Pause between attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Waits until the server is ready and its replicas have caught up.
pub fn synced(wait: Duration, context: &Context) -> Result<(), CliError> {
    retry(wait, || {
        let reasons = context.send(AdminRequest::health())?.not_synced_because;
        match reasons.is_empty() {
            true => Ok(()),
            false => Err(CliError::Unreachable(format!("not synced: {}", reasons.join(", ")))),
        }
    })?;
    context.output.print(&json!({"synced": true}), || "The server is ready and synced.".to_owned());
    Ok(())
}

/// Waits until any one node can stop without an outage.
pub fn safe_to_stop(wait: Duration, context: &Context) -> Result<(), CliError> {
    retry(wait, || {
        let status = context.send(AdminRequest::status())?;
        let checked = if !status.ready {
            Err(status.not_ready_because.join(", "))
        } else if status.cluster_unreached.is_some() {
            Err("the cluster does not respond".to_owned())
        } else {
            check_safe_to_stop(status.cluster.as_ref())
        };
        checked.map_err(|why| CliError::Unreachable(format!("not safe to stop a node: {why}")))
    })?;
    context
        .output
        .print(&json!({"safe_to_stop": true}), || "It is safe to stop one node.".to_owned());
    Ok(())
}

/// Repeats a check while it fails temporarily, as it also does before the server has started.
fn retry(wait: Duration, check: impl Fn() -> Result<(), CliError>) -> Result<(), CliError> {
    let started = Instant::now();
    loop {
        match check() {
            Err(CliError::Unreachable(_)) if started.elapsed() < wait => {
                std::thread::sleep(RETRY_INTERVAL)
            }
            result => return result,
        }
    }
}
