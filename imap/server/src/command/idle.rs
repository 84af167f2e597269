//! IDLE (RFC 9051 §6.3.13): changes are sent as they happen.

use std::time::Duration;

use tokio::time::Instant;

use crate::{
    command_result::{CommandError, CommandResult, TaggedResponse},
    notify::{ExpungeReporting, wait_for_changes},
    session::{ClientLine, ImapSession},
};

/// Interval of keepalive responses, which keep NAT mappings alive and detect broken connections.
/// Half of the shortest common NAT timeout (RFC 5382 §5 requires two hours, but many devices use
/// five minutes).
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(150);

pub(crate) async fn run(session: &mut ImapSession) -> CommandResult {
    session.account()?;
    // Send the continuation first, because clients treat any earlier response as a rejection.
    session.writer().continuation("idling");
    send_changes(session).await?;
    session.framer.expect_done();
    let mut next_keepalive = Instant::now() + KEEPALIVE_INTERVAL;
    loop {
        match session.take_line()? {
            Some(ClientLine::Done) => return Ok(TaggedResponse::ok("IDLE completed")),
            Some(ClientLine::Bad(error)) => {
                return Err(TaggedResponse::bad(error.to_string()).into());
            }
            Some(ClientLine::AuthResponse(_)) => {
                return Err(CommandError::CloseSession("internal error"));
            }
            None => {}
        }
        session.stream.flush().await?;
        match wait(session, next_keepalive).await? {
            WakeReason::Input => {}
            WakeReason::Change => send_changes(session).await?,
            WakeReason::Silence => {
                session.stream.output().extend_from_slice(b"* OK still here\r\n");
                next_keepalive = Instant::now() + KEEPALIVE_INTERVAL;
            }
        }
    }
}

async fn send_changes(session: &mut ImapSession) -> Result<(), CommandError> {
    let result = Box::pin(session.send_all_changes(ExpungeReporting::Immediate)).await;
    // IDLE can last for days, so report stalls while it runs.
    session.client_info.registration.report_stall_so_far();
    match result {
        // Stay in IDLE: the watch will be reopened, and missed changes are sent then.
        Err(CommandError::Store(error)) => {
            tracing::debug!(%error, "cannot read mailbox changes; retrying");
            Ok(())
        }
        result => result,
    }
}

/// Reason why waiting ended.
enum WakeReason {
    Input,
    Change,
    Silence,
}

async fn wait(
    session: &mut ImapSession,
    next_keepalive: Instant,
) -> Result<WakeReason, CommandError> {
    let ImapSession { client_info: client, stream, account, selected, .. } = session;
    let notifications = account.as_mut().and_then(|account| account.notifications.as_deref_mut());
    tokio::select! {
        biased;
        end_reason = client.end_signal.wait_for_request() => Err(CommandError::Terminated(end_reason)),
        read = stream.fill() => match read? {
            true => Ok(WakeReason::Input),
            false => Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into()),
        },
        () = wait_for_changes(selected.as_deref_mut(), notifications) => Ok(WakeReason::Change),
        () = tokio::time::sleep_until(next_keepalive) => Ok(WakeReason::Silence),
    }
}
