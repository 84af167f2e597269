//! Command-line options of Sendmail, read as Postfix reads them.

use std::ffi::OsString;

use super::{SendmailError, message};
use crate::spool::DsnOptions;

/// Maximum length of ENVID as xtext (RFC 3461 §4.4).
const ENVID_LEN_MAX: usize = 100;

/// Letters of the options that take a value, attached or as the next argument. Most are ignored.
const WITH_VALUE: &str = "ABCFLNORVXbfhpr";

/// Letters of the options that take an optional value, which must be attached to the letter.
const WITH_ATTACHED: &str = "edoqM";

/// Operating mode of the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendmailMode {
    /// Send a message from standard input.
    Send,
    /// Speak SMTP on standard input and output.
    Conversation,
    /// List the queued mail.
    List,
    /// Check the recipients, and mail the result.
    Verify,
    /// Do nothing: the operation is needed by Sendmail, but not by Mailrook.
    Nothing,
}

/// Parsed arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendmailOptions {
    pub mode: SendmailMode,
    /// `-t`: read the recipients from the message header.
    pub reads_recipients: bool,
    /// `-i`: a line with a single dot does not end the message.
    pub ignores_dots: bool,
    /// `-f`: envelope sender.
    pub sender: Option<String>,
    /// `-F`: full name of the sender.
    pub name: Option<String>,
    /// `-N`, `-R`, `-V`: the DSN parameters NOTIFY, RET and ENVID.
    pub dsn: DsnOptions,
    pub recipients: Vec<String>,
    /// Warnings about invalid option values, which do not prevent submission.
    pub ignored: Vec<String>,
}

impl SendmailOptions {
    pub fn parse(arguments: &[OsString]) -> Result<SendmailOptions, SendmailError> {
        let mut options = SendmailOptions {
            mode: SendmailMode::Send,
            reads_recipients: false,
            ignores_dots: false,
            sender: None,
            name: None,
            dsn: DsnOptions::default(),
            recipients: Vec::new(),
            ignored: Vec::new(),
        };
        let arguments = arguments.iter().map(|argument| argument.to_string_lossy());
        let mut arguments = arguments.map(|argument| argument.into_owned());
        while let Some(argument) = arguments.next() {
            let Some(letters) = argument.strip_prefix('-').filter(|rest| !rest.is_empty()) else {
                options.recipients.push(argument);
                continue;
            };
            if letters == "-" {
                options.recipients.extend(arguments.by_ref());
                break;
            }
            // Without this, the program would wait for a message.
            if letters == "-help" {
                let text = "run `mailrook help sendmail` for usage";
                return Err(SendmailError::Usage(text.to_owned()));
            }
            options.read(letters, &mut arguments)?;
        }
        Ok(options)
    }

    /// Parses one option argument, such as `-ti`, `-fsender` or `-f sender`.
    fn read(
        &mut self,
        letters: &str,
        rest: &mut impl Iterator<Item = String>,
    ) -> Result<(), SendmailError> {
        for (at, letter) in letters.char_indices() {
            let attached = &letters[at + letter.len_utf8()..];
            if WITH_ATTACHED.contains(letter) {
                match (letter, attached) {
                    ('o', "i") => self.ignores_dots = true,
                    // The server processes its queue by itself.
                    ('q', _) => self.mode = SendmailMode::Nothing,
                    _ => {}
                }
                return Ok(());
            }
            if WITH_VALUE.contains(letter) {
                let value = match attached {
                    "" => rest.next(),
                    value => Some(value.to_owned()),
                };
                let missing = || SendmailError::Usage(format!("-{letter} needs a value"));
                return self.set(letter, value.ok_or_else(missing)?);
            }
            match letter {
                't' => self.reads_recipients = true,
                'i' => self.ignores_dots = true,
                _ => {}
            }
        }
        Ok(())
    }

    fn set(&mut self, letter: char, value: String) -> Result<(), SendmailError> {
        match letter {
            'f' | 'r' => self.sender = Some(sender(&value)?),
            'F' => self.name = Some(value),
            'N' => match notify(&value) {
                Some(notify) => self.dsn.notify = Some(notify),
                None => self.ignore(letter, "never, or a list of success, failure and delay"),
            },
            'R' => match &*value.to_ascii_lowercase() {
                "hdrs" => self.dsn.headers_only = true,
                "full" => self.dsn.headers_only = false,
                _ => self.ignore(letter, "full or hdrs"),
            },
            'V' => match envid(&value) {
                Some(envid) => self.dsn.envid = Some(envid),
                None => self.ignore(letter, "up to 100 printable ASCII characters"),
            },
            'b' => {
                self.mode = match &*value {
                    "m" => SendmailMode::Send,
                    "s" => SendmailMode::Conversation,
                    "p" => SendmailMode::List,
                    "v" => SendmailMode::Verify,
                    "i" => SendmailMode::Nothing,
                    _ => {
                        let text = format!(
                            "-b{value} is not supported: use `mailrook serve` to run the server \
                             and `mailrook status` to show its status"
                        );
                        return Err(SendmailError::Usage(text));
                    }
                }
            }
            'O' if value.eq_ignore_ascii_case("IgnoreDots") => self.ignores_dots = true,
            _ => {}
        }
        Ok(())
    }

    fn ignore(&mut self, letter: char, expected: &str) {
        self.ignored.push(format!("-{letter} is ignored: expected {expected}"));
    }
}

/// Value of NOTIFY (RFC 3461 §4.1), if the list is valid.
fn notify(value: &str) -> Option<String> {
    let value = value.to_ascii_uppercase();
    let mut events: Vec<&str> = value.split(',').map(str::trim).collect();
    events.sort_unstable();
    events.dedup();
    let is_event = |event: &&str| matches!(*event, "SUCCESS" | "FAILURE" | "DELAY");
    (events == ["NEVER"] || events.iter().all(is_event)).then(|| events.join(","))
}

/// Value of ENVID as xtext (RFC 3461 §4), if the id is valid.
fn envid(value: &str) -> Option<String> {
    let encode = |c: char| match c {
        ' ' | '+' | '=' => Some(format!("+{:02X}", u32::from(c))),
        _ => c.is_ascii_graphic().then(|| c.to_string()),
    };
    let xtext: String = value.chars().map(encode).collect::<Option<_>>()?;
    (1..=ENVID_LEN_MAX).contains(&xtext.len()).then_some(xtext)
}

/// Parses a sender; `<>` and an empty value are the null sender.
fn sender(value: &str) -> Result<String, SendmailError> {
    if matches!(value.trim(), "" | "<>") {
        return Ok(String::new());
    }
    let mut named = message::listed(&[value.to_owned()])?;
    match (named.pop(), named.pop()) {
        (Some(sender), None) => Ok(sender),
        _ => Err(SendmailError::Usage(format!("{value:?} is not a valid sender address"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> SendmailOptions {
        let arguments: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
        SendmailOptions::parse(&arguments).unwrap()
    }

    #[test]
    fn programs_are_understood() {
        let cron = parse("-FCronDaemon -i -odi -oem -oi -t -f root");
        assert!(cron.reads_recipients && cron.ignores_dots);
        assert_eq!(cron.name.as_deref(), Some("CronDaemon"));
        assert_eq!(cron.sender.as_deref(), Some("root"));
        let php = parse("-t -i -fwww@a.test");
        assert_eq!(php.sender.as_deref(), Some("www@a.test"));
        let mailx = parse("-i -v -N failure -- -odd@a.test b");
        assert_eq!(mailx.recipients, ["-odd@a.test", "b"]);
        assert_eq!(parse("-f <> a").sender.as_deref(), Some(""));
        assert_eq!(parse("-bs").mode, SendmailMode::Conversation);
        assert_eq!(parse("-bp").mode, SendmailMode::List);
        assert_eq!(parse("-q30m").mode, SendmailMode::Nothing);
        assert!(parse("-ti").ignores_dots);
        assert!(SendmailOptions::parse(&["-bd".into()]).is_err());
        assert!(SendmailOptions::parse(&["-f".into()]).is_err());
    }

    #[test]
    fn dsn_options_are_parsed_or_ignored_with_a_warning() {
        let dsn = parse("-N success,Delay -Rhdrs -V a=1 root").dsn;
        assert_eq!(dsn.notify.as_deref(), Some("DELAY,SUCCESS"));
        assert_eq!(dsn.envid.as_deref(), Some("a+3D1"));
        assert!(dsn.headers_only && !dsn.wants_bounce());
        let invalid = parse("-N never,success -R all -V \u{fc} root");
        assert_eq!((invalid.dsn, invalid.ignored.len()), (DsnOptions::default(), 3));
    }
}
