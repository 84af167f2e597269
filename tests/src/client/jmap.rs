//! JMAP client (RFC 8620) that sends each request once, over one connection.

use std::io;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Value, json};

use super::{Conn, tls_config, wire_error};

const MAIL: &str = "urn:ietf:params:jmap:mail";
const USING: [&str; 4] = [
    "urn:ietf:params:jmap:core",
    MAIL,
    "urn:ietf:params:jmap:submission",
    "urn:ietf:params:jmap:quota",
];

/// A connection of a user.
pub struct Jmap {
    conn: Conn,
    port: u16,
    authorization: String,
    /// ID of the account.
    pub account: String,
    using: &'static [&'static str],
    /// `Idempotency-Key` of the request that is being sent.
    key: Option<String>,
}

impl Jmap {
    /// Connects and logs in.
    pub fn login(port: u16, trusted: &Path, user: &str, password: &str) -> io::Result<Self> {
        let mut jmap = Self {
            conn: Conn::connect_tls(port, tls_config(trusted)?)?,
            port,
            authorization: BASE64.encode(format!("{user}:{password}")),
            account: String::new(),
            using: &USING,
            key: None,
        };
        let session = jmap.session()?;
        let account = session["primaryAccounts"][MAIL].as_str();
        account.unwrap_or_default().clone_into(&mut jmap.account);
        Ok(jmap)
    }

    /// Fetches the session object.
    pub fn session(&mut self) -> io::Result<Value> {
        self.ask("GET /.well-known/jmap", "", b"")
    }

    /// Sets the account of further calls, uploads and downloads.
    pub fn set_account(&mut self, account: &str) {
        account.clone_into(&mut self.account);
    }

    /// Downloads a blob whose size the server knows beforehand.
    pub fn download(&mut self, blob: &str) -> io::Result<Vec<u8>> {
        let line = format!("GET /jmap/download/{}/{blob}/file", self.account);
        self.fetch(&line, "", b"")
    }

    /// Sets the capabilities that further requests name.
    pub fn set_using(&mut self, using: &'static [&'static str]) {
        self.using = using;
    }

    /// Calls methods on the user's account; returns the arguments of each response. The same calls
    /// are the same bytes, whichever node they are sent to.
    pub fn call(&mut self, calls: &[(&str, Value)]) -> io::Result<Vec<Value>> {
        let calls = calls.iter().enumerate().map(|(number, (method, arguments))| {
            let mut arguments = arguments.clone();
            arguments["accountId"] = json!(self.account);
            json!([method, arguments, number.to_string()])
        });
        let request = json!({"using": self.using, "methodCalls": calls.collect::<Vec<_>>()});
        let body = request.to_string();
        let mut answer = self.ask("POST /jmap/api", "application/json", body.as_bytes())?;
        let responses = answer["methodResponses"].as_array_mut();
        let responses = responses.ok_or_else(|| wire_error("no responses"))?;
        Ok(responses.iter_mut().map(|one| one[1].take()).collect())
    }

    /// Like [`Self::call`], with an `Idempotency-Key`: the same key and calls are a retry.
    pub fn call_with_key(&mut self, key: &str, calls: &[(&str, Value)]) -> io::Result<Vec<Value>> {
        self.key = Some(key.to_owned());
        self.call(calls)
    }

    /// Uploads a file; returns the id of its blob.
    pub fn upload(&mut self, media_type: &str, file: &[u8]) -> io::Result<String> {
        let line = format!("POST /jmap/upload/{}", self.account);
        let answer = self.ask(&line, media_type, file)?;
        let blob = answer["blobId"].as_str();
        Ok(blob.ok_or_else(|| wire_error("no blob"))?.to_owned())
    }

    /// Has the server tell of changes from here on.
    pub fn follow(mut self, types: &str) -> io::Result<JmapChanges> {
        let line = format!("GET /jmap/events?types={types}&closeafter=no&ping=0");
        self.send(&line, "", b"")?;
        self.read_header()?;
        // The stream is open once something has come.
        while !self.conn.line()?.starts_with(b"retry: ") {}
        Ok(JmapChanges { conn: self.conn })
    }

    fn ask(&mut self, line: &str, media_type: &str, body: &[u8]) -> io::Result<Value> {
        serde_json::from_slice(&self.fetch(line, media_type, body)?).map_err(io::Error::from)
    }

    fn fetch(&mut self, line: &str, media_type: &str, body: &[u8]) -> io::Result<Vec<u8>> {
        self.send(line, media_type, body)?;
        let (status, length) = self.read_header()?;
        let mut answer = Vec::new();
        self.conn.read_into(&mut answer, length)?;
        if !(200..300).contains(&status) {
            let said = String::from_utf8_lossy(&answer);
            return Err(wire_error(format!("{line}: {status} {said}")));
        }
        Ok(answer)
    }

    fn send(&mut self, line: &str, media_type: &str, body: &[u8]) -> io::Result<()> {
        let mut request = format!(
            "{line} HTTP/1.1\r\nHost: localhost:{}\r\nAuthorization: Basic {}\r\nContent-Length: {}\r\n",
            self.port,
            self.authorization,
            body.len()
        );
        if let Some(key) = self.key.take() {
            request += &format!("Idempotency-Key: {key}\r\n");
        }
        if !media_type.is_empty() {
            request += &format!("Content-Type: {media_type}\r\n");
        }
        self.conn.send(&[request.as_bytes(), b"\r\n", body].concat())
    }

    /// Status of an answer, and the length of its body if that is told.
    fn read_header(&mut self) -> io::Result<(u16, usize)> {
        let status = String::from_utf8_lossy(&self.conn.line()?).into_owned();
        let code = status.split(' ').nth(1).and_then(|code| code.parse().ok());
        let code = code.ok_or_else(|| wire_error(status))?;
        let mut length = 0;
        loop {
            let line = String::from_utf8_lossy(&self.conn.line()?).to_ascii_lowercase();
            if line.is_empty() {
                return Ok((code, length));
            }
            if let Some(value) = line.strip_prefix("content-length:") {
                length = value.trim().parse().map_err(io::Error::other)?;
            }
        }
    }
}

/// Changes of an account as they happen (RFC 8620 §7.3).
pub struct JmapChanges {
    conn: Conn,
}

impl JmapChanges {
    /// Waits for the next change; returns the new state of each data type.
    pub fn next_change(&mut self) -> io::Result<Value> {
        loop {
            let line = self.conn.line()?;
            let Some(data) = line.strip_prefix(b"data: ") else {
                continue;
            };
            let mut change: Value = serde_json::from_slice(data)?;
            let accounts = change["changed"].as_object_mut();
            if let Some(states) = accounts.and_then(|all| all.values_mut().next()) {
                return Ok(states.take());
            }
        }
    }
}
