//! `mailrook restore mbox`: mail from a backup as mbox files, without a server.
//!
//! The files are in the mboxrd variant (RFC 4155, qmail's mbox(5)): lines end with LF, and a line that matches
//! `>*From ` gets one more `>`, which readers can undo.

use std::{
    fs::{DirBuilder, File},
    io::{self, BufWriter, Write},
    ops::ControlFlow,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use chrono::DateTime;
use clap::Args;
use mailrook_admin_cli::{CliError, Context, counted, table};
use mailrook_kv::{KeySpace, prefix_end};
use mailrook_store_api::{
    copy_body_range,
    shard::{BodySource, account_keys},
};
use mailrook_types::{AccountId, Address, ShardId, Timestamp};
use serde_json::json;
use tempfile::NamedTempFile;

use super::{
    SourceArguments,
    account_state::{AccountState, DirectoryState, PastMailbox, PastMessage},
    live_directory::is_staging_address,
    losses::Losses,
    selection::{Selection, SelectionArguments},
    source::{GroupSource, ReadError},
};

/// Arguments of `mailrook restore mbox`.
#[derive(Debug, Args)]
pub struct MboxArguments {
    /// Address that the account had at that time; without one, all accounts are exported
    #[arg(value_parser = Address::parse)]
    address: Option<Address>,
    /// Directory for the files: one subdirectory for each account, one file for each mailbox
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    #[command(flatten)]
    source: SourceArguments,
    #[command(flatten)]
    selection: SelectionArguments,
}

/// Name of an account in the export, and its place in the backup.
type ExportedAccount = (String, (ShardId, AccountId));

/// Exports one account or all.
pub(super) fn run(arguments: &MboxArguments, context: &Context) -> Result<(), CliError> {
    let (source, selection) = arguments.selection.open(&arguments.source, context)?;
    let mut export = MboxExport::new(&source, &selection, &arguments.to);
    let result = export.run(arguments.address.as_ref(), &source.moment_text());
    source.warn_if_short(context);
    source.warn_of_damage(context);
    result?;
    let MboxExport { files, losses, .. } = export;
    let count: usize = files.iter().map(|(_, count)| count).sum();
    let file = |(path, count): &(PathBuf, usize)| json!({ "path": path.display().to_string(), "messages": count });
    let reply = json!({
        "moment": source.moment().rfc3339(),
        "files": files.iter().map(file).collect::<Vec<_>>(),
        "not_restored": losses,
    });
    context.output.print(&reply, || {
        let row =
            |(path, count): &(PathBuf, usize)| vec![path.display().to_string(), count.to_string()];
        let rows: Vec<_> = files.iter().map(row).collect();
        format!(
            "{}Exported {}, as the mail was {}.\n{}",
            table(&["FILE", "MESSAGES"], &rows, ""),
            counted(count as u64, "message", "messages"),
            source.moment_text(),
            losses.text()
        )
    });
    losses.check(count, false)?;
    match count {
        0 => Err(CliError::Refused(
            "nothing was exported: no message matches. Try another --at, or --deleted-since"
                .to_owned(),
        )),
        _ => Ok(()),
    }
}

/// Export in progress.
pub(super) struct MboxExport<'a> {
    source: &'a dyn GroupSource,
    selection: &'a Selection,
    root: &'a Path,
    /// Files that were written, with their numbers of messages.
    pub(super) files: Vec<(PathBuf, usize)>,
    pub(super) losses: Losses,
}

impl<'a> MboxExport<'a> {
    pub(super) fn new(
        source: &'a dyn GroupSource,
        selection: &'a Selection,
        root: &'a Path,
    ) -> MboxExport<'a> {
        MboxExport {
            source,
            selection,
            root,
            files: Vec::new(),
            losses: Losses::default(),
        }
    }

    /// Exports one account or all. `moment` is for errors.
    pub(super) fn run(&mut self, address: Option<&Address>, moment: &str) -> Result<(), CliError> {
        let (source, selection) = (self.source, self.selection);
        for (name, place) in self.accounts(address, moment)? {
            let exported = AccountState::salvage(source, place, selection.deleted_since, |state| {
                self.losses.add_all(&name, &state.replay.problems);
                for mailbox in selection.candidates(state)? {
                    match self.write_mailbox(&name, state, &mailbox) {
                        Err(CliError::Refused(why)) => self.losses.add(&name, why),
                        written => written?,
                    }
                }
                Ok(())
            });
            match exported {
                Err(CliError::Refused(why)) => self.losses.add(&name, why),
                exported => exported?,
            }
        }
        Ok(())
    }

    fn accounts(
        &mut self,
        address: Option<&Address>,
        moment: &str,
    ) -> Result<Vec<ExportedAccount>, CliError> {
        DirectoryState::salvage(self.source, |directory| {
            if directory.is_lost() && address.is_none() {
                let loss = "all addresses, and accounts added after the snapshot; mail is exported by account id";
                self.losses.add(Losses::DIRECTORY, loss);
                return self.accounts_in_shards();
            }
            directory.report(&mut self.losses)?;
            for (removed, loss) in directory.removals_since(self.selection.deleted_since) {
                let is_wanted = address.is_none_or(|address| address.to_lowercase() == removed);
                if is_wanted && !is_staging_address(&removed) {
                    self.losses.add(removed, loss);
                }
            }
            let records = match address {
                Some(address) => {
                    let record = directory.account(address)?;
                    vec![*record.ok_or_else(|| directory.no_account(address, moment))?]
                }
                None => directory.accounts()?,
            };
            Ok(records
                .iter()
                .map(|of| (of.address.to_string(), (of.shard, of.id)))
                .collect())
        })
    }

    /// Finds accounts by their keys, which start with a tag and the id.
    fn accounts_in_shards(&mut self) -> Result<Vec<ExportedAccount>, CliError> {
        let end = prefix_end(&account_keys(AccountId(u64::MAX)));
        let mut accounts = Vec::new();
        for shard in self
            .source
            .shards()
            .into_iter()
            .filter(|shard| *shard != ShardId::META)
        {
            let mut next = Some(0);
            while let Some(first) = next.take() {
                let start = account_keys(AccountId(first));
                let read = self.source.visit_records(
                    shard,
                    KeySpace::Index,
                    (&start, &end),
                    &mut |key, _| {
                        if let Some(id) = key.get(..start.len()).and_then(<[u8]>::last_chunk) {
                            let id = AccountId(u64::from_be_bytes(*id));
                            accounts.push((format!("account-{id}"), (shard, id)));
                            next = id.0.checked_add(1);
                        }
                        ControlFlow::Break(())
                    },
                );
                match read {
                    Err(ReadError::Damaged(cause)) => {
                        self.losses.add(format!("shard {shard}"), cause)
                    }
                    read => read?,
                }
            }
        }
        Ok(accounts)
    }

    fn write_mailbox(
        &mut self,
        account: &str,
        state: &AccountState<'_>,
        mailbox: &PastMailbox,
    ) -> Result<(), CliError> {
        let info = &mailbox.info;
        let selected = mailbox
            .messages
            .iter()
            .filter(|of| self.selection.takes_message(of));
        let messages: Vec<&PastMessage> = selected.collect();
        if messages.is_empty() || !self.selection.takes_folder(info.name.as_str()) {
            return Ok(());
        }
        let path = self.root.join(relative_path(account, info.name.as_str()));
        let failed = |error: io::Error| {
            CliError::Refused(format!("cannot write {}: {error}", path.display()))
        };
        let (mut file, mut count) = (BufWriter::new(create_partial(&path).map_err(failed)?), 0);
        state.visit_stored(info.status.id, &messages, &mut |message, stored| {
            let body = stored.and_then(|stored| match stored.body.source {
                BodySource::Inline(chunks) => copy_body_range(chunks, 0, 0, stored.body.size).ok(),
                BodySource::Uploaded { .. } => None,
            });
            match body {
                Some(body) => {
                    let raw = [&message.detail.prefix[..], &body[..]].concat();
                    write_message(&mut file, message.entry.internal_date, &raw).map_err(failed)?;
                    count += 1;
                }
                None => self.losses.add(account, message.loss_text(info)),
            }
            Ok(ControlFlow::Continue(()))
        })?;
        publish(file, &path).map_err(failed)?;
        self.files.push((path, count));
        Ok(())
    }
}

/// Path of a mailbox's file. Users choose mailbox names, so none may leave the directory or collide with another.
fn relative_path(account: &str, mailbox: &str) -> PathBuf {
    let escape = |level: &str| {
        let level = level
            .replace('%', "%25")
            .replace('/', "%2F")
            .replace(".mbox", "%2Embox");
        match level.strip_prefix('.') {
            Some(rest) => format!("%2E{rest}"),
            None => level,
        }
    };
    let levels: Vec<String> = std::iter::once(account)
        .chain(mailbox.split('/'))
        .map(escape)
        .collect();
    PathBuf::from(format!("{}.mbox", levels.join("/")))
}

/// Fails if `path` is taken.
fn check_free(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(_) => Err(io::Error::other("it exists already, and is left as it is")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Creates a temporary file beside `path`, and its directories, for their owner only. Dropping it removes it.
fn create_partial(path: &Path) -> io::Result<NamedTempFile> {
    check_free(path)?;
    let parent = path.parent().unwrap_or(Path::new("."));
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(parent)?;
    NamedTempFile::with_prefix_in(".partial-", parent)
}

/// Gives a complete file its name.
fn publish(file: BufWriter<NamedTempFile>, path: &Path) -> io::Result<()> {
    let file = file.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.as_file().sync_all()?;
    // Not `persist_noclobber`, which fails on some network file systems.
    check_free(path)?;
    file.persist(path).map_err(|error| error.error)?;
    File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()
}

fn write_message(out: &mut impl Write, received: Timestamp, raw: &[u8]) -> io::Result<()> {
    let received = DateTime::from_timestamp_millis(received.0).unwrap_or_default();
    // RFC 4155 Appendix A: the time is in UTC, formatted as by ctime(3).
    writeln!(
        out,
        "From MAILER-DAEMON {}",
        received.format("%a %b %e %H:%M:%S %Y")
    )?;
    for line in raw.split_inclusive(|byte| *byte == b'\n') {
        let line = line
            .strip_suffix(b"\r\n")
            .or(line.strip_suffix(b"\n"))
            .unwrap_or(line);
        let quotes = line.iter().take_while(|byte| **byte == b'>').count();
        if line[quotes..].starts_with(b"From ") {
            out.write_all(b">")?;
        }
        out.write_all(line)?;
        out.write_all(b"\n")?;
    }
    out.write_all(b"\n")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use mailrook_types::Timestamp;

    use super::{relative_path, write_message};

    #[test]
    fn from_lines_are_quoted_reversibly() {
        let mut out = Vec::new();
        let raw = b"From: a@example.test\r\n\r\nFrom here\r\n>From there\r\nend";
        write_message(&mut out, Timestamp(0), raw).unwrap();
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "From MAILER-DAEMON Thu Jan  1 00:00:00 1970\nFrom: a@example.test\n\n>From here\n>>From there\nend\n\n"
        );
    }

    #[test]
    fn mailbox_names_stay_inside_the_directory() {
        for (mailbox, path) in [
            ("Archive/2026", "a@b/Archive/2026.mbox"),
            ("../../x", "a@b/%2E./%2E./x.mbox"),
            ("A.mbox/100%", "a@b/A%2Embox/100%25.mbox"),
        ] {
            assert_eq!(relative_path("a@b", mailbox), Path::new(path));
        }
    }
}
