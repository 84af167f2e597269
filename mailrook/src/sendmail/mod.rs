//! `sendmail`, as cron, PHP, git and mailx call it: submits mail to the server on this machine,
//! even while that is stopped.
//!
//! It needs no rights and no configuration that only the server may read: a mail is put into the
//! [spool](crate::spool), and with exit status 0 it is on the disk. The server finds out whom it
//! can reach, and reports failures to the sender by mail. Called as `mailq` or `newaliases`, the
//! program does the work of these.

mod conversation;
mod mailq;
mod message;
mod options;

use std::{
    ffi::OsString,
    io::{self, Read, Write},
    path::{Path, PathBuf},
    process::ExitCode,
};

use mailrook_config::{self, DEFAULT_PATH};
use options::{SendmailMode, SendmailOptions};
use rustix::process::getuid;
use thiserror::Error;

use crate::spool::{self, SpoolEnvelope, SpoolError};

/// Largest message. The server's own limit may be lower; then it keeps the file, and
/// sends a bounce that names it.
const MESSAGE_MAX: u64 = 100_000_000;

/// Most recipients of a message, as in the server's default.
const RECIPIENTS_MAX: usize = 1_000;

/// Reasons why a mail was not accepted.
#[derive(Debug, Error)]
pub enum SendmailError {
    /// Wrong arguments.
    #[error("{0}")]
    Usage(String),
    /// The message or its addresses are invalid.
    #[error("{0}")]
    Data(String),
    /// Standard input cannot be read.
    #[error("cannot read the message: {0}")]
    Read(io::Error),
    /// The spool cannot be written.
    #[error(transparent)]
    Spool(#[from] SpoolError),
    /// `mailq` could not see all mail.
    #[error("the list is incomplete: {0}")]
    Incomplete(String),
}

impl SendmailError {
    /// Exit status of `sysexits.h`, by which programs decide whether to try again.
    fn code(&self) -> u8 {
        match self {
            SendmailError::Usage(_) => 64,
            SendmailError::Data(_) => 65,
            SendmailError::Incomplete(_) => 69,
            SendmailError::Read(_) => 74,
            SendmailError::Spool(_) => 75,
        }
    }
}

/// Runs `sendmail` if this program was called by one of its names, or as `mailrook sendmail`.
pub fn run_by_name(mut arguments: impl Iterator<Item = OsString>) -> Option<ExitCode> {
    let called = PathBuf::from(arguments.next()?);
    let arguments: Vec<OsString> = arguments.collect();
    match called.file_name()?.to_str()? {
        "sendmail" => Some(run(None, &arguments)),
        "mailq" => Some(run(None, &["-bp".into()])),
        "newaliases" => Some(run(None, &["-bi".into()])),
        _ => match arguments.split_first()? {
            (command, rest) if command == "sendmail" => Some(run(None, rest)),
            _ => None,
        },
    }
}

/// Runs the command of these arguments.
pub fn run(config: Option<&Path>, arguments: &[OsString]) -> ExitCode {
    match send(config, arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            complain(&error);
            ExitCode::from(error.code())
        }
    }
}

/// Prints an error, ignoring a closed standard error.
fn complain(error: &SendmailError) {
    let _ = writeln!(io::stderr(), "sendmail: {error}");
}

fn send(config: Option<&Path>, arguments: &[OsString]) -> Result<(), SendmailError> {
    let options = SendmailOptions::parse(arguments)?;
    let named = std::env::var_os("MAILROOK_CONFIG").map(PathBuf::from);
    let config = config.map(Path::to_owned).or(named);
    let config = config.unwrap_or_else(|| DEFAULT_PATH.into());
    let spool = mailrook_config::spool_path(&config);
    for ignored in &options.ignored {
        let _ = writeln!(io::stderr(), "sendmail: {ignored}");
    }
    let envelope = |from, to| SpoolEnvelope {
        version: 1,
        from,
        to,
        dsn: options.dsn.clone(),
        verify_only: false,
    };
    let from = || options.sender.clone().unwrap_or_else(own_name);
    match options.mode {
        SendmailMode::Nothing => Ok(()),
        SendmailMode::List => mailq::run(config, &spool),
        SendmailMode::Verify => {
            let request = SpoolEnvelope {
                version: 2,
                verify_only: true,
                ..envelope(from(), message::listed(&options.recipients)?)
            };
            put(&spool, &request, b"")?;
            let _ = writeln!(io::stdout(), "The result will be mailed to the sender.");
            Ok(())
        }
        SendmailMode::Conversation => {
            let (input, output) = (io::stdin().lock(), io::stdout().lock());
            conversation::talk(input, output, |from, to, message| {
                let message = message::with_body_separated(message::normalised(message, false));
                put(&spool, &envelope(from, to), &message)
            })
            .map_err(SendmailError::Read)
        }
        SendmailMode::Send => {
            let mut message = Vec::new();
            let input = io::stdin().lock();
            input
                .take(MESSAGE_MAX + 1)
                .read_to_end(&mut message)
                .map_err(SendmailError::Read)?;
            // Before any line is dropped, or a truncated message could pass for a whole one.
            check_size(&message)?;
            let message = message::normalised(&message, !options.ignores_dots);
            let message = message::with_body_separated(message);
            let mut to = message::listed(&options.recipients)?;
            let message = match options.reads_recipients {
                true => message::take_recipients(message, &mut to),
                false => message,
            };
            let from = from();
            let author = message::author(&message, options.name.as_deref(), &from);
            put(
                &spool,
                &envelope(from, to),
                &[author.as_bytes(), &message].concat(),
            )
        }
    }
}

fn put(spool: &Path, envelope: &SpoolEnvelope, message: &[u8]) -> Result<(), SendmailError> {
    let to = &envelope.to;
    if to.is_empty() {
        let text = "nobody is named who gets the message: name recipients as arguments, or in To, Cc and Bcc with -t";
        return Err(SendmailError::Usage(text.to_owned()));
    }
    if to.len() > RECIPIENTS_MAX {
        let text = format!("a message has at most {RECIPIENTS_MAX} recipients");
        return Err(SendmailError::Data(text));
    }
    check_size(message)?;
    if !envelope.fits() {
        let text = "the addresses of this message are too long";
        return Err(SendmailError::Data(text.to_owned()));
    }
    Ok(spool::put(spool, envelope, &[message])?)
}

fn check_size(message: &[u8]) -> Result<(), SendmailError> {
    if message.len() as u64 > MESSAGE_MAX {
        let text = format!("a message has at most {MESSAGE_MAX} octets");
        return Err(SendmailError::Data(text));
    }
    Ok(())
}

/// Name of the user who runs this process.
fn own_name() -> String {
    let uid = getuid().as_raw();
    spool::user_name(uid).unwrap_or_else(|| format!("uid{uid}"))
}
