//! `mailrook restore account`: mail back into a running cluster.
//!
//! The secret key stays with this command. It builds the account from the backup, compares it with what the server
//! has, and hands over what is missing.

use std::{collections::BTreeMap, sync::mpsc, thread};

use base64::{Engine, engine::general_purpose::STANDARD};
use clap::Args;
use mailrook_admin_api::{
    AccountInfo, AdminReply, AdminRequest, MailboxInfo as PresentMailbox, PasswordScope,
    RestoreReply, RestoreStep, RestoredPassword, RestoredSecondFactor, Secret,
};
use mailrook_admin_cli::{CliError, Context, table};
use mailrook_store_api::{
    meta::{AccountRecord, CredentialScope, MetaAnswer, MetaQuery, SecondFactor},
    shard::{MailboxInfo, MailboxList},
};
use mailrook_types::Address;
use serde_json::json;

use super::{
    SourceArguments,
    account_state::{AccountState, DirectoryState, PastMessage},
    batch::{BATCH_MESSAGES, EncodedBatch, MessageBatch},
    comparison::{MessageMark, Presence, PresentMessages},
    progress::Progress,
    source::GroupSource,
};

/// End of the name of a mailbox that is not complete yet.
const UNFINISHED: &str = " (being restored)";

/// Batches that wait to be sent: enough to keep the server at work while the next bodies are read.
const BATCHES_AHEAD: usize = 4;

/// Arguments of `mailrook restore account`.
#[derive(Debug, Args)]
pub struct AccountArguments {
    /// Address of the account
    #[arg(value_parser = Address::parse)]
    address: Address,
    #[command(flatten)]
    source: SourceArguments,
    /// Only this mailbox and those below it
    #[arg(long, value_name = "MAILBOX")]
    folder: Option<String>,
    /// Only messages with these words in the subject or an address
    #[arg(long, value_name = "WORDS")]
    search: Option<String>,
    /// Only say what is missing
    #[arg(long)]
    dry_run: bool,
}

/// Selection of messages.
struct Selection {
    folder: Option<String>,
    words: Vec<String>,
    dry_run: bool,
}

impl Selection {
    fn takes_folder(&self, name: &str) -> bool {
        let Some(folder) = &self.folder else {
            return true;
        };
        let is_inbox = folder.eq_ignore_ascii_case("INBOX") && name == "INBOX";
        let below = name.strip_prefix(folder.as_str());
        is_inbox || below.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

/// Result for one mailbox.
#[derive(Default)]
struct MailboxResult {
    name: String,
    had: usize,
    moved: usize,
    missing: usize,
    /// Restored messages that have another UID than before.
    renumbered: usize,
}

/// Restores an account.
pub(super) fn run_account(arguments: AccountArguments, context: &Context) -> Result<(), CliError> {
    let source = arguments.source.open(context)?;
    let words = arguments.search.unwrap_or_default().to_lowercase();
    let selection = Selection {
        folder: arguments.folder,
        words: words.split_whitespace().map(str::to_owned).collect(),
        dry_run: arguments.dry_run,
    };
    let address = &arguments.address;
    let record = DirectoryState::with(&source, |directory| directory.account(address))?;
    let record = record.ok_or_else(|| {
        CliError::Refused(format!(
            "there was no account {address} {}: `mailrook backup browse` lists those that there were, and --at names another time",
            source.moment_text()
        ))
    })?;
    let results = restore_account(&source, &record, &selection, context)?;
    source.warn_if_short(context);
    show(&record.address, &results, &selection, context);
    Ok(())
}

/// Second factor that the account had.
fn past_second_factor(
    source: &dyn GroupSource,
    record: &AccountRecord,
) -> Result<Option<RestoredSecondFactor>, CliError> {
    let mut passwords = record.credentials.iter();
    if !passwords.any(|password| password.scopes == [CredentialScope::Browser]) {
        return Ok(None);
    }
    let query = MetaQuery::SecondFactor(record.id);
    let factor = match DirectoryState::with(source, |directory| directory.ask(&query))? {
        MetaAnswer::SecondFactor(factor) => factor,
        _ => return Err(unexpected()),
    };
    let restored = |factor: Box<SecondFactor>| RestoredSecondFactor {
        totp_key: Secret::new(STANDARD.encode(factor.totp_key.reveal())),
        recovery_codes: factor
            .recovery_codes
            .iter()
            .map(|hash| STANDARD.encode(hash))
            .collect(),
    };
    Ok(factor.map(restored))
}

pub(super) fn unexpected() -> CliError {
    CliError::Refused("the server's answer does not fit the question".to_owned())
}

/// Restores all of an account, or says what is missing, and prints the result.
pub(super) fn restore_whole_account(
    source: &dyn GroupSource,
    record: &AccountRecord,
    dry_run: bool,
    context: &Context,
) -> Result<(), CliError> {
    let selection = Selection {
        folder: None,
        words: Vec::new(),
        dry_run,
    };
    let results = restore_account(source, record, &selection, context)?;
    show(&record.address, &results, &selection, context);
    Ok(())
}

fn restore_account(
    source: &dyn GroupSource,
    record: &AccountRecord,
    selection: &Selection,
    context: &Context,
) -> Result<Vec<MailboxResult>, CliError> {
    let progress = Progress::new(context);
    progress.show(&format!("{}: reading the backup", record.address));
    AccountState::with(source, record, |state| {
        let target = LivingAccount::find(source, record, selection, context)?;
        let restore = AccountRestore {
            state,
            target,
            selection,
            progress: &progress,
        };
        restore.run(record)
    })
}

/// Account in the running cluster.
struct LivingAccount<'c> {
    context: &'c Context,
    /// Address to which the messages go: another one until an account that was gone is complete.
    address: Address,
    mailboxes: BTreeMap<String, PresentMailbox>,
    present: PresentMessages,
    /// True if it is the same account as in the backup.
    is_same: bool,
    exists: bool,
}

impl<'c> LivingAccount<'c> {
    fn find(
        source: &dyn GroupSource,
        record: &AccountRecord,
        selection: &Selection,
        context: &'c Context,
    ) -> Result<LivingAccount<'c>, CliError> {
        let mut living = LivingAccount {
            context,
            address: record.address.clone(),
            mailboxes: BTreeMap::new(),
            present: PresentMessages::default(),
            is_same: false,
            exists: false,
        };
        match living.look_up()? {
            Some(account) => {
                living.exists = true;
                living.is_same = account.id == record.id.to_string();
                living.list_messages()?;
            }
            None if selection.dry_run => {}
            None => living.create(source, record)?,
        }
        Ok(living)
    }

    fn look_up(&self) -> Result<Option<AccountInfo>, CliError> {
        let show = AdminRequest::AccountShow {
            address: self.address.clone(),
        };
        match self.context.ask(&show) {
            Ok(AdminReply::Account { account, .. }) => Ok(Some(account)),
            // It is refused for this reason alone.
            Err(CliError::Refused(_)) => Ok(None),
            Ok(_) => Err(unexpected()),
            Err(error) => Err(error),
        }
    }

    fn step(&self, step: RestoreStep) -> Result<RestoreReply, CliError> {
        let user = self.address.clone();
        match self.context.ask(&AdminRequest::Restore { user, step })? {
            AdminReply::Restored { restored } => Ok(restored),
            _ => Err(unexpected()),
        }
    }

    /// Adds the account under an address that nobody uses, so that no mail arrives before the old messages.
    fn create(&mut self, source: &dyn GroupSource, record: &AccountRecord) -> Result<(), CliError> {
        let local = format!("restoring-{}", record.id);
        let address = format!("{local}@{}", record.address.domain);
        self.address = Address::parse(&address)
            .map_err(|error| CliError::Refused(format!("{address}: {error}")))?;
        if self.look_up()?.is_some() {
            // The rest of an interrupted restore.
            let address = self.address.clone();
            self.context.ask(&AdminRequest::AccountRemove { address })?;
        }
        let scope = |scope: &CredentialScope| match scope {
            CredentialScope::Imap => PasswordScope::Imap,
            CredentialScope::Pop3 => PasswordScope::Pop3,
            CredentialScope::Smtp => PasswordScope::Smtp,
            CredentialScope::Jmap => PasswordScope::Jmap,
            CredentialScope::Browser => PasswordScope::Browser,
        };
        let passwords = record
            .credentials
            .iter()
            .map(|credential| RestoredPassword {
                name: credential.name.clone(),
                scopes: credential.scopes.iter().map(scope).collect(),
                verifier: Secret::new(STANDARD.encode(&credential.verifier)),
            });
        self.step(RestoreStep::Account {
            enabled: record.enabled,
            // It gets them when it is complete: it may have been above them.
            quota_bytes: None,
            quota_messages: None,
            passwords: passwords.collect(),
            second_factor: past_second_factor(source, record)?,
        })?;
        self.list_mailboxes()
    }

    fn list_mailboxes(&mut self) -> Result<(), CliError> {
        let address = self.address.clone();
        match self.context.ask(&AdminRequest::MailboxList { address })? {
            AdminReply::Mailboxes { mailboxes, .. } => {
                let by_name = mailboxes.into_iter().map(|info| (info.name.clone(), info));
                self.mailboxes = by_name.collect();
                Ok(())
            }
            _ => Err(unexpected()),
        }
    }

    fn list_messages(&mut self) -> Result<(), CliError> {
        self.list_mailboxes()?;
        for mailbox in self.mailboxes.values() {
            if mailbox.name.ends_with(UNFINISHED) {
                continue;
            }
            let is_trash = mailbox.special_use.as_deref() == Some("\\Trash");
            let mut after = None;
            loop {
                let name = mailbox.name.clone();
                let list = RestoreStep::List {
                    mailbox: name,
                    after,
                };
                let RestoreReply::Messages(page) = self.step(list)? else {
                    return Err(unexpected());
                };
                let Some(last) = page.last() else {
                    break;
                };
                after = Some(last.uid);
                for message in page {
                    let mark = MessageMark {
                        id: message.id,
                        digest: message.digest,
                    };
                    self.present.add(&mailbox.name, is_trash, mark);
                }
            }
        }
        Ok(())
    }
}

/// Restore of one account.
struct AccountRestore<'a> {
    state: &'a AccountState<'a>,
    target: LivingAccount<'a>,
    selection: &'a Selection,
    progress: &'a Progress,
}

impl AccountRestore<'_> {
    fn run(mut self, record: &AccountRecord) -> Result<Vec<MailboxResult>, CliError> {
        let list = self.state.mailboxes()?;
        let wanted: Vec<&MailboxInfo> = (list.mailboxes.iter())
            .filter(|info| self.selection.takes_folder(info.name.as_str()))
            .collect();
        if wanted.is_empty()
            && let Some(folder) = &self.selection.folder
        {
            let names: Vec<&str> = list
                .mailboxes
                .iter()
                .map(|info| info.name.as_str())
                .collect();
            return Err(CliError::Refused(format!(
                "{} had no mailbox {folder:?} then; it had: {}",
                record.address,
                names.join(", ")
            )));
        }
        if !self.selection.dry_run && self.target.address != record.address {
            self.discard_unknown(&list)?;
        }
        let mut results = Vec::new();
        for info in wanted {
            let is_subscribed = list.subscriptions.contains(&info.name);
            results.push(self.restore_mailbox(info, is_subscribed)?);
        }
        if !self.selection.dry_run && self.target.address != record.address {
            self.target.context.ask(&AdminRequest::AccountQuota {
                address: self.target.address.clone(),
                quota_bytes: record.quota_storage_bytes,
                quota_messages: record.quota_messages,
            })?;
            let rename = AdminRequest::AccountRename {
                from: self.target.address.clone(),
                to: record.address.clone(),
            };
            self.target.context.ask(&rename)?;
        }
        Ok(results)
    }

    /// Removes mailboxes that every new account gets, and this one did not have: they may have the special use of another.
    fn discard_unknown(&self, list: &MailboxList) -> Result<(), CliError> {
        for mailbox in self.target.mailboxes.keys() {
            let is_known = |info: &MailboxInfo| info.name.as_str() == mailbox;
            if mailbox != "INBOX" && !list.mailboxes.iter().any(is_known) {
                let mailbox = mailbox.clone();
                self.target.step(RestoreStep::Discard { mailbox })?;
            }
        }
        Ok(())
    }

    fn restore_mailbox(
        &mut self,
        info: &MailboxInfo,
        subscribed: bool,
    ) -> Result<MailboxResult, CliError> {
        let name = info.name.as_str();
        let had = self.state.messages(info)?;
        let marks: Vec<MessageMark> = (had.iter())
            .map(|message| MessageMark {
                id: message.entry.message.to_string(),
                digest: message.detail.hash.to_string(),
            })
            .collect();
        let presence = self
            .target
            .present
            .compare(name, &marks, self.target.is_same);
        let missing: Vec<&PastMessage> = (had.iter().zip(&presence))
            .filter(|(message, presence)| {
                **presence == Presence::Missing && message.has_words(&self.selection.words)
            })
            .map(|(message, _)| message)
            .collect();
        let mut result = MailboxResult {
            name: name.to_owned(),
            had: had.len(),
            moved: presence.iter().filter(|of| **of == Presence::Moved).count(),
            missing: missing.len(),
            renumbered: 0,
        };
        let is_gone = !self.target.mailboxes.contains_key(name);
        // A search brings messages back, and no empty mailboxes.
        let is_wanted = !missing.is_empty() || is_gone && self.selection.words.is_empty();
        if !self.selection.dry_run && is_wanted {
            result.renumbered = self.hand_over(info, subscribed, is_gone, &missing)?;
        }
        Ok(result)
    }

    /// Gives the messages to the server, and returns how many got new UIDs.
    fn hand_over(
        &self,
        info: &MailboxInfo,
        subscribed: bool,
        is_gone: bool,
        missing: &[&PastMessage],
    ) -> Result<usize, CliError> {
        let name = info.name.to_string();
        // Clients see a mailbox that was gone when it is complete: later messages have higher UIDs.
        let unfinished = match is_gone {
            true => format!("{name}{UNFINISHED}"),
            false => name.clone(),
        };
        if is_gone {
            let mailbox = unfinished.clone();
            self.target.step(RestoreStep::Discard { mailbox })?;
        }
        // Old numbers come back only where nobody looks yet. In a mailbox that is in use, mail that arrives meanwhile would get
        // UIDs that clients know from other messages.
        let keeps_uids = if is_gone || !self.target.exists {
            let begin = RestoreStep::Begin {
                mailbox: unfinished.clone(),
                special_use: info.special_use.map(|of| of.attribute().to_owned()),
                uid_validity: info.status.uid_validity.get(),
                highest_modseq: info.status.highest_modseq.0,
            };
            match self.target.step(begin)? {
                RestoreReply::Mailbox { keeps_uids, .. } => keeps_uids,
                _ => return Err(unexpected()),
            }
        } else {
            false
        };
        let mut renumbered = self.send(info, &unfinished, missing)?;
        if keeps_uids || is_gone {
            self.target.step(RestoreStep::End {
                mailbox: unfinished,
                uid_next: info.status.uid_next.get(),
                rename_to: is_gone.then_some(name),
                subscribed,
            })?;
        } else if !self.target.is_same {
            // Mailboxes of another account have another UIDVALIDITY, with which no UID is an old one.
            renumbered = missing.len();
        }
        Ok(renumbered)
    }

    /// Sends messages of a mailbox to `to`, and reads the next ones meanwhile.
    fn send(
        &self,
        info: &MailboxInfo,
        to: &str,
        messages: &[&PastMessage],
    ) -> Result<usize, CliError> {
        let context = self.target.context;
        thread::scope(|scope| {
            let (batches, to_send) = mpsc::sync_channel::<EncodedBatch>(BATCHES_AHEAD);
            let sending = scope.spawn(move || {
                let sent = to_send.iter().map(|batch| batch.send(context));
                sent.sum::<Result<usize, CliError>>()
            });
            let read = self.read(info, to, messages, &batches);
            drop(batches);
            let sent = sending
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            // If nothing more could be sent, that is the reason for which reading has ended.
            let renumbered = sent?;
            read.map(|()| renumbered)
        })
    }

    /// Reads messages of a mailbox from the backup, and passes them on until nobody takes them any more.
    fn read(
        &self,
        info: &MailboxInfo,
        to: &str,
        messages: &[&PastMessage],
        batches: &mpsc::SyncSender<EncodedBatch>,
    ) -> Result<(), CliError> {
        let new_batch = || MessageBatch::new(&self.target.address, to);
        let (mut batch, mut rest) = (new_batch(), messages);
        while !rest.is_empty() {
            let (now, later) = rest.split_at(self.state.read_ahead(rest)?);
            for some in now.chunks(BATCH_MESSAGES) {
                let stored = self.state.stored_messages(info.status.id, some)?;
                for (message, stored) in some.iter().zip(stored) {
                    if batch.is_full_with(&stored) {
                        let full = std::mem::replace(&mut batch, new_batch());
                        if batches.send(full.encode()?).is_err() {
                            return Ok(());
                        }
                    }
                    batch.push(message.entry.uid, stored);
                }
            }
            rest = later;
            let done = messages.len() - rest.len();
            let text = format!("{}: {done} of {} messages", info.name, messages.len());
            self.progress.show(&text);
        }
        if !batch.is_empty() {
            // The sender knows why it has ended.
            let _ = batches.send(batch.encode()?);
        }
        Ok(())
    }
}

fn show(address: &Address, results: &[MailboxResult], selection: &Selection, context: &Context) {
    let missing: usize = results.iter().map(|of| of.missing).sum();
    let renumbered: usize = results.iter().map(|of| of.renumbered).sum();
    let mailboxes: Vec<_> = results
        .iter()
        .map(|of| {
            json!({
                "mailbox": of.name,
                "had": of.had,
                "moved": of.moved,
                "missing": of.missing,
                "new_uids": of.renumbered,
            })
        })
        .collect();
    let reply = json!({
        "user": address,
        "dry_run": selection.dry_run,
        "missing": missing,
        "mailboxes": mailboxes,
    });
    context.output.print(&reply, || {
        let row = |of: &MailboxResult| {
            vec![
                of.name.clone(),
                of.had.to_string(),
                of.moved.to_string(),
                of.missing.to_string(),
                (of.missing - of.renumbered.min(of.missing)).to_string(),
            ]
        };
        let rows: Vec<_> = results.iter().map(row).collect();
        let heads: &[&str] = match selection.dry_run {
            true => &["MAILBOX", "HAD", "MOVED SINCE", "MISSING"],
            false => &["MAILBOX", "HAD", "MOVED SINCE", "RESTORED", "WITH OLD UID"],
        };
        let rows: Vec<Vec<String>> = (rows.into_iter())
            .map(|row| row.into_iter().take(heads.len()).collect())
            .collect();
        let end = match (selection.dry_run, missing, renumbered) {
            (_, 0, _) => format!("{address} has all of it."),
            (true, count, _) => format!(
                "{address} lacks {count} of these messages. Without --dry-run they come back; nothing that is there is changed."
            ),
            (false, count, 0) => format!("{count} messages are back at {address}, with their old UIDs."),
            (false, count, new) => format!(
                "{count} messages are back at {address}, {new} of them with new UIDs: mail programs fetch these again."
            ),
        };
        format!("{}\n{end}", table(heads, &rows, "There were no mailboxes."))
    });
}
