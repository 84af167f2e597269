//! Connection I/O: sends replies and reads input, each with a timeout.

use std::time::Duration;

use mailrook_net::SessionEndReason;
use mailrook_smtp_proto::{SmtpReply, SmtpSessionWait};
use mailrook_store_api::TransmissionBegin;
use tokio::{
    io::AsyncWriteExt,
    time::{Instant, timeout, timeout_at},
};
use tracing::debug;

use super::{FINAL_REPLY_TIMEOUT, SessionDriver, SmtpSessionEnd};
use crate::acknowledgements::DEVICE_CONFIRMATION_DELAY;

impl SessionDriver {
    /// Sends the replies. New confirmations are first passed to the store, unless they can be
    /// piggybacked on the message being received.
    pub(super) async fn flush(&mut self) -> Result<(), SmtpSessionEnd> {
        let goes_on = matches!(
            self.session.waits_for(),
            SmtpSessionWait::Command { transaction: true } | SmtpSessionWait::Text
        );
        if !goes_on && !self.confirmations.confirmed().is_empty() {
            self.store_confirmations().await;
        }
        self.send(self.shared.settings.timeouts.reply).await
    }

    pub(super) async fn send(&mut self, time_limit: Duration) -> Result<(), SmtpSessionEnd> {
        let output = self.session.output();
        if output.is_empty() {
            return Ok(());
        }
        let stream = self.stream.as_mut().ok_or(SmtpSessionEnd::Closed)?;
        self.last_reply = TransmissionBegin::now();
        let write = async {
            stream.write_all(output).await?;
            stream.flush().await
        };
        match timeout(time_limit, write).await {
            Ok(Ok(())) => {
                let sent = output.len();
                self.session.output_sent(sent);
                Ok(())
            }
            Ok(Err(error)) => Err(SmtpSessionEnd::Broken(error)),
            // The client is not reading replies, so a final reply is pointless.
            Err(_) => Err(SmtpSessionEnd::Closed),
        }
    }

    pub(super) async fn send_final_reply(&mut self, reply: &SmtpReply) {
        self.session.shut_down(reply);
        if let Err(end) = self.send(FINAL_REPLY_TIMEOUT).await {
            debug!(%end, "cannot send the final reply");
        }
    }

    pub(super) async fn read(&mut self) -> Result<(), SmtpSessionEnd> {
        let text = self.session.waits_for() == SmtpSessionWait::Text;
        self.check_draining()?;
        let transaction = self.transaction.as_ref();
        let is_begun = transaction.is_some_and(|transaction| transaction.body.is_some());
        let until = match text {
            true => self.deadlines.text_deadline(),
            false => self.deadlines.command_deadline(is_begun),
        };
        let confirms = self.is_idle() && self.is_confirmed_by_write();
        let until = match confirms {
            true => Instant::now() + DEVICE_CONFIRMATION_DELAY,
            false => until,
        };
        let stream = self.stream.as_mut().ok_or(SmtpSessionEnd::Closed)?;
        let read = tokio::select! {
            biased;
            farewell = self.leave.wait_for_request(), if self.draining.is_none() => Err(farewell),
            read = timeout_at(until, self.input.read(stream, text)) => Ok(read),
        };
        if text {
            // The timeout for the next command starts now.
            self.deadlines.reset_command();
        }
        match read {
            Err(farewell) => {
                self.draining = Some(farewell);
                self.session.drain();
                self.check_draining()
            }
            Ok(Err(_)) if confirms => {
                self.confirm_all();
                Ok(())
            }
            Ok(Err(_)) => Err(SmtpSessionEnd::Timeout),
            Ok(Ok(Ok(0))) => Err(SmtpSessionEnd::Closed),
            Ok(Ok(Ok(_))) => Ok(()),
            Ok(Ok(Err(error))) => Err(SmtpSessionEnd::Broken(error)),
        }
    }

    /// Ends the session if it is being drained and no message is being received.
    pub(super) fn check_draining(&self) -> Result<(), SmtpSessionEnd> {
        match &self.draining {
            Some(farewell) if self.is_idle() => Err(match farewell {
                SessionEndReason::ServerShutdown => SmtpSessionEnd::Stopping,
                SessionEndReason::EndedByAdmin(reason) => SmtpSessionEnd::Ended(reason.clone()),
            }),
            _ => Ok(()),
        }
    }

    /// True if the session is between messages.
    pub(super) fn is_idle(&self) -> bool {
        self.session.waits_for() == SmtpSessionWait::Command { transaction: false }
    }
}
