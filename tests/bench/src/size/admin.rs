//! Client of the admin socket that keeps its connection, as a million accounts are added through it.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use mailrook_tests::client::wire_error;
use mailrook_tests::harness::Node;
use serde_json::Value;

/// Connection to a server's admin socket.
pub(crate) struct Admin {
    stream: BufReader<UnixStream>,
}

impl Admin {
    /// Connects to the socket beside the server's configuration, or to the one that it names.
    pub(crate) fn connect(node: &Node) -> io::Result<Admin> {
        let config = node.info().config.first();
        let config = config.ok_or_else(|| io::Error::other("dev named no configuration"))?;
        let text = std::fs::read_to_string(config)?;
        let named =
            text.lines().find_map(|line| line.strip_prefix("socket = \"")?.strip_suffix('"'));
        let socket = match named {
            Some(path) => PathBuf::from(path),
            None => config.with_file_name("admin.sock"),
        };
        let stream = UnixStream::connect(&socket)
            .map_err(|error| io::Error::other(format!("{}: {error}", socket.display())))?;
        Ok(Admin { stream: BufReader::new(stream) })
    }

    /// Sends a request, and returns the reply to it.
    pub(crate) fn call(&mut self, request: &Value) -> io::Result<Value> {
        let body = request.to_string();
        let head =
            "POST /v1/command HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n";
        let http = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
        self.stream.get_mut().write_all(http.as_bytes())?;
        let (status, body) = self.reply()?;
        match status.contains(" 200 ") {
            true => Ok(serde_json::from_slice(&body)?),
            false => Err(wire_error(String::from_utf8_lossy(&body))),
        }
    }

    fn reply(&mut self) -> io::Result<(String, Vec<u8>)> {
        let status = self.line()?;
        let mut len = 0;
        loop {
            let line = self.line()?.to_ascii_lowercase();
            if line.is_empty() {
                break;
            }
            if let Some(value) = line.strip_prefix("content-length:") {
                len = value.trim().parse().map_err(io::Error::other)?;
            }
        }
        let mut body = vec![0; len];
        self.stream.read_exact(&mut body)?;
        Ok((status, body))
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.stream.read_line(&mut line)?;
        match line.strip_suffix("\r\n") {
            Some(text) => Ok(text.to_owned()),
            None => Err(wire_error("the admin socket was closed")),
        }
    }
}
