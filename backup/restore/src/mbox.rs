//! Export of mail from a backup as mbox files.

use std::{
    fs::{DirBuilder, File},
    io::{self, BufWriter},
    ops::ControlFlow,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use mailrook_kv::{KeySpace, prefix_end};
use mailrook_mailbox::account_keys;
use mailrook_migrate_formats::mbox::{folder_path, write_plain};
use mailrook_store_api::{copy_body_range, shard::BodySource};
use mailrook_types::{AccountId, Address, ShardId};
use tempfile::NamedTempFile;

use super::{
    account_state::{AccountState, DirectoryState, PastMailbox, PastMessage},
    error::RestoreError,
    live_directory::is_staging_address,
    losses::Losses,
    selection::Selection,
    source::GroupSource,
};

/// Name of an account in the export, and its location in the backup.
type ExportedAccount = (String, (ShardId, AccountId));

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
        MboxExport { source, selection, root, files: Vec::new(), losses: Losses::default() }
    }

    /// Exports one account or all accounts. `target_time` is used in error messages.
    pub(super) fn run(
        &mut self,
        address: Option<&Address>,
        target_time: &str,
    ) -> Result<(), RestoreError> {
        let (source, selection) = (self.source, self.selection);
        for (name, place) in self.accounts(address, target_time)? {
            let exported = selection.read_account(source, place, |state| {
                self.losses.add_all(&name, &state.replay.problems);
                for mailbox in selection.candidates(state)? {
                    match self.write_mailbox(&name, state, &mailbox) {
                        Err(RestoreError::Damaged(why) | RestoreError::Refused(why)) => {
                            self.losses.add(&name, why)
                        }
                        written => written?,
                    }
                }
                Ok(())
            });
            match exported {
                Err(RestoreError::Damaged(why)) => self.losses.add(&name, why),
                exported => exported?,
            }
        }
        Ok(())
    }

    fn accounts(
        &mut self,
        address: Option<&Address>,
        target_time: &str,
    ) -> Result<Vec<ExportedAccount>, RestoreError> {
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
                    vec![*record.ok_or_else(|| directory.no_account(address, target_time))?]
                }
                None => directory.accounts()?,
            };
            Ok(records.iter().map(|of| (of.address.to_string(), (of.shard, of.id))).collect())
        })
    }

    /// Finds the accounts by scanning the shards' record keys, which start with a tag and the
    /// account ID.
    fn accounts_in_shards(&mut self) -> Result<Vec<ExportedAccount>, RestoreError> {
        let end = prefix_end(&account_keys(AccountId(u64::MAX)));
        let mut accounts = Vec::new();
        for shard in self.source.shards().into_iter().filter(|shard| *shard != ShardId::META) {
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
                    Err(RestoreError::Damaged(cause)) => {
                        self.losses.add(format!("shard {shard}"), cause)
                    }
                    read => read?,
                }
            }
        }
        // A moved account has records on several shards, all of which lead to the same mail.
        accounts.sort_by_key(|(_, (_, id))| *id);
        accounts.dedup_by_key(|(_, (_, id))| *id);
        Ok(accounts)
    }

    fn write_mailbox(
        &mut self,
        account: &str,
        state: &AccountState<'_>,
        mailbox: &PastMailbox,
    ) -> Result<(), RestoreError> {
        let info = &mailbox.info;
        let selected = mailbox.messages.iter().filter(|of| self.selection.takes_message(of));
        let messages: Vec<&PastMessage> = selected.collect();
        if messages.is_empty() || !self.selection.takes_folder(info.name.as_str()) {
            return Ok(());
        }
        let levels = std::iter::once(account).chain(info.name.as_str().split('/'));
        let path = self.root.join(folder_path(levels));
        let failed = |error: io::Error| {
            RestoreError::Refused(format!("cannot write {}: {error}", path.display()))
        };
        let (mut file, mut count) = (BufWriter::new(create_partial(&path).map_err(failed)?), 0);
        let lost = state.visit_stored(info, &messages, |message, stored| {
            let body = match stored.body.source {
                BodySource::Inline(chunks) => copy_body_range(chunks, 0, 0, stored.body.size).ok(),
                BodySource::Uploaded { .. } => None,
            };
            match body {
                Some(body) => {
                    let raw = [&message.detail.prefix[..], &body[..]].concat();
                    write_plain(&mut file, message.entry.internal_date, &raw).map_err(failed)?;
                    count += 1;
                }
                None => self.losses.add(account, message.loss_text(info)),
            }
            Ok(())
        })?;
        self.losses.add_all(account, &lost);
        publish(file, &path).map_err(failed)?;
        self.files.push((path, count));
        Ok(())
    }
}

/// Fails if `path` already exists.
fn check_free(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(_) => Err(io::Error::other("the file already exists, and was not overwritten")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Creates a temporary file next to `path`, and its parent directories, accessible only to the
/// owner. The file is removed on drop.
fn create_partial(path: &Path) -> io::Result<NamedTempFile> {
    check_free(path)?;
    let parent = path.parent().unwrap_or(Path::new("."));
    DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
    NamedTempFile::with_prefix_in(".partial-", parent)
}

/// Renames a complete file to its final path.
fn publish(file: BufWriter<NamedTempFile>, path: &Path) -> io::Result<()> {
    let file = file.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.as_file().sync_all()?;
    // Not `persist_noclobber`, which fails on some network file systems.
    check_free(path)?;
    file.persist(path).map_err(|error| error.error)?;
    File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()
}
