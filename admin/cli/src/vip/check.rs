//! `mailrook vip check`: tests whether this node may hold a virtual IP. keepalived and similar
//! tools run it every second.

use std::time::Duration;

use mailrook_admin_api::{AdminRequest, ServerHealth};
use tokio::time::timeout;

use crate::{CliError, Context};

/// Response timeout. A response normally takes a millisecond, so a slower server is hung.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// Queries the server's health. The exit status shows whether the node may hold a virtual IP or,
/// with `must_be_ready`, whether it is ready.
pub fn run(must_be_ready: bool, context: &Context) -> Result<(), CliError> {
    let health = context.ask_all(|client| async move {
        match timeout(ANSWER_MAX, client.send(AdminRequest::health())).await {
            Ok(health) => Ok(health?),
            Err(_) => Err(CliError::Unreachable(format!(
                "the server did not respond within {} seconds",
                ANSWER_MAX.as_secs()
            ))),
        }
    })?;
    let verdict = judge(&health, must_be_ready);
    context.output.print(&health, || match &verdict {
        Ok(text) => text.clone(),
        Err(_) => String::new(),
    });
    verdict.map(drop).map_err(CliError::Refused)
}

fn judge(health: &ServerHealth, must_be_ready: bool) -> Result<String, String> {
    let why = health.not_ready_because.join(", ");
    match health {
        ServerHealth { ready: true, .. } => {
            Ok("The server is ready: this node may hold a virtual IP.".to_owned())
        }
        ServerHealth { usable: false, .. } => {
            Err(format!("this node should not hold a virtual IP: {why}"))
        }
        _ if must_be_ready => Err(format!("the server is not ready: {why}")),
        _ => Ok(format!("This node may hold a virtual IP only if no other node is ready: {why}.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdicts(ready: bool, usable: bool) -> [bool; 2] {
        let why = if ready { Vec::new() } else { vec!["draining".to_owned()] };
        let health =
            ServerHealth { ready, usable, not_ready_because: why, not_synced_because: Vec::new() };
        [false, true].map(|must_be_ready| judge(&health, must_be_ready).is_ok())
    }

    #[test]
    fn a_node_that_is_not_ready_may_still_tell_clients_to_try_later() {
        assert_eq!(verdicts(true, true), [true, true]);
        assert_eq!(verdicts(false, true), [true, false]);
        assert_eq!(verdicts(false, false), [false, false]);
    }
}
