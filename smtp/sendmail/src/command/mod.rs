//! The `sendmail` command, as called by cron, PHP, git and mailx. It submits mail to the server on
//! this machine, even while the server is stopped.
//!
//! The command needs no privileges and no configuration that only the server can read. It writes
//! the message to the [`spool`]; exit status 0 means that the message is on disk. The
//! server checks the recipients later and bounces failures to the sender. When invoked as `mailq`
//! or `newaliases`, the program acts as that command.

mod conversation;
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

/// Maximum message size. If the server's own limit is lower, the server keeps the file and sends a
/// bounce with its path.
const MESSAGE_MAX: u64 = 100_000_000;

/// Maximum number of recipients per message, matching the server's default.
const RECIPIENTS_MAX: usize = 1_000;

/// Implementation of `mailq`, called with the paths of the configuration and the spool. The binary
/// provides it, because it also lists the server's queue. An error explains why the list is
/// incomplete.
pub type Mailq = fn(PathBuf, &Path) -> Result<(), String>;

/// Reason why a message was not accepted.
#[derive(Debug, Error)]
pub enum SendmailError {
    /// Invalid arguments.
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
    /// `mailq` could list only part of the queued mail.
    #[error("the list is incomplete: {0}")]
    Incomplete(String),
}

impl SendmailError {
    /// Exit status from `sysexits.h`, which callers use to decide whether to retry.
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

/// Runs `sendmail` if the binary was invoked as one of the sendmail commands, or as
/// `mailrook sendmail`.
pub fn run_by_name(
    mut arguments: impl Iterator<Item = OsString>,
    mailq: Mailq,
) -> Option<ExitCode> {
    let called = PathBuf::from(arguments.next()?);
    let arguments: Vec<OsString> = arguments.collect();
    match called.file_name()?.to_str()? {
        "sendmail" => Some(run(None, &arguments, mailq)),
        "mailq" => Some(run(None, &["-bp".into()], mailq)),
        "newaliases" => Some(run(None, &["-bi".into()], mailq)),
        _ => match arguments.split_first()? {
            (command, rest) if command == "sendmail" => Some(run(None, rest, mailq)),
            _ => None,
        },
    }
}

/// Runs the command with the given arguments.
pub fn run(config: Option<&Path>, arguments: &[OsString], mailq: Mailq) -> ExitCode {
    match send(config, arguments, mailq) {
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

fn send(config: Option<&Path>, arguments: &[OsString], mailq: Mailq) -> Result<(), SendmailError> {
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
        SendmailMode::List => mailq(config, &spool).map_err(SendmailError::Incomplete),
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
            input.take(MESSAGE_MAX + 1).read_to_end(&mut message).map_err(SendmailError::Read)?;
            // Check before any line is dropped; otherwise a truncated message could pass as
            // complete.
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
            put(&spool, &envelope(from, to), &[author.as_bytes(), &message].concat())
        }
    }
}

fn put(spool: &Path, envelope: &SpoolEnvelope, message: &[u8]) -> Result<(), SendmailError> {
    let to = &envelope.to;
    if to.is_empty() {
        let text =
            "no recipients: pass them as arguments, or use -t to read them from To, Cc and Bcc";
        return Err(SendmailError::Usage(text.to_owned()));
    }
    if to.len() > RECIPIENTS_MAX {
        let text = format!("too many recipients (the limit is {RECIPIENTS_MAX})");
        return Err(SendmailError::Data(text));
    }
    check_size(message)?;
    if !envelope.fits() {
        let text = "the envelope addresses are too long";
        return Err(SendmailError::Data(text.to_owned()));
    }
    Ok(spool::put(spool, envelope, &[message])?)
}

fn check_size(message: &[u8]) -> Result<(), SendmailError> {
    if message.len() as u64 > MESSAGE_MAX {
        let text = format!("the message is too large (the limit is {MESSAGE_MAX} octets)");
        return Err(SendmailError::Data(text));
    }
    Ok(())
}

/// Name of the user who runs this process.
fn own_name() -> String {
    let uid = getuid().as_raw();
    spool::user_name(uid).unwrap_or_else(|| format!("uid{uid}"))
}
