//! `sendmail -bs`: SMTP on standard input and output, which some libraries use to submit mail. Each
//! message is on disk before it is acknowledged.

use std::io::{self, BufRead, Read, Write};

use super::{MESSAGE_MAX, RECIPIENTS_MAX, SendmailError};

/// Maximum length of a command line. RFC 5321 §4.5.3.1.4 allows 512 octets, and extensions add
/// more.
const LINE_MAX: u64 = 4_096;

/// Answers commands until QUIT or the end of the input.
pub fn talk(
    mut input: impl BufRead,
    mut output: impl Write,
    mut put: impl FnMut(String, Vec<String>, &[u8]) -> Result<(), SendmailError>,
) -> io::Result<()> {
    let (mut from, mut to) = (None, Vec::new());
    let mut say = |text: &str| {
        write!(output, "{text}\r\n")?;
        output.flush()
    };
    say("220 localhost ESMTP")?;
    loop {
        let mut line = Vec::new();
        if input.by_ref().take(LINE_MAX).read_until(b'\n', &mut line)? == 0 {
            return Ok(());
        }
        let line = String::from_utf8_lossy(&line).trim_end().to_owned();
        let verb = line.get(..4).unwrap_or_default().to_ascii_uppercase();
        let reply = match &*verb {
            "EHLO" => "250-localhost\r\n250-8BITMIME\r\n250 SMTPUTF8",
            "HELO" | "NOOP" => "250 2.0.0 ok",
            "QUIT" => return say("221 2.0.0 bye"),
            "RSET" => {
                (from, to) = (None, Vec::new());
                "250 2.0.0 ok"
            }
            "MAIL" => match path(&line) {
                Some(path) => {
                    (from, to) = (Some(path), Vec::new());
                    "250 2.1.0 ok"
                }
                None => "501 5.5.4 syntax: MAIL FROM:<address>",
            },
            "RCPT" if from.is_none() => "503 5.5.1 need MAIL command",
            "RCPT" if to.len() >= RECIPIENTS_MAX => "452 4.5.3 too many recipients",
            "RCPT" => match path(&line).filter(|path| !path.is_empty()) {
                Some(path) => {
                    to.push(path);
                    "250 2.1.5 ok"
                }
                None => "501 5.5.4 syntax: RCPT TO:<address>",
            },
            "DATA" if to.is_empty() => "503 5.5.1 need RCPT command",
            "DATA" => {
                say("354 go ahead, end with a dot alone on a line")?;
                let text = read_text(&mut input)?;
                let sender = from.take().unwrap_or_default();
                match text.map(|text| put(sender, std::mem::take(&mut to), &text)) {
                    Some(Ok(())) => "250 2.0.0 taken",
                    Some(Err(SendmailError::Data(_) | SendmailError::Usage(_))) | None => {
                        "554 5.6.0 this message cannot be sent"
                    }
                    Some(Err(error)) => {
                        super::complain(&error);
                        "451 4.3.0 the message cannot be stored now, try again later"
                    }
                }
            }
            _ => "500 5.5.1 unknown command",
        };
        say(reply)?;
    }
}

/// Extracts the address between the angle brackets, or after the colon if there are none.
fn path(line: &str) -> Option<String> {
    let (_, path) = line.split_once(':')?;
    let path = path.trim();
    let path = match path.strip_prefix('<') {
        Some(path) => path.split_once('>')?.0,
        None => path.split(' ').next()?,
    };
    Some(path.to_owned())
}

/// Reads message data up to the final dot. Returns `None` if the message is too large.
fn read_text(input: &mut impl BufRead) -> io::Result<Option<Vec<u8>>> {
    let (mut text, mut is_too_much) = (Vec::new(), false);
    loop {
        let begin = text.len();
        let mut rest = input.by_ref().take(MESSAGE_MAX + 1);
        if rest.read_until(b'\n', &mut text)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let line = &text[begin..];
        if matches!(line, b".\r\n" | b".\n") {
            text.truncate(begin);
            return Ok((!is_too_much).then_some(text));
        }
        if line.starts_with(b".") {
            text.remove(begin);
        }
        if text.len() as u64 > MESSAGE_MAX {
            is_too_much = true;
            text.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_library_hands_in_a_message() {
        let said = "EHLO x\r\nMAIL FROM:<a@b.test> BODY=8BITMIME\r\nRCPT TO:<root>\r\nDATA\r\nA: 1\r\n\r\n..x\r\n.\r\nQUIT\r\n";
        let (mut heard, mut taken) = (Vec::new(), Vec::new());
        talk(said.as_bytes(), &mut heard, |from, to, text| {
            taken.push((from, to, text.to_vec()));
            Ok(())
        })
        .unwrap();
        let [(from, to, text)] = &taken[..] else { panic!("{taken:?}") };
        assert_eq!(
            (&**from, &to[..], &text[..]),
            ("a@b.test", &["root".to_owned()][..], &b"A: 1\r\n\r\n.x\r\n"[..])
        );
        assert!(
            String::from_utf8(heard).unwrap().ends_with("250 2.0.0 taken\r\n221 2.0.0 bye\r\n")
        );
    }
}
