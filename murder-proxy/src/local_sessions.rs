//! Sessions served in this process by `imap/server` and `imap/managesieve`.

use std::sync::Arc;

use mailrook_imap_server::{MailAccessContext, MailClientConnection, serve_imap, serve_pop3};
use mailrook_managesieve::{ManageSieveContext, serve_managesieve};

use crate::{AcceptedClient, MailAccessProtocol, SessionFuture, SessionHandler};

/// Serves IMAP, POP3 and ManageSieve sessions in this process.
#[derive(Clone, Debug)]
pub struct InProcessSessionHandler {
    mail: Arc<MailAccessContext>,
    sieve: Arc<ManageSieveContext>,
}

impl InProcessSessionHandler {
    /// Handler for sessions that share these contexts.
    pub fn new(
        mail: Arc<MailAccessContext>,
        sieve: Arc<ManageSieveContext>,
    ) -> Arc<InProcessSessionHandler> {
        Arc::new(InProcessSessionHandler { mail, sieve })
    }
}

impl SessionHandler for InProcessSessionHandler {
    fn run_session(&self, session: AcceptedClient) -> SessionFuture {
        let AcceptedClient { protocol, connection, starttls, plaintext_login, registration } =
            session;
        let client = MailClientConnection { connection, starttls, plaintext_login, registration };
        match protocol {
            MailAccessProtocol::Imap | MailAccessProtocol::Imaps => {
                serve_imap(client, Arc::clone(&self.mail))
            }
            MailAccessProtocol::Pop3 | MailAccessProtocol::Pop3s => {
                serve_pop3(client, Arc::clone(&self.mail))
            }
            MailAccessProtocol::ManageSieve => serve_managesieve(client, Arc::clone(&self.sieve)),
        }
    }
}

#[cfg(test)]
mod tests;
