//! `mailrook queue show` and `export`

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use clap::Args;
use mailrook_admin_api::{
    AdminClient, AdminRequest, DeliveryState, HoldReason, QueueEntryName, QueueOrLogName,
    QueuedJobInfo, QueuedMessageInfo, QueuedMessageName, format_duration_ms,
};
use serde_json::{Value, json};

use super::{
    find,
    list::{hold_text, next_try},
};
use crate::{
    CliError, Context,
    output::{counted, human_bytes, one_line},
};

/// Maximum size of the header shown: ten times the largest that mail clients write.
const HEADER_BYTES_MAX: usize = 1 << 20;

/// Maximum displayed length of a remote SMTP reply; the store keeps at most a kilobyte.
const ANSWER_CHARS_MAX: usize = 1_024;

/// Arguments of `mailrook queue show`.
#[derive(Debug, Args)]
pub struct QueueShowArguments {
    /// Queue ID of the message, such as 3-1f4a, or its log ID
    #[arg(value_parser = QueueOrLogName::parse)]
    id: QueueOrLogName,
    /// Also show the message header
    #[arg(long, conflicts_with = "body")]
    headers: bool,
    /// Also show the full message, as it will be sent
    #[arg(long)]
    body: bool,
}

/// Arguments of `mailrook queue export`.
#[derive(Debug, Args)]
pub struct QueueExportArguments {
    /// Queue IDs of the messages, such as 3-1f4a, or their log IDs
    #[arg(value_parser = QueueOrLogName::parse, required = true, value_name = "ID")]
    ids: Vec<QueueOrLogName>,
    /// Directory for one file per message; if omitted, a single message is written to standard
    /// output
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// Shows a queued message.
pub(super) fn show(arguments: &QueueShowArguments, context: &Context) -> Result<(), CliError> {
    if arguments.body && context.output.is_json() {
        let text = "--body cannot be combined with --json; use `mailrook queue export` to get the raw message";
        return Err(CliError::Usage(text.to_owned()));
    }
    let named = context.ask_all(|client| async move { find(&client, &arguments.id).await })?;
    let [id] = named[..] else {
        let names: Vec<String> = named.iter().map(ToString::to_string).collect();
        let text = format!(
            "this ID matches several queued messages; specify one of: {}",
            names.join(", ")
        );
        return Err(CliError::Refused(text));
    };
    let id = id.message();
    let (message, header) = context.ask_all(|client| async move {
        let message = client.send(AdminRequest::queue_show(id)).await?;
        let header = match arguments.headers {
            true => Some(header(&client, id).await?),
            false => None,
        };
        Ok((message, header))
    })?;
    let mut value = serde_json::to_value(&message).unwrap_or_default();
    if let (Value::Object(fields), Some(header)) = (&mut value, &header) {
        fields.insert("header".to_owned(), json!(header));
    }
    context.output.print(&value, || {
        let header = header.map(|header| format!("\n{}", harmless(&header)));
        text(&message) + &header.unwrap_or_default()
    });
    if arguments.body {
        context.output.raw("\n");
        let output = context.output;
        let print = |octets: &[u8]| {
            output.raw(&harmless(&String::from_utf8_lossy(octets)));
            Ok(true)
        };
        context.ask_all(|client| async move { read(&client, id, print).await })?;
    }
    Ok(())
}

fn text(message: &QueuedMessageInfo) -> String {
    let mut lines = vec![
        ("Message", message.id.to_string()),
        ("From", message.sender.as_ref().map_or("<>".to_owned(), ToString::to_string)),
    ];
    lines.extend(message.user.clone().map(|user| ("User", user)));
    let subject = message.subject.as_ref().filter(|text| !text.is_empty());
    lines.extend(subject.map(|text| ("Subject", one_line(text, ANSWER_CHARS_MAX))));
    lines.extend([
        ("Origin", message.origin.clone()),
        ("Log ID", message.log_id.clone()),
        ("Size", human_bytes(message.bytes)),
        ("Received", format!("{}, {} ago", message.received, format_duration_ms(message.age_ms))),
    ]);
    if (message.jobs.iter()).any(|job| job.state != DeliveryState::Held) {
        lines.push(("Expires", message.expires.clone()));
    }
    lines.extend(message.envid.as_ref().map(|envid| ("ENVID", one_line(envid, ANSWER_CHARS_MAX))));
    if !message.needs.is_empty() {
        lines.push(("Requires", message.needs.join(", ")));
    }
    let lines = lines.iter().map(|(name, value)| format!("{name:<12}{value}\n"));
    lines.chain(message.jobs.iter().map(job_text)).collect()
}

fn job_text(job: &QueuedJobInfo) -> String {
    let has_failed = job.hold.as_ref().is_some_and(|hold| hold.reason == HoldReason::Undeliverable);
    let tried = match job.tries {
        _ if has_failed => "failed".to_owned(),
        0 => "not tried yet".to_owned(),
        tries => format!("deferred {}", counted(tries.into(), "time", "times")),
    };
    let next = match next_try(job).as_str() {
        "held" => "held".to_owned(),
        "sending" => "being sent now".to_owned(),
        next => format!("next {next}"),
    };
    let mut text = format!("\n{} to {}: {tried}, {next}\n", job.id, job.destination);
    if let Some(hold) = &job.hold {
        let what = hold_text(hold, ANSWER_CHARS_MAX);
        text += &format!("  Held since {}: {what}\n", hold.since);
    }
    for to in &job.recipients {
        text += &format!("  {}\n", to.address);
        if let Some(last) = &to.last {
            text += &format!("    {}\n", one_line(last, ANSWER_CHARS_MAX));
        }
    }
    text
}

/// Removes or escapes terminal control characters.
fn harmless(text: &str) -> String {
    let keep = |c: &char| !c.is_control() || matches!(c, '\n' | '\t');
    crate::output::escaped_lines(&text.chars().filter(keep).collect::<String>())
}

async fn header(client: &AdminClient, id: QueuedMessageName) -> Result<String, CliError> {
    let mut octets = Vec::new();
    read(client, id, |piece| {
        octets.extend_from_slice(piece);
        Ok(header_len(&octets).is_none() && octets.len() < HEADER_BYTES_MAX)
    })
    .await?;
    let len = header_len(&octets).unwrap_or(octets.len()).min(HEADER_BYTES_MAX);
    Ok(String::from_utf8_lossy(&octets[..len]).into_owned())
}

/// Returns the length of the header, up to the empty line.
fn header_len(octets: &[u8]) -> Option<usize> {
    let is_end =
        |at: &usize| octets[..=*at].ends_with(b"\n\r\n") || octets[..=*at].ends_with(b"\n\n");
    let mut ends =
        octets.iter().enumerate().filter(|(_, octet)| **octet == b'\n').map(|(at, _)| at);
    let end = ends.find(is_end)?;
    let blank = if octets[..=end].ends_with(b"\r\n") { 2 } else { 1 };
    Some(end + 1 - blank)
}

/// Passes a message to `take` in chunks, until the end or until `take` returns false.
async fn read(
    client: &AdminClient,
    id: QueuedMessageName,
    mut take: impl FnMut(&[u8]) -> Result<bool, CliError>,
) -> Result<(), CliError> {
    for piece in 0.. {
        let (octets, ends) = client.send(AdminRequest::queue_read(id, piece)).await?;
        let octets = STANDARD.decode(octets);
        let octets = octets.map_err(|error| {
            CliError::Refused(format!("invalid response from the server: {error}"))
        })?;
        if !take(&octets)? || ends {
            break;
        }
    }
    Ok(())
}

/// Exports messages exactly as they will be sent.
pub(super) fn export(arguments: &QueueExportArguments, context: &Context) -> Result<(), CliError> {
    let ids = context.ask_all(|client| async move {
        let mut ids = Vec::new();
        for name in &arguments.ids {
            ids.extend(find(&client, name).await?.into_iter().map(QueueEntryName::message));
        }
        Ok(ids)
    })?;
    let Some(folder) = &arguments.out else {
        let [one] = ids[..] else {
            let text = "exporting several messages requires --out DIR";
            return Err(CliError::Usage(text.to_owned()));
        };
        let output = context.output;
        let print = |octets: &[u8]| match output.octets(octets) {
            Ok(()) => Ok(true),
            // The reader closed the pipe and wants no more output.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
            Err(error) => Err(CliError::Refused(error.to_string())),
        };
        return context.ask_all(|client| async move { read(&client, one, print).await });
    };
    fs::create_dir_all(folder).map_err(|error| at_fault(folder, &error))?;
    let mut written = Vec::new();
    for id in ids {
        let path = folder.join(format!("{id}.eml"));
        context.ask_all(|client| write(client, id, &path))?;
        written.push(path.display().to_string());
    }
    context.output.print(&json!({ "written": written }), || written.join("\n"));
    Ok(())
}

/// Writes one message to a file, and removes the file on failure.
async fn write(client: AdminClient, id: QueuedMessageName, path: &Path) -> Result<(), CliError> {
    let mut file = create(path).map_err(|error| at_fault(path, &error))?;
    let store = |octets: &[u8]| {
        file.write_all(octets).map(|()| true).map_err(|error| at_fault(path, &error))
    };
    let result = read(&client, id, store).await;
    if result.is_err() {
        // A partial file is useless.
        let _ = fs::remove_file(path);
    }
    result
}

/// Creates a new file that only its owner can read, because mail is private.
fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
}

fn at_fault(path: &Path, error: &io::Error) -> CliError {
    CliError::Refused(format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::{
        super::list::tests::{held, job},
        *,
    };

    fn message() -> QueuedMessageInfo {
        QueuedMessageInfo {
            id: QueuedMessageName::try_from("3-1f4a".to_owned()).unwrap(),
            sender: None,
            user: Some("alice@example.org".to_owned()),
            subject: None,
            origin: "submission".to_owned(),
            log_id: "5kx0c2m9rt".to_owned(),
            envid: None,
            needs: vec!["8BITMIME".to_owned()],
            bytes: 4_100,
            received: "2026-03-01T08:00:00Z".to_owned(),
            age_ms: 7_200_000,
            expires: "2026-03-06T08:00:00Z".to_owned(),
            jobs: vec![job(
                "3-1f4a.0",
                7_200_000,
                &["bob@remote.test"],
                Some("451 4.7.1\r\nlater\x07"),
            )],
        }
    }

    #[test]
    fn held_mail_shows_an_expiry_only_if_it_is_undeliverable() {
        let shown = |reason| {
            text(&QueuedMessageInfo {
                subject: Some("Invoice\x1b".to_owned()),
                jobs: vec![held(reason, None)],
                ..message()
            })
        };
        let by_rule = shown(HoldReason::Rule);
        assert!(by_rule.contains("Subject     Invoice\n"), "{by_rule}");
        assert!(by_rule.contains("rule (site): rule r1"), "{by_rule}");
        assert!(!by_rule.contains("xpires"), "{by_rule}");
        let undeliverable = shown(HoldReason::Undeliverable);
        assert!(undeliverable.contains("expires 2026-03-31"), "{undeliverable}");
        assert!(undeliverable.contains(": failed, held"), "{undeliverable}");
        assert!(!undeliverable.contains("2026-03-06"), "{undeliverable}");
    }

    #[test]
    fn a_message_is_shown_with_each_answer() {
        assert_eq!(
            text(&message()),
            "Message     3-1f4a\n\
             From        <>\n\
             User        alice@example.org\n\
             Origin      submission\n\
             Log ID      5kx0c2m9rt\n\
             Size        4.1 KB\n\
             Received    2026-03-01T08:00:00Z, 2h ago\n\
             Expires     2026-03-06T08:00:00Z\n\
             Requires    8BITMIME\n\
             \n3-1f4a.0 to remote.test: deferred 3 times, next in 12m\n  bob@remote.test\n    451 4.7.1 later\n"
        );
    }

    #[test]
    fn a_header_ends_with_an_empty_line() {
        for (octets, len) in [
            (&b"A: 1\r\nB: 2\r\n\r\nbody\r\n\r\n"[..], Some(12)),
            (b"A: 1\n\nbody", Some(5)),
            (b"A: 1\r\nB: 2\r\n", None),
            (b"", None),
        ] {
            assert_eq!(header_len(octets), len, "{octets:?}");
        }
        assert_eq!(harmless("a\x1b[2J\r\n\tb"), "a[2J\n\tb");
    }
}
