//! The way to the local node's agent: the admin socket, or the store of a standalone server that does
//! not start.

use std::{sync::Arc, thread, time::Duration};

use futures::future::{BoxFuture, FutureExt};
use mailrook_admin_api::{AdminClient, AdminClientError};
use mailrook_admin_cli::CliError;
use mailrook_cluster::{NodeOpenError, QuorumRecovery};
use mailrook_recovery::{
    LocalReplicas, Member, NodeAccess, RESTART_WINDOW, RecoveryAgent, RecoveryChannel,
    RecoveryError, RecoveryFiles, Reply, Request, Stage,
};
use mailrook_types::Timestamp;

use crate::{Recover, to_cli};
use mailrook_restore::command::backup::refused;

/// Attempts to reach a standalone server, or to lock its store while a service manager restarts it.
const ATTEMPTS_MAX: usize = 100;

/// Pause between those attempts.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(200);

/// Connection to the local agent.
pub(crate) enum Channel {
    Socket(AdminSocket),
    Offline(Box<RecoveryAgent>),
}

pub(crate) struct AdminSocket(AdminClient);

/// Reason why there is no channel.
pub(crate) enum OpenError {
    /// The store does not open at all, for this cause.
    Damaged(String),
    Other(CliError),
}

impl Channel {
    pub(crate) fn open(command: &Recover<'_>) -> Result<Channel, OpenError> {
        let socket = AdminSocket(command.context.client().map_err(OpenError::Other)?.clone());
        let is_standalone = command.config.cluster.listen.is_empty();
        let may_wait = is_recent(&command.files, &[Stage::Cancelled, Stage::Applied]);
        for attempt in 0..ATTEMPTS_MAX {
            let reply = command.runtime.block_on(socket.call(Request::Describe));
            match reply {
                _ if !is_standalone => break,
                Err(RecoveryError::Silent(_)) if !may_wait || attempt > ATTEMPTS_MAX / 10 => {
                    match QuorumRecovery::open(&command.files.store) {
                        Ok(store) => return offline(command, store).map_err(OpenError::Other),
                        Err(NodeOpenError::Locked { .. }) => {}
                        Err(NodeOpenError::Damaged { path, what, .. }) => {
                            return Err(OpenError::Damaged(format!("{}: {what}", path.display())));
                        }
                        Err(error) => return Err(OpenError::Other(refused(error))),
                    }
                }
                Err(error) if error.is_temporary() => {}
                _ => break,
            }
            thread::sleep(ATTEMPT_PAUSE);
        }
        Ok(Channel::Socket(socket))
    }

    pub(crate) fn agent(&self) -> &dyn RecoveryChannel {
        match self {
            Channel::Socket(socket) => socket,
            Channel::Offline(agent) => &**agent,
        }
    }

    pub(crate) fn is_offline(&self) -> bool {
        matches!(self, Channel::Offline(_))
    }

    /// True if the server may be silent because an earlier run has restarted it.
    pub(crate) fn is_restarting(&self, files: &RecoveryFiles) -> bool {
        !self.is_offline() && is_recent(files, &[Stage::Cancelled, Stage::Decided, Stage::Applied])
    }
}

fn is_recent(files: &RecoveryFiles, stages: &[Stage]) -> bool {
    files.load().ok().flatten().is_some_and(|record| {
        stages.contains(&record.stage) && Timestamp::now().distance(record.changed) < RESTART_WINDOW
    })
}

fn offline(command: &Recover<'_>, store: QuorumRecovery) -> Result<Channel, CliError> {
    let record = command.files.load().map_err(to_cli)?;
    let agent = RecoveryAgent::new(command.files.clone(), || {});
    agent.resume(record);
    let access = NodeAccess {
        identity: (store.cluster_id(), store.node_id()),
        member: Member { name: command.config.cluster.name.clone(), address: String::new() },
        replicas: LocalReplicas::Offline(Arc::new(store)),
        peers: None,
    };
    command.runtime.block_on(agent.attach(access)).map_err(to_cli)?;
    Ok(Channel::Offline(Box::new(agent)))
}

impl RecoveryChannel for AdminSocket {
    fn call(&self, request: Request) -> BoxFuture<'_, Reply> {
        // Only the local node's agent may report that another node is silent.
        let is_relayed = matches!(request, Request::Relay { .. });
        let convert = move |error| match error {
            AdminClientError::Refused(refusal) => RecoveryError::Failed(refusal),
            AdminClientError::Unreachable { .. } if !is_relayed => RecoveryError::Silent(format!(
                "{error} (start the server on every machine that still works)"
            )),
            _ => RecoveryError::Interrupted(error.to_string()),
        };
        async move { request.send(async |body| self.0.recover(body).await.map_err(convert)).await }
            .boxed()
    }
}
