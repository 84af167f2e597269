//! JMAP client on one TLS connection that stays open.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use mailrook_tests::client::{Conn, tls_config, wire_error};
use mailrook_tests::harness::Account;
use serde_json::{Value, json};

const MAIL: &str = "urn:ietf:params:jmap:mail";

/// Connection of one account.
pub(crate) struct Jmap {
    conn: Conn,
    authorization: String,
    api: String,
    account: String,
}

/// Responses to the calls of one request.
pub(crate) struct Answer {
    responses: Value,
    /// Time from the request's first byte to the answer's last one.
    pub(crate) elapsed: Duration,
}

impl Jmap {
    /// Connects, and reads the session object at `session`.
    pub(crate) fn connect(
        port: u16,
        ca: &Path,
        session: &str,
        account: &Account,
    ) -> io::Result<Jmap> {
        let login = BASE64.encode(format!("{}:{}", account.user, account.password));
        let mut jmap = Jmap {
            conn: Conn::connect_tls(port, tls_config(ca)?)?,
            authorization: format!("Basic {login}"),
            api: String::new(),
            account: String::new(),
        };
        let text = jmap.exchange("GET", session, b"")?;
        let session: Value = serde_json::from_slice(&text)?;
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let api = text(&session["apiUrl"]).ok_or_else(|| wire_error("no apiUrl"))?;
        let account = text(&session["primaryAccounts"][MAIL]);
        jmap.api = path_of(&api).to_owned();
        jmap.account = account.ok_or_else(|| wire_error("no account for mail"))?;
        Ok(jmap)
    }

    /// Sends calls, each with its name and arguments. They get the account's id, and their place as call id.
    pub(crate) fn call(&mut self, calls: &[(&str, Value)]) -> io::Result<Answer> {
        let numbered = calls.iter().enumerate().map(|(at, (name, arguments))| {
            let mut arguments = arguments.clone();
            arguments["accountId"] = json!(self.account);
            json!([name, arguments, at.to_string()])
        });
        let calls: Vec<Value> = numbered.collect();
        let request = json!({"using": ["urn:ietf:params:jmap:core", MAIL], "methodCalls": calls});
        let body = serde_json::to_vec(&request)?;
        let api = self.api.clone();
        let begin = Instant::now();
        let text = self.exchange("POST", &api, &body)?;
        let elapsed = begin.elapsed();
        let mut answer: Value = serde_json::from_slice(&text)?;
        let responses = answer["methodResponses"].take();
        Ok(Answer { responses, elapsed })
    }

    fn exchange(&mut self, method: &str, path: &str, body: &[u8]) -> io::Result<Vec<u8>> {
        let mut request = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: {}\r\nAccept: application/json\r\n",
            self.authorization
        );
        if !body.is_empty() {
            request +=
                &format!("Content-Type: application/json\r\nContent-Length: {}\r\n", body.len());
        }
        request += "\r\n";
        // One write, so that the request is in as few packets as it fits into.
        self.conn.send(&[request.as_bytes(), body].concat())?;
        let (status, text) = self.read_response()?;
        match status.contains(" 200 ") {
            true => Ok(text),
            false => Err(wire_error(format!(
                "{method} {path}: {status}: {}",
                String::from_utf8_lossy(&text)
            ))),
        }
    }

    fn read_response(&mut self) -> io::Result<(String, Vec<u8>)> {
        let status = String::from_utf8_lossy(&self.conn.line()?).into_owned();
        let (mut len, mut is_chunked) = (0, false);
        loop {
            let line = String::from_utf8_lossy(&self.conn.line()?).to_ascii_lowercase();
            match line.split_once(':') {
                Some(("content-length", value)) => {
                    len = value.trim().parse().map_err(io::Error::other)?;
                }
                Some(("transfer-encoding", value)) => is_chunked = value.trim() == "chunked",
                None if line.is_empty() => break,
                _ => {}
            }
        }
        let mut text = Vec::new();
        if !is_chunked {
            self.conn.read_into(&mut text, len)?;
            return Ok((status, text));
        }
        loop {
            let line = String::from_utf8_lossy(&self.conn.line()?).into_owned();
            let size = line.split(';').next().unwrap_or_default().trim();
            let len = usize::from_str_radix(size, 16).map_err(io::Error::other)?;
            self.conn.read_into(&mut text, len)?;
            // The end of the chunk, or of the empty trailer.
            self.conn.line()?;
            if len == 0 {
                return Ok((status, text));
            }
        }
    }
}

impl Answer {
    /// Arguments of the response to a call.
    ///
    /// # Errors
    /// The method failed.
    pub(crate) fn response(&self, call: usize) -> io::Result<&Value> {
        let response = &self.responses[call];
        match response[0].as_str() {
            Some(name) if name != "error" => Ok(&response[1]),
            _ => Err(wire_error(format!("JMAP: {}", self.responses))),
        }
    }
}

/// Path of a URL, which may be one already.
fn path_of(url: &str) -> &str {
    let host = url.find("://").map(|at| at + 3);
    let path = host.and_then(|host| Some(host + url[host..].find('/')?));
    &url[path.unwrap_or(0)..]
}

#[cfg(test)]
mod tests {
    use super::path_of;

    #[test]
    fn jmap_client_takes_the_path_from_absolute_and_relative_urls() {
        assert_eq!(path_of("https://localhost:8443/jmap/api"), "/jmap/api");
        assert_eq!(path_of("/jmap/"), "/jmap/");
    }
}
