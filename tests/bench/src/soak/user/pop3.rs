//! A POP3 client that lists the inbox, and takes one message.

use std::io;

use mailrook_tests::client::Pop3;
use mailrook_tests::cluster::PORTS;
use rand::seq::IndexedRandom;

use super::{INBOX, User};
use crate::soak::tier::Read;

impl User<'_> {
    pub(super) fn use_pop3(&mut self) -> io::Result<()> {
        let mut pop3 = Pop3::login(PORTS.pop3, &self.account.user, &self.account.password)?;
        let listed = pop3.uidl()?;
        let Some(&(number, _)) = listed.choose(&mut self.random) else {
            return pop3.quit().map(drop);
        };
        let read = Read::begin(self.run, || {
            let header = pop3.lines(&format!("TOP {number} 0"))?.concat();
            Ok(String::from_utf8_lossy(&header).into_owned())
        })?;
        let Some(bytes) = read.finish(pop3.retrieve(number))? else {
            return Ok(());
        };
        let Some(message) = self.check_read(INBOX, bytes) else {
            return pop3.quit().map(drop);
        };
        pop3.command(&format!("DELE {number}"))?;
        self.ledger.moving(&message.id, None);
        pop3.quit()?;
        self.acknowledge_deletion(&message);
        Ok(())
    }
}
