//! Reads this server's replies, for in-process SMTP clients.

use std::io;

use smtp_proto::{Error, response::parser::ResponseReceiver};
use tokio::io::{AsyncBufRead, AsyncBufReadExt};

/// Reads a reply (RFC 5321 §4.2), and returns its codes with the text of its last line.
///
/// # Errors
/// Fails if the stream ends, or the reply is malformed or has more than 4 KiB of text. This
/// server's longest replies are those of hooks, with 2,000 octets.
pub async fn read_reply(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<String> {
    let mut receiver = ResponseReceiver::default();
    let reply = loop {
        let mut line = Vec::new();
        if stream.read_until(b'\n', &mut line).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match receiver.parse(&mut line.iter()) {
            Ok(reply) => break reply,
            Err(Error::NeedsMoreData { .. }) => {}
            Err(error) => return Err(io::Error::new(io::ErrorKind::InvalidData, error)),
        }
    };
    let enhanced = match reply.esc {
        [0, ..] => String::new(),
        [class, subject, detail] => format!(" {class}.{subject}.{detail}"),
    };
    let text = reply.message.rsplit('\n').next().unwrap_or_default();
    Ok(format!("{}{enhanced} {text}", reply.code).trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn replies_are_read_one_at_a_time_as_their_last_line() {
        let replies = [
            "220 1.2.3.4 ESMTP",
            "250-mx.test\r\n250-SIZE 100\r\n250 8BITMIME",
            "550-5.7.26 first\r\n550-5.7.26 \r\n550 5.7.26 2 reasons",
            "250 2.0.0 queued as 00ab.1",
            "451 4.3.0",
            "354",
        ];
        let wire = replies.join("\r\n") + "\r\n";
        let mut stream = wire.as_bytes();
        for reply in replies {
            let last_line = reply.lines().last().unwrap();
            assert_eq!(read_reply(&mut stream).await.unwrap(), last_line);
        }
    }

    #[tokio::test]
    async fn incomplete_or_malformed_reply_is_an_error() {
        for wire in ["", "250 ok", "250-more\r\n", "25 ok\r\n", "2500 ok\r\n"] {
            assert!(read_reply(&mut wire.as_bytes()).await.is_err(), "{wire:?}");
        }
    }
}
