//! Imports one folder or mbox file. The messages of a Takeout file go to the folders of their
//! labels instead.
//!
//! Each batch is sent before the reply to the previous one is awaited. A message counts as failed
//! from when it is read until the server confirms it, so no error can leave it out of the report.

use std::collections::{BTreeMap, HashMap, HashSet};

use mailrook_migrate_formats::{self as formats, Message, Problem, SourceFolder, SpillMap};
use mailrook_migrate_mailbox::{
    AddOutcome, AddedMessages, Folder, ForeignMessage, ForeignNumbers, MailError, MappedFolder,
    OpenedFolder, PipelinePosition, StoredUidl, Uidl, map_flags,
};
use mailrook_types::{Keyword, MailboxName, ModSeq, Uid};
use tokio::{sync::mpsc, task::JoinSet};

use super::{
    Import,
    batches::{self, Batch, Pending},
    dry_run,
};

pub(super) struct FolderImport<'a, 'b> {
    import: &'a mut Import<'b>,
    /// True if the import subscribes to each folder that it opens.
    subscribes: bool,
    /// Folders that have been opened; `None` in a dry run, for one that does not exist.
    opened: HashMap<MailboxName, Option<OpenedFolder>>,
    /// Folders for which the server has refused a request. Their other messages are only counted.
    refused: HashSet<MailboxName>,
    /// Folders that take no mail, each with the grantees that cannot read its source.
    overshared: HashMap<MailboxName, Vec<String>>,
    /// UIDLs seen so far. A POP3 client would skip a message with a duplicate UIDL.
    uidls: SpillMap<()>,
    /// Position of the next batch; `None` if requests must not overlap.
    pipeline: Option<PipelinePosition>,
    in_flight: Option<SentBatch>,
}

/// Batch that awaits the server's reply.
struct SentBatch {
    folder: Folder,
    /// One task, in a set so that dropping the batch cancels it.
    request: JoinSet<Result<AddedMessages, MailError>>,
    messages: Vec<SentMessage>,
}

struct SentMessage {
    location: String,
    uidl: Option<Uidl>,
    pop3_order: Option<u32>,
}

impl FolderImport<'_, '_> {
    pub(super) async fn run(
        import: &mut Import<'_>,
        source: SourceFolder,
        target: MappedFolder,
        subscribes: bool,
    ) -> Result<(), MailError> {
        let path = source.path.clone();
        let (metadata, batches) = match batches::read(source).await {
            Ok(opened) => opened,
            Err(problem) => {
                import.report.fail(problem);
                return Ok(());
            }
        };
        let mut this = FolderImport {
            import,
            subscribes,
            opened: HashMap::new(),
            refused: HashSet::new(),
            overshared: HashMap::new(),
            uidls: SpillMap::default(),
            pipeline: None,
            in_flight: None,
        };
        let unread = this.add_batches(&target, &metadata, batches).await?;
        this.flush().await?;
        // After a failure UIDNEXT is not raised, so that the next run can keep the remaining UIDs.
        if let Some(why) = unread {
            let reason = format!("the rest of the folder was not read: {why}");
            this.import.report.fail(Problem::at(&path, reason));
            return Ok(());
        }
        // Create no folder for a file whose messages all went to other folders.
        let is_used = this.opened.is_empty() || this.opened.contains_key(&target.name);
        if is_used && !this.refused.contains(&target.name) {
            this.finish(&target, &metadata).await?;
        }
        Ok(())
    }

    /// Sends all batches. Returns the reason if the reader stopped early.
    async fn add_batches(
        &mut self,
        target: &MappedFolder,
        metadata: &formats::Folder,
        mut batches: mpsc::Receiver<Batch>,
    ) -> Result<Option<String>, MailError> {
        let mut wants_pipeline = !self.import.arguments.dry_run;
        while let Some(batch) = batches.recv().await {
            if std::mem::take(&mut wants_pipeline) && !batch.is_last {
                self.pipeline = self.import.mail.open_pipeline().await?;
            }
            let report = &mut *self.import.report;
            report.deleted += batch.deleted;
            for problem in batch.warnings {
                report.warn(problem);
            }
            for problem in batch.failures {
                report.fail_message(&target.name, problem);
            }
            let (own, labelled): (Vec<_>, Vec<_>) =
                batch.messages.into_iter().partition(|of| of.message.labels.is_empty());
            if !own.is_empty() {
                self.add(target, metadata, own).await?;
            }
            self.add_labelled(&labelled).await?;
            if batch.is_last {
                return Ok(batch.aborted.as_ref().map(Problem::to_string));
            }
        }
        Ok(Some("internal error".to_owned()))
    }

    async fn add_labelled(&mut self, messages: &[Pending]) -> Result<(), MailError> {
        let mut groups: BTreeMap<MailboxName, (MappedFolder, Vec<&Pending>)> = BTreeMap::new();
        for pending in messages {
            for label in &pending.message.labels {
                let target = self.import.names.map_label(label, &self.import.before);
                groups.entry(target.name.clone()).or_insert((target, Vec::new())).1.push(pending);
            }
        }
        for (name, (target, group)) in groups {
            if let Some(reason) = target.renamed {
                self.import
                    .report
                    .warn(Problem::new(&name, format!("the label was renamed: {reason}")));
            }
            let group = group.into_iter().cloned().collect();
            self.add(&target, &formats::Folder::default(), group).await?;
        }
        Ok(())
    }

    async fn open(
        &mut self,
        target: &MappedFolder,
        metadata: &formats::Folder,
    ) -> Result<Option<OpenedFolder>, MailError> {
        let (name, import) = (&target.name, &mut *self.import);
        if let Some(opened) = self.opened.get(name) {
            return Ok(opened.clone());
        }
        let acl = import.source_acl(name, &metadata.acl);
        import.draft_grantees(&acl).await?;
        let is_new = import.create_shared(name, &acl).await?;
        let numbers = metadata.uid_validity.map(|uid_validity| ForeignNumbers {
            uid_validity,
            uid_next: metadata.uid_next.unwrap_or(Uid::MIN),
            highest_modseq: ModSeq::ZERO,
        });
        let written = import.writer().open_folder(name, target.special_use, numbers).await?;
        let opened = if import.arguments.dry_run {
            // The draft has no mail, and so no used UIDs.
            let existing = import.before.folders.iter().find(|folder| folder.name == *name);
            existing.map(|folder| OpenedFolder {
                keeps_uids: folder.uid_next == Uid::MIN
                    || Some(folder.uid_validity) == metadata.uid_validity,
                folder: folder.clone(),
            })
        } else {
            Some(written.clone())
        };
        if self.subscribes && opened.as_ref().is_none_or(|of| of.folder.uid_next == Uid::MIN) {
            import.writer().subscribe(name, true).await?;
        }
        if metadata.uid_validity.is_some()
            && opened.as_ref().is_some_and(|opened| !opened.keeps_uids)
        {
            let reason = "the folder has held other mail, so the imported messages get new UIDs";
            import.report.warn(Problem::new(name, reason));
        }
        let folder = opened.as_ref().map(|opened| &opened.folder);
        let readers = import.import_acl(name, folder, &written.folder, acl, is_new).await?;
        if !readers.is_empty() && !import.arguments.allow_shared {
            self.overshared.insert(name.clone(), readers);
        }
        import.report.folder(name);
        self.opened.insert(name.clone(), opened.clone());
        Ok(opened)
    }

    async fn add(
        &mut self,
        target: &MappedFolder,
        metadata: &formats::Folder,
        batch: Vec<Pending>,
    ) -> Result<(), MailError> {
        let name = &target.name;
        self.import.report.folder(name).failed += batch.len() as u64;
        // A failure also fails the next batch in flight, which must not be another folder's.
        let is_same_folder = self.in_flight.as_ref().is_some_and(|sent| sent.folder.name == *name);
        if self.pipeline.is_none() || !is_same_folder {
            self.flush().await?;
        }
        if self.refused.contains(name) {
            return Ok(());
        }
        let result = self.send(target, metadata, batch).await;
        self.isolate(name, result)
    }

    /// Waits for the batch in flight.
    async fn flush(&mut self) -> Result<(), MailError> {
        let Some(sent) = self.in_flight.take() else {
            return Ok(());
        };
        let name = sent.folder.name.clone();
        let result = self.confirm(sent).await;
        self.isolate(&name, result)
    }

    /// Gives up a folder after an error. Propagates an error that would affect all folders.
    fn isolate(
        &mut self,
        name: &MailboxName,
        result: Result<(), MailError>,
    ) -> Result<(), MailError> {
        if result.is_err() {
            self.refused.insert(name.clone());
            (self.pipeline, self.in_flight) = (None, None);
        }
        self.import.report.isolate(name, result)
    }

    /// Sends a batch, and then waits for the previous one.
    async fn send(
        &mut self,
        target: &MappedFolder,
        metadata: &formats::Folder,
        batch: Vec<Pending>,
    ) -> Result<(), MailError> {
        let name = &target.name;
        let opened = self.open(target, metadata).await?;
        let keeps_uids = opened.as_ref().is_some_and(|opened| opened.keeps_uids);
        let (foreign, messages) = self.convert(name, keeps_uids, batch);
        let readers = self.overshared.get(name);
        let folder = match opened.map(|opened| opened.folder) {
            Some(folder) if !self.import.arguments.dry_run && readers.is_none() => folder,
            existing => {
                let existing = existing.as_ref();
                let missing = dry_run::find_missing(&self.import.mail, existing, &foreign).await?;
                let present = (foreign.len() - missing.len()) as u64;
                let counts = self.import.report.folder(name);
                if let Some(readers) = readers.filter(|_| !missing.is_empty()) {
                    counts.confirm(0, present);
                    return Err(MailError::Refused(format!(
                        "the folder is shared with {}, but its source is not: name a new folder \
                         with --into-mailbox, or add --allow-shared",
                        readers.join(", ")
                    )));
                }
                counts.confirm(missing.len() as u64, present);
                let dropped = self.import.draft_keywords(name, existing, missing).await?;
                self.warn_dropped(name, dropped);
                return Ok(());
            }
        };
        let (mail, to) = (self.import.mail.clone(), folder.clone());
        let position = self.pipeline.as_mut().map(PipelinePosition::advance);
        let mut request = JoinSet::new();
        request.spawn(async move {
            match position {
                Some(position) => mail.add_pipelined(position, &to, foreign).await,
                None => mail.add_messages(&to, foreign).await,
            }
        });
        let sent = SentBatch { folder, request, messages };
        match self.in_flight.replace(sent) {
            Some(previous) => self.confirm(previous).await,
            None => Ok(()),
        }
    }

    /// Maps the metadata of a batch, and warns of what changes.
    fn convert(
        &mut self,
        name: &MailboxName,
        keeps_uids: bool,
        batch: Vec<Pending>,
    ) -> (Vec<ForeignMessage>, Vec<SentMessage>) {
        let (mut messages, mut rest) = (Vec::new(), Vec::new());
        for Pending { location, origin, mut message } in batch {
            let mut flags = map_flags(&message.keywords);
            flags.flags.system |= message.flags;
            for (from, to) in flags.renamed {
                self.import
                    .report
                    .warn(Problem::new(name, format!("the keyword {from:?} was renamed to {to}")));
            }
            messages.push(ForeignMessage {
                uid: self.import.uid_choice(message.uid.filter(|_| keeps_uids), origin),
                flags: flags.flags,
                date: message.date,
                content: std::mem::take(&mut message.content),
            });
            rest.push(SentMessage {
                uidl: self.uidl(name, &message, &location),
                pop3_order: message.pop3_order,
                location,
            });
        }
        (messages, rest)
    }

    /// Waits for the reply to a batch, reports it, and stores the UIDLs.
    async fn confirm(&mut self, mut sent: SentBatch) -> Result<(), MailError> {
        let Some(Ok(reply)) = sent.request.join_next().await else {
            return Err(MailError::Refused("internal error while sending messages".to_owned()));
        };
        let (added, name) = (reply?, &sent.folder.name);
        self.warn_dropped(name, added.dropped_keywords);
        let (mut outcomes, mut uidls) = (added.outcomes.into_iter(), Vec::new());
        for message in sent.messages {
            let unanswered =
                || AddOutcome::Failed("the server did not confirm the message".to_owned());
            let outcome = outcomes.next().unwrap_or_else(unanswered);
            if let Some(uid) = outcome.uid() {
                uidls.extend(message.stored_uidl(&sent.folder, uid));
            }
            let report = &mut *self.import.report;
            match outcome {
                AddOutcome::Added(_) => report.folder(name).confirm(1, 0),
                AddOutcome::Present(_) => report.folder(name).confirm(0, 1),
                AddOutcome::Failed(why) => report.fail(Problem::new(message.location, why)),
            }
        }
        // Also for messages that are present: an earlier run may have stopped just before this.
        if !uidls.is_empty() {
            self.import.mail.set_uidls(&sent.folder, uidls).await?;
        }
        Ok(())
    }

    fn warn_dropped(&mut self, name: &MailboxName, keywords: Vec<Keyword>) {
        for keyword in keywords {
            let reason =
                format!("the keyword {keyword} was left out: the folder has too many keywords");
            self.import.report.warn(Problem::new(name, reason));
        }
    }

    /// Returns the UIDL of a message in INBOX, if it is valid and unique.
    fn uidl(&mut self, folder: &MailboxName, message: &Message, location: &str) -> Option<Uidl> {
        let text = message.uidl.as_ref().filter(|_| folder.is_inbox())?.as_bytes();
        let is_new = self.uidls.get(text).and_then(|known| match known {
            Some(()) => Ok(false),
            None => self.uidls.insert(text, ()).map(|()| true),
        });
        // If the duplicate check fails, keep the UIDL: duplicates are rare.
        let is_new = is_new.unwrap_or_else(|problem| {
            self.import.report.warn(problem);
            true
        });
        let Some(uidl) = Uidl::parse(text).filter(|_| is_new) else {
            let reason = "the POP3 UIDL is invalid or not unique, so the message gets a new one";
            self.import.report.warn(Problem::new(location, reason));
            return None;
        };
        Some(uidl)
    }

    /// Creates the folder if it had no message, and sets its UIDNEXT.
    async fn finish(
        &mut self,
        target: &MappedFolder,
        metadata: &formats::Folder,
    ) -> Result<(), MailError> {
        let opened = self.open(target, metadata).await?;
        match opened.filter(|opened| opened.keeps_uids && !self.import.arguments.dry_run) {
            Some(opened) => self.import.mail.finish_folder(&opened.folder).await,
            None => Ok(()),
        }
    }
}

impl SentMessage {
    /// Returns the UIDL to store; `None` if it equals the default that POP3 derives.
    fn stored_uidl(&self, inbox: &Folder, uid: Uid) -> Option<StoredUidl> {
        let uidl = self.uidl.clone()?;
        let is_default =
            self.pop3_order.is_none() && uidl == Uidl::derived(inbox.uid_validity, uid);
        // Dovecot counts from 1, and lists the messages without a position last.
        let order = self.pop3_order.and_then(|order| order.checked_sub(1)).unwrap_or(u32::MAX);
        (!is_default).then_some(StoredUidl { uid, order, uidl })
    }
}
