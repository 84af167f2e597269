//! Mail to and from a user, each message on a new connection.

use std::io;

use mailrook_tests::client::{Smtp, dot_stuffed};
use mailrook_tests::cluster::PORTS;

use super::User;
use crate::soak::{REMOTE_DOMAIN, locked};

impl User<'_> {
    pub(super) fn receive_by_smtp(&mut self) -> io::Result<()> {
        self.receive(Smtp::connect(PORTS.smtp)?)
    }

    pub(super) fn receive_by_lmtp(&mut self) -> io::Result<()> {
        self.receive(Smtp::connect_lmtp(PORTS.lmtp)?)
    }

    pub(super) fn submit(&self) -> io::Result<()> {
        let mut smtp = Smtp::login(PORTS.submission, &self.account.user, &self.account.password)?;
        let message = self.compose(1).remove(0);
        locked(&self.site.outbound).sending(&message);
        let to = format!("friend@{REMOTE_DOMAIN}");
        smtp.send_stuffed(&self.account.user, &[&to], &dot_stuffed(&message.bytes))?;
        locked(&self.site.outbound).acknowledge(&message);
        smtp.quit()
    }

    /// With one recipient, SMTP and LMTP have the same replies.
    fn receive(&mut self, mut smtp: Smtp) -> io::Result<()> {
        let message = self.deferred.take().unwrap_or_else(|| self.incoming(1).remove(0));
        let (from, text) = (format!("list@{REMOTE_DOMAIN}"), dot_stuffed(&message.bytes));
        if let Err(error) = smtp.send_stuffed(&from, &[&self.account.user], &text) {
            self.deferred = Some(message);
            return Err(error);
        }
        self.acknowledge(&message);
        smtp.quit()
    }
}
