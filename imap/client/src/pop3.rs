//! The POP3 client (RFC 1939): enough to learn UIDLs, and to log in for a proxy. It never retrieves
//! or deletes a message.

use std::{collections::HashMap, fmt};

use crate::{
    ClientError, Endpoint, Forwarding, Login, RawConnection, Result, Security,
    connection::{Connection, establish, unusable},
    error::{decode_text, printable},
    login::{Credentials, forbid},
};

/// Longest line. Headers of real mail exceed the 1,000 bytes of RFC 5322 §2.1.1 by far.
const LINE_BYTES_MAX: usize = 16 << 20;

/// Largest multi-line response: the UIDLs of three million messages.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// Maximum commands in flight (RFC 2449 §6.6).
const PIPELINE_DEPTH: usize = 64;

/// A connection to a POP3 server. Every method can fail with any [`ClientError`].
pub struct Pop3Client {
    connection: Connection,
    capabilities: Vec<String>,
    /// False from the start of a command to its completion.
    idle: bool,
}

/// A message of the maildrop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pop3Message {
    /// Message number in this session.
    pub number: u32,
    /// Unique id, even if it is longer than RFC 1939 §7 allows, or not unique.
    pub uidl: String,
    /// Size according to LIST.
    pub size: Option<u64>,
}

impl Pop3Client {
    /// Connects, starts TLS and passes on the client's address. Every failure is temporary.
    pub async fn connect(endpoint: &Endpoint) -> Result<Pop3Client> {
        establish(endpoint, async {
            let mut client = Pop3Client::new(Connection::open(endpoint).await?);
            let greeting = client.read_status().await??;
            if let Security::StartTls(trust) = &endpoint.security {
                let started = client.run("STLS").await;
                started.map_err(|error| error.into_outage("STLS refused"))?;
                client.connection = client.connection.start_tls(endpoint, trust).await?;
            }
            client.learn_capabilities().await?;
            if let Forwarding::Xclient(origin) = &endpoint.forwarding
                && (greeting.starts_with("[XCLIENT]") || client.has_capability("XCLIENT"))
            {
                client.run(&origin.xclient()).await?;
            }
            Ok(client)
        })
        .await
    }

    /// Turns on UTF-8 (RFC 6856 §2.1) if the server has it. Must precede the login. Without it,
    /// Courier replaces each 8-bit header with a notice. A proxy must not call this, because the
    /// choice is its client's.
    pub async fn enable_utf8(&mut self) -> Result<()> {
        if self.has_capability("UTF8") {
            self.run("UTF8").await?;
        }
        Ok(())
    }

    /// Logs in. Only rejected credentials result in [`ClientError::LoginRefused`].
    pub async fn login(&mut self, login: &Login) -> Result<()> {
        let result = self.authenticate(login.credentials().await?).await;
        if login.should_retry(&result) {
            return self.authenticate(login.credentials().await?).await;
        }
        result
    }

    /// The lines of CAPA before the login.
    pub fn capabilities(&self) -> &[String] {
        &self.capabilities
    }

    /// Lists all messages in the server's order, from UIDL and LIST.
    pub async fn list(&mut self) -> Result<Vec<Pop3Message>> {
        let sizes = self.numbered_lines("LIST").await?;
        let sizes: HashMap<_, _> = sizes.into_iter().collect();
        let uidls = self.numbered_lines("UIDL").await?;
        let messages = uidls.into_iter().map(|(number, uidl)| Pop3Message {
            number,
            uidl,
            size: sizes.get(&number).and_then(|rest| rest.split(' ').next()?.parse().ok()),
        });
        Ok(messages.collect())
    }

    /// Returns the header of each message (`TOP n 0`), with CRLF line ends. The commands are
    /// pipelined if the server allows it. The outer error is a connection failure.
    pub async fn headers(&mut self, numbers: &[u32]) -> Result<Vec<Result<Vec<u8>>>> {
        let depth = match self.has_capability("PIPELINING") {
            true => PIPELINE_DEPTH,
            false => 1,
        };
        self.begin()?;
        let mut headers = Vec::new();
        for window in numbers.chunks(depth) {
            for number in window {
                self.connection.write_line(&format!("TOP {number} 0")).await?;
            }
            for _ in window {
                headers.push(match self.read_status().await? {
                    Ok(_) => Ok(self.read_lines().await?),
                    Err(error) => Err(error),
                });
            }
        }
        self.idle = true;
        Ok(headers)
    }

    /// Ends the session, ignoring errors.
    pub async fn quit(mut self) {
        let _ = self.run("QUIT").await;
    }

    /// Hands the connection over to a proxy.
    pub fn into_raw(self) -> RawConnection {
        self.connection.into_raw()
    }

    pub(crate) fn new(connection: Connection) -> Pop3Client {
        Pop3Client { connection, capabilities: Vec::new(), idle: true }
    }

    /// True if a line of CAPA starts with the first word of `wanted`, and contains its other words.
    fn has_capability(&self, wanted: &str) -> bool {
        self.capabilities.iter().any(|line| {
            let line = line.to_ascii_uppercase();
            let words: Vec<_> = line.split(' ').collect();
            wanted.split(' ').next() == words.first().copied()
                && wanted.split(' ').all(|word| words.contains(&word))
        })
    }

    pub(crate) async fn learn_capabilities(&mut self) -> Result<()> {
        match self.run_multiline("CAPA").await {
            Ok(lines) => self.capabilities = lines.lines().map(str::to_owned).collect(),
            Err(ClientError::Refused { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn authenticate(&mut self, credentials: Credentials) -> Result<()> {
        let has_plain = self.has_capability("SASL PLAIN");
        if let Some((name, password)) = credentials.fallback.as_ref().filter(|_| !has_plain) {
            forbid('\r', &[name, password.expose()])?;
            forbid('\n', &[name, password.expose()])?;
            let user = self.run(&format!("USER {name}")).await;
            user.map_err(ClientError::at_login)?;
            let pass = self.run(&format!("PASS {}", password.expose())).await;
            return pass.map(drop).map_err(ClientError::at_login);
        }
        // RFC 5034 §4. An initial response could exceed the 255 bytes of a command.
        self.begin()?;
        let command = format!("AUTH {}", credentials.mechanism);
        let mut reply = Vec::new();
        // XOAUTH2 reports its failure in a further challenge, and expects an empty line.
        for (round, line) in
            [command.as_str(), credentials.response.expose(), ""].into_iter().enumerate()
        {
            self.connection.write_line(line).await?;
            reply = self.connection.read_line(LINE_BYTES_MAX).await?;
            if reply == b"+" || reply.starts_with(b"+ ") {
                continue;
            }
            let status = parse_status(&reply)?.map(drop);
            self.idle = true;
            return status.map_err(|error| match round {
                0 => error.into_outage(&format!("{command} refused")),
                _ => error.at_login(),
            });
        }
        Err(ClientError::unexpected("POP3", &reply))
    }

    async fn numbered_lines(&mut self, command: &str) -> Result<Vec<(u32, String)>> {
        let text = self.run_multiline(command).await?;
        let lines = text.lines().map(|line| {
            let parts = line.trim().split_once(' ');
            let parts = parts.and_then(|(n, rest)| Some((n.parse().ok()?, rest.trim().to_owned())));
            parts.ok_or_else(|| ClientError::unexpected("POP3", line.as_bytes()))
        });
        lines.collect()
    }

    fn begin(&mut self) -> Result<()> {
        match std::mem::replace(&mut self.idle, false) {
            true => Ok(()),
            false => Err(unusable()),
        }
    }

    async fn run(&mut self, command: &str) -> Result<String> {
        self.begin()?;
        self.connection.write_line(command).await?;
        let status = self.read_status().await?;
        self.idle = true;
        status
    }

    async fn run_multiline(&mut self, command: &str) -> Result<String> {
        self.run(command).await?;
        self.begin()?;
        let lines = self.read_lines().await?;
        self.idle = true;
        Ok(decode_text(&lines))
    }

    /// The outer error is a connection failure; the inner error is the server's `-ERR`.
    async fn read_status(&mut self) -> Result<Result<String>> {
        parse_status(&self.connection.read_line(LINE_BYTES_MAX).await?)
    }

    /// Reads up to the final dot, and removes the byte-stuffing (RFC 1939 §3).
    async fn read_lines(&mut self) -> Result<Vec<u8>> {
        let mut text = Vec::new();
        while text.len() <= RESPONSE_BYTES_MAX {
            let line = self.connection.read_line(LINE_BYTES_MAX).await?;
            if line == b"." {
                return Ok(text);
            }
            text.extend_from_slice(line.strip_prefix(b".").unwrap_or(&line));
            text.extend_from_slice(b"\r\n");
        }
        Err(ClientError::Temporary(format!(
            "the server sent a response of more than {RESPONSE_BYTES_MAX} bytes"
        )))
    }
}

impl fmt::Debug for Pop3Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pop3Client").finish_non_exhaustive()
    }
}

fn parse_status(line: &[u8]) -> Result<Result<String>> {
    if let Some(text) = line.strip_prefix(b"+OK") {
        return Ok(Ok(printable(text)));
    }
    let Some(text) = line.strip_prefix(b"-ERR").map(printable) else {
        return Err(ClientError::unexpected("POP3", line));
    };
    // RFC 2449 §8.
    Ok(Err(match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((code, rest)) => {
            ClientError::from_reply(Some(&code.to_ascii_uppercase()), rest.trim())
        }
        None => ClientError::from_reply(None, &text),
    }))
}
