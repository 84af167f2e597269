//! Connection to a milter for one SMTP connection. All I/O of the protocol is here.

use std::time::Duration;

use bytes::BytesMut;
use mailrook_config::HookAddressConfig;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

use super::{MilterSession, MilterStep, MilterVerdict, negotiation, packet};
use crate::{
    HookClientInfo, MailFrom, RcptTo,
    address::{HookStream, write_without_waiting},
    error::HookError,
    message::EditableMessage,
};

/// Packet that ends a session (`SMFIC_QUIT`).
const QUIT: &[u8] = b"\0\0\0\x01Q";

/// Connects and negotiates options, which tests responsiveness without involving a message.
pub(crate) async fn probe(address: &HookAddressConfig) -> Result<(), HookError> {
    let mut stream = crate::address::connect(address).await.map_err(HookError::Connect)?;
    let mut offer = Vec::new();
    packet::write(&mut offer, b'O', &[&negotiation::offer()]);
    stream.write_all(&offer).await?;
    let mut answer = BytesMut::new();
    while packet::read(&mut answer)?.is_none() {
        if stream.read_buf(&mut answer).await? == 0 {
            return Err(HookError::Closed);
        }
    }
    write_without_waiting(&mut *stream, QUIT);
    Ok(())
}

/// Connected milter.
#[derive(Debug)]
pub(crate) struct MilterConnection {
    stream: Box<dyn HookStream>,
    session: MilterSession,
    timeout: Duration,
}

impl MilterConnection {
    /// Connects. Nothing is sent before `MAIL`.
    pub(crate) async fn open(
        address: &HookAddressConfig,
        patience: Duration,
        client: &HookClientInfo,
        body_max: usize,
    ) -> Result<MilterConnection, HookError> {
        let stream = timeout(patience, crate::address::connect(address)).await;
        let stream = stream.map_err(|_| HookError::Timeout)?;
        Ok(MilterConnection {
            stream: stream.map_err(HookError::Connect)?,
            session: MilterSession::new(client.clone(), body_max),
            timeout: patience,
        })
    }

    /// Starts the `MAIL` command. [`MilterConnection::exchange`] completes this and the following commands.
    pub(crate) fn begin_mail(&mut self, client: &HookClientInfo, sender: MailFrom) {
        self.session.mail(client, sender);
    }

    pub(crate) fn begin_rcpt(&mut self, recipient: RcptTo) {
        self.session.rcpt(recipient);
    }

    pub(crate) fn begin_message(&mut self, id: &str, message: EditableMessage) {
        self.session.message(id, message);
    }

    pub(crate) fn reset(&mut self) {
        self.session.reset();
    }

    /// Exchanges packets until the milter has decided. The timeout applies to each read and write.
    pub(crate) async fn exchange(&mut self) -> Result<MilterVerdict, HookError> {
        loop {
            match self.session.step()? {
                MilterStep::Write => {
                    let written = self.stream.write_all(self.session.output());
                    timeout(self.timeout, written).await.map_err(|_| HookError::Timeout)??;
                    self.session.output().clear();
                }
                MilterStep::Read => {
                    let read = self.stream.read_buf(self.session.input());
                    let read = timeout(self.timeout, read).await;
                    if read.map_err(|_| HookError::Timeout)?? == 0 {
                        return Err(HookError::Closed);
                    }
                }
                MilterStep::Done(answer) => return Ok(answer),
            }
        }
    }
}

impl Drop for MilterConnection {
    /// Ends the session. If this cannot be sent at once, the milter sees the connection close.
    fn drop(&mut self) {
        write_without_waiting(&mut *self.stream, QUIT);
    }
}
