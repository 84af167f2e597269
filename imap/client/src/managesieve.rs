//! The ManageSieve client (RFC 5804).

use std::fmt;

use crate::{
    ClientError, Endpoint, Forwarding, Login, RawConnection, Result, Security,
    connection::{Connection, establish, unusable},
    error::{decode_text, printable},
    imap::lenient::Reader,
    login::Credentials,
};

/// Largest response: sixteen times Dovecot's default limit for a script.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// Longest quoted string (RFC 5804 §4).
const QUOTED_BYTES_MAX: usize = 1024;

/// A connection to a ManageSieve server. Every method can fail with any [`ClientError`].
pub struct SieveClient {
    connection: Connection,
    capabilities: Vec<(String, Option<String>)>,
    /// False from the start of a command to its completion.
    idle: bool,
}

/// A script in LISTSCRIPTS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptEntry {
    /// Name of the script.
    pub name: String,
    /// True for the script that runs at delivery.
    pub active: bool,
}

/// A line of a response, with its literals.
enum Line {
    /// Strings and atoms.
    Data(Vec<Vec<u8>>),
    /// OK or NO.
    Completion(Result<()>),
}

impl SieveClient {
    /// Connects, starts TLS and passes on the client's address. Every failure is temporary.
    pub async fn connect(endpoint: &Endpoint) -> Result<SieveClient> {
        establish(endpoint, async {
            let mut client = SieveClient::new(Connection::open(endpoint).await?);
            client.read_capabilities().await?;
            if let Security::StartTls(trust) = &endpoint.security {
                let started = client.run(b"STARTTLS", &[]).await;
                started.map_err(|error| error.into_outage("STARTTLS refused"))?;
                client.connection = client.connection.start_tls(endpoint, trust).await?;
                // RFC 5804 §2.2.
                client.read_capabilities().await?;
            }
            if let Forwarding::Xclient(origin) = &endpoint.forwarding
                && client.capabilities.iter().any(|(name, _)| name == "XCLIENT")
            {
                client.run(origin.xclient().as_bytes(), &[]).await?;
            }
            Ok(client)
        })
        .await
    }

    /// Logs in. Only rejected credentials result in [`ClientError::LoginRefused`].
    pub async fn login(&mut self, login: &Login) -> Result<()> {
        let result = self.authenticate(login.credentials().await?).await;
        if login.should_retry(&result) {
            return self.authenticate(login.credentials().await?).await;
        }
        result
    }

    /// Names, in upper case, and values of the capabilities before the login.
    pub fn capabilities(&self) -> &[(String, Option<String>)] {
        &self.capabilities
    }

    /// Lists the user's scripts.
    pub async fn list(&mut self) -> Result<Vec<ScriptEntry>> {
        let lines = self.run(b"LISTSCRIPTS", &[]).await?;
        let scripts = lines.iter().filter_map(|words| {
            Some(ScriptEntry {
                name: decode_text(words.first()?),
                active: words.get(1).is_some_and(|word| word.eq_ignore_ascii_case(b"ACTIVE")),
            })
        });
        Ok(scripts.collect())
    }

    /// Returns a script as it is stored, which need not be UTF-8.
    pub async fn get(&mut self, name: &str) -> Result<Vec<u8>> {
        let lines = self.run(b"GETSCRIPT", &[name.as_bytes()]).await?;
        let script = lines.into_iter().flatten().next();
        script.ok_or_else(|| ClientError::unexpected("ManageSieve", b"OK without the script"))
    }

    /// Stores a script. The server refuses one that it cannot compile.
    pub async fn put(&mut self, name: &str, script: &[u8]) -> Result<()> {
        self.run(b"PUTSCRIPT", &[name.as_bytes(), script]).await.map(drop)
    }

    /// Activates a script, or deactivates the active script.
    pub async fn activate(&mut self, name: Option<&str>) -> Result<()> {
        let name = name.unwrap_or("").as_bytes();
        self.run(b"SETACTIVE", &[name]).await.map(drop)
    }

    /// Deletes a script that is not active.
    pub async fn delete(&mut self, name: &str) -> Result<()> {
        self.run(b"DELETESCRIPT", &[name.as_bytes()]).await.map(drop)
    }

    /// Logs out, ignoring errors.
    pub async fn logout(mut self) {
        let _ = self.run(b"LOGOUT", &[]).await;
    }

    /// Hands the connection over to a proxy.
    pub fn into_raw(self) -> RawConnection {
        self.connection.into_raw()
    }

    pub(crate) fn new(connection: Connection) -> SieveClient {
        SieveClient { connection, capabilities: Vec::new(), idle: true }
    }

    pub(crate) async fn read_capabilities(&mut self) -> Result<()> {
        let lines = self.read_response().await?;
        let pairs = lines.iter().filter_map(|words| {
            let name = decode_text(words.first()?).to_ascii_uppercase();
            Some((name, words.get(1).map(|value| decode_text(value))))
        });
        self.capabilities = pairs.collect();
        Ok(())
    }

    async fn authenticate(&mut self, credentials: Credentials) -> Result<()> {
        let mechanism = credentials.mechanism;
        let offered = self.capabilities.iter().any(|(name, value)| {
            let mut mechanisms = value.as_deref().unwrap_or("").split(' ');
            name == "SASL" && mechanisms.any(|name| name.eq_ignore_ascii_case(mechanism))
        });
        if !offered {
            return Err(ClientError::Temporary(format!(
                "the server does not offer {mechanism} on this connection; it may require TLS"
            )));
        }
        let arguments = [mechanism.as_bytes(), credentials.response.expose().as_bytes()];
        self.send(b"AUTHENTICATE", &arguments).await?;
        let mut line = self.read_line().await?;
        // XOAUTH2 reports its failure in a challenge, and expects an empty response.
        if let Line::Data(_) = line {
            self.connection.write_line("\"\"").await?;
            line = self.read_line().await?;
        }
        let Line::Completion(result) = line else {
            return Err(ClientError::unexpected("ManageSieve", b"a second challenge"));
        };
        self.idle = true;
        result.map_err(ClientError::at_login)
    }

    async fn run(&mut self, command: &[u8], arguments: &[&[u8]]) -> Result<Vec<Vec<Vec<u8>>>> {
        self.send(command, arguments).await?;
        self.read_response().await
    }

    async fn send(&mut self, command: &[u8], arguments: &[&[u8]]) -> Result<()> {
        if !std::mem::replace(&mut self.idle, false) {
            return Err(unusable());
        }
        let mut line = command.to_vec();
        for (index, argument) in arguments.iter().enumerate() {
            // Cyrus takes a script only as a literal.
            let is_script = command == b"PUTSCRIPT" && index == 1;
            let is_plain = |byte: &u8| (b' '..=b'~').contains(byte) && !b"\"\\".contains(byte);
            if !is_script && argument.len() <= QUOTED_BYTES_MAX && argument.iter().all(is_plain) {
                line.extend_from_slice(b" \"");
                line.extend_from_slice(argument);
                line.push(b'"');
            } else {
                line.extend_from_slice(format!(" {{{}+}}\r\n", argument.len()).as_bytes());
                line.extend_from_slice(argument);
            }
        }
        line.extend_from_slice(b"\r\n");
        self.connection.write(&line).await
    }

    async fn read_response(&mut self) -> Result<Vec<Vec<Vec<u8>>>> {
        let (mut lines, mut size) = (Vec::new(), 0);
        while size <= RESPONSE_BYTES_MAX {
            match self.read_line().await? {
                Line::Data(words) => {
                    // Empty lines and words count too.
                    size += words.iter().map(|word| word.len() + 24).sum::<usize>() + 24;
                    lines.push(words);
                }
                Line::Completion(result) => {
                    self.idle = true;
                    return result.map(|()| lines);
                }
            }
        }
        Err(too_large())
    }

    /// Reads a line with its literals. BYE is an error.
    async fn read_line(&mut self) -> Result<Line> {
        let mut bytes = Vec::new();
        loop {
            let line = self.connection.read_line(RESPONSE_BYTES_MAX).await?;
            bytes.extend_from_slice(&line);
            let Some(length) = announced_length(&line) else {
                return parse_line(&bytes);
            };
            if bytes.len().saturating_add(length) > RESPONSE_BYTES_MAX {
                return Err(too_large());
            }
            bytes.extend_from_slice(b"\r\n");
            bytes.extend(self.connection.read_exact(length).await?);
        }
    }
}

impl fmt::Debug for SieveClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SieveClient").finish_non_exhaustive()
    }
}

/// Length of the literal that a line announces at its end.
fn announced_length(line: &[u8]) -> Option<usize> {
    let line = line.strip_suffix(b"}")?;
    let digits = str::from_utf8(&line[memchr::memrchr(b'{', line)? + 1..]).ok()?;
    digits.trim_end_matches('+').parse().ok()
}

fn parse_line(bytes: &[u8]) -> Result<Line> {
    let unexpected = || ClientError::unexpected("ManageSieve", bytes);
    let mut reader = Reader(bytes);
    if matches!(reader.peek(), None | Some(b'"' | b'{')) {
        let mut words = Vec::new();
        while reader.peek().is_some() {
            words.push(reader.string().ok_or_else(unexpected)?);
        }
        return Ok(Line::Data(words));
    }
    // RFC 5804 §1.2: a status, then an optional code and an optional text.
    let status = reader.keyword();
    let code = reader.strings().and_then(|words| words.into_iter().next());
    let code = code.map(|code| decode_text(&code).to_ascii_uppercase());
    let text = printable(&reader.string().unwrap_or_else(|| bytes.to_vec()));
    let error = ClientError::from_reply(code.as_deref(), &text);
    match &*status {
        "OK" => Ok(Line::Completion(Ok(()))),
        "NO" => Ok(Line::Completion(Err(error))),
        "BYE" => Err(error.into_outage("the server closed the connection")),
        _ => Err(unexpected()),
    }
}

fn too_large() -> ClientError {
    ClientError::Temporary(format!(
        "the server sent a response of more than {RESPONSE_BYTES_MAX} bytes"
    ))
}
