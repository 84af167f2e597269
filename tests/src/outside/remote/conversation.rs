//! SMTP session of the remote.

use std::io;
use std::net::{IpAddr, TcpStream};
use std::sync::Arc;
use std::time::Instant;

use super::wire::Wire;
use super::{Arrival, Shared, Step};
use crate::client::wire_error;

/// Lines of a text after which it counts as begun: any message's header is longer.
const FIRST_LINES: usize = 5;

/// An SMTP session.
pub(super) struct Conversation<'a> {
    shared: &'a Shared,
    wire: Wire,
    from: IpAddr,
    reverse_path: String,
    recipients: Vec<String>,
}

impl<'a> Conversation<'a> {
    /// Answers the client until the connection ends.
    pub(super) fn run(shared: &'a Shared, stream: TcpStream, from: IpAddr) -> io::Result<()> {
        let mut conversation = Self {
            shared,
            wire: Wire::new(stream)?,
            from,
            reverse_path: String::new(),
            recipients: Vec::new(),
        };
        if !conversation.answered(Step::Connect)? {
            conversation.wire.say("220 remote.example ESMTP");
        }
        let mut line = Vec::new();
        loop {
            line.clear();
            if !conversation.wire.line(&mut line)? {
                return Ok(());
            }
            let text = String::from_utf8_lossy(&line).trim_end().to_owned();
            let verb = text.split([' ', ':']).next().unwrap_or_default();
            match verb.to_ascii_uppercase().as_str() {
                "EHLO" | "HELO" => conversation.hello()?,
                "STARTTLS" => conversation = conversation.start_tls()?,
                "MAIL" => conversation.mail(&text)?,
                "RCPT" => conversation.rcpt(&text)?,
                "DATA" => conversation.data()?,
                "RSET" => {
                    conversation.forget();
                    conversation.wire.say("250 2.0.0 forgotten");
                }
                "NOOP" => conversation.wire.say("250 2.0.0 ok"),
                "QUIT" => {
                    conversation.wire.say("221 2.0.0 bye");
                    return conversation.wire.flush();
                }
                _ => conversation.wire.say("500 5.5.2 what?"),
            }
        }
    }

    /// Pauses here if a test asked for it, and sends the reply that it set, if any.
    fn answered(&mut self, step: Step) -> io::Result<bool> {
        self.stop(step)?;
        let reply = self.scripted(step);
        if let Some(reply) = &reply {
            self.wire.say(reply);
        }
        Ok(reply.is_some())
    }

    fn stop(&mut self, step: Step) -> io::Result<()> {
        let hold = {
            let holds = &mut self.shared.book().holds;
            let at = holds.iter().position(|hold| hold.step == step);
            at.and_then(|at| holds.remove(at))
        };
        if let Some(hold) = hold {
            self.wire.flush()?;
            // The test may have dropped its hold, which lets the session continue.
            let _ = hold.reached.send(self.from);
            let _ = hold.goes_on.recv();
        }
        Ok(())
    }

    fn scripted(&self, step: Step) -> Option<String> {
        let mut book = self.shared.book();
        let mut replies = book.replies.iter_mut();
        let scripted = replies.find(|reply| reply.step == step && reply.times > 0)?;
        scripted.times -= 1;
        Some(scripted.reply.clone())
    }

    fn forget(&mut self) {
        self.reverse_path.clear();
        self.recipients.clear();
    }

    fn hello(&mut self) -> io::Result<()> {
        self.forget();
        if !self.answered(Step::Hello)? {
            self.wire.say("250-remote.example");
            if self.shared.tls.is_some() && !self.wire.is_tls() {
                self.wire.say("250-STARTTLS");
            }
            self.wire
                .say("250-PIPELINING\r\n250-8BITMIME\r\n250-ENHANCEDSTATUSCODES\r\n250 SIZE 0");
        }
        Ok(())
    }

    fn start_tls(mut self) -> io::Result<Self> {
        if self.answered(Step::StartTls)? {
            return Ok(self);
        }
        let Some(config) = &self.shared.tls else {
            self.wire.say("502 5.5.1 not here");
            return Ok(self);
        };
        self.wire.say("220 2.0.0 go ahead");
        self.wire.flush()?;
        self.wire = self.wire.start_tls(Arc::clone(config))?;
        Ok(self)
    }

    fn mail(&mut self, line: &str) -> io::Result<()> {
        self.forget();
        if !self.answered(Step::Mail)? {
            self.reverse_path = path(line);
            self.wire.say("250 2.1.0 ok");
        }
        Ok(())
    }

    fn rcpt(&mut self, line: &str) -> io::Result<()> {
        if !self.answered(Step::Rcpt)? {
            self.recipients.push(path(line));
            self.wire.say("250 2.1.5 ok");
        }
        Ok(())
    }

    fn data(&mut self) -> io::Result<()> {
        if self.answered(Step::Data)? {
            return Ok(());
        }
        if self.recipients.is_empty() {
            self.wire.say("554 5.5.1 no valid recipients");
            return Ok(());
        }
        self.wire.say("354 go ahead");
        let text = self.text()?;
        if let Some(refusal) = self.scripted(Step::Dot) {
            self.shared.book().refused += 1;
            self.stop(Step::Dot)?;
            self.wire.say(&refusal);
            return Ok(());
        }
        // The message counts as accepted from here on, even if the reply is lost.
        let place = self.write_down(text);
        self.stop(Step::Dot)?;
        self.wire.say("250 2.0.0 taken");
        self.wire.flush()?;
        self.shared.book().arrivals[place].is_acknowledged = true;
        self.stop(Step::Accepted)
    }

    /// Records the message; returns its index.
    fn write_down(&mut self, text: Vec<u8>) -> usize {
        let arrival = Arrival {
            from: self.from,
            reverse_path: std::mem::take(&mut self.reverse_path),
            recipients: std::mem::take(&mut self.recipients),
            text,
            at: Instant::now(),
            is_tls: self.wire.is_tls(),
            is_acknowledged: false,
        };
        let arrivals = &mut self.shared.book().arrivals;
        arrivals.push(arrival);
        arrivals.len() - 1
    }

    /// Reads the text up to the final dot (RFC 5321 §4.5.2).
    fn text(&mut self) -> io::Result<Vec<u8>> {
        let mut text = Vec::new();
        for number in 0.. {
            if number == FIRST_LINES {
                self.answered(Step::Text)?;
            }
            let begin = text.len();
            if !self.wire.line(&mut text)? {
                return Err(wire_error("the text has no end"));
            }
            if text[begin] == b'.' {
                if &text[begin..] == b".\r\n" {
                    text.truncate(begin);
                    break;
                }
                text.remove(begin);
            }
        }
        Ok(text)
    }
}

/// Address between the angle brackets.
fn path(line: &str) -> String {
    let path = line.split_once('<').and_then(|(_, rest)| rest.split('>').next());
    path.unwrap_or_default().to_owned()
}
