//! Imports one folder or mbox file. The messages of a Takeout file go to the folders of their
//! labels instead.

use std::collections::{BTreeMap, HashMap};

use mailrook_migrate_formats::{
    self as formats, AclEntry, Message, Problem, SourceFolder, SpillMap,
};
use mailrook_migrate_mailbox::{
    AddOutcome, Folder, ForeignMessage, ForeignNumbers, Grantee, MailError, MappedFolder,
    OpenedFolder, StoredUidl, UidChoice, Uidl, map_flags,
};
use mailrook_types::{Address, MailboxName, ModSeq, Rights, Uid};

use super::{
    Import,
    batches::{self, Pending},
};

pub(super) struct FolderImport<'a, 'b> {
    import: &'a mut Import<'b>,
    /// True if the import subscribes to each folder that it opens.
    subscribes: bool,
    /// Folders that have been opened; `None` in a dry run, for one that does not exist.
    opened: HashMap<MailboxName, Option<OpenedFolder>>,
    /// UIDLs seen so far. A POP3 client would skip a message with a duplicate UIDL.
    uidls: SpillMap<()>,
}

impl FolderImport<'_, '_> {
    pub(super) async fn run(
        import: &mut Import<'_>,
        source: SourceFolder,
        target: MappedFolder,
        subscribes: bool,
    ) -> Result<(), MailError> {
        let path = source.path.clone();
        let (metadata, mut batches) = match batches::read(source).await {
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
            uidls: SpillMap::default(),
        };
        loop {
            let report = &mut *this.import.report;
            let Some(batch) = batches.recv().await else {
                report.fail(Problem::at(
                    &path,
                    "internal error; the rest of the folder was not read",
                ));
                return Ok(());
            };
            report.deleted += batch.deleted;
            batch
                .warnings
                .into_iter()
                .for_each(|problem| report.warn(problem));
            batch
                .failures
                .into_iter()
                .for_each(|problem| report.fail_message(&target.name, problem));
            let (own, labelled): (Vec<_>, Vec<_>) = batch
                .messages
                .into_iter()
                .partition(|of| of.message.labels.is_empty());
            if !own.is_empty() {
                this.add(&target, &metadata, own).await?;
            }
            this.add_labelled(&labelled).await?;
            // UIDNEXT is not raised, so that the next run can keep the remaining UIDs.
            if let Some(problem) = batch.aborted {
                let reason = format!("the rest of the folder was not read: {problem}");
                this.import.report.fail(Problem::at(&path, reason));
                return Ok(());
            }
            if batch.is_last {
                break;
            }
        }
        // Create no folder for a file whose messages all went to other folders.
        if this.opened.is_empty() || this.opened.contains_key(&target.name) {
            this.finish(&target, &metadata).await?;
        }
        Ok(())
    }

    async fn add_labelled(&mut self, messages: &[Pending]) -> Result<(), MailError> {
        let mut groups: BTreeMap<MailboxName, (MappedFolder, Vec<&Pending>)> = BTreeMap::new();
        for pending in messages {
            for label in &pending.message.labels {
                let target = self.import.names.map_label(label, &self.import.before);
                groups
                    .entry(target.name.clone())
                    .or_insert((target, Vec::new()))
                    .1
                    .push(pending);
            }
        }
        for (name, (target, group)) in groups {
            if let Some(reason) = target.renamed {
                self.import.report.warn(Problem::new(
                    &name,
                    format!("the label was renamed: {reason}"),
                ));
            }
            let group = group.into_iter().cloned().collect();
            let result = self.add(&target, &formats::Folder::default(), group).await;
            self.import.report.isolate(&name, result)?;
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
        let opened = if import.arguments.dry_run {
            let existing = import
                .before
                .folders
                .iter()
                .find(|folder| folder.name == *name);
            existing.map(|folder| OpenedFolder {
                keeps_uids: folder.uid_next == Uid::MIN
                    || Some(folder.uid_validity) == metadata.uid_validity,
                folder: folder.clone(),
            })
        } else {
            let numbers = metadata.uid_validity.map(|uid_validity| ForeignNumbers {
                uid_validity,
                uid_next: metadata.uid_next.unwrap_or(Uid::MIN),
                highest_modseq: ModSeq::ZERO,
            });
            let opened = import
                .mail
                .open_folder(name, target.special_use, numbers)
                .await?;
            if self.subscribes && opened.folder.uid_next == Uid::MIN {
                import.mail.subscribe(name, true).await?;
            }
            Some(opened)
        };
        if metadata.uid_validity.is_some()
            && opened.as_ref().is_some_and(|opened| !opened.keeps_uids)
        {
            let reason = "the folder has held other mail, so the imported messages get new UIDs";
            import.report.warn(Problem::new(name, reason));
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
        let opened = match self.open(target, metadata).await? {
            Some(opened) if !self.import.arguments.dry_run => opened,
            opened => return self.predict(name, opened, &batch).await,
        };
        let (mut messages, mut rest) = (Vec::new(), Vec::new());
        for Pending {
            location,
            origin,
            mut message,
        } in batch
        {
            let mut flags = map_flags(&message.keywords);
            flags.flags.system |= message.flags;
            for (from, to) in flags.renamed {
                self.import.report.warn(Problem::new(
                    name,
                    format!("the keyword {from:?} was renamed to {to}"),
                ));
            }
            messages.push(ForeignMessage {
                uid: match message.uid.filter(|_| opened.keeps_uids) {
                    Some(uid) => UidChoice::Prefer(uid, origin),
                    None => UidChoice::New(origin),
                },
                flags: flags.flags,
                date: message.date,
                content: std::mem::take(&mut message.content),
            });
            rest.push((location, message));
        }
        let added = self
            .import
            .mail
            .add_messages(&opened.folder, messages)
            .await?;
        for keyword in added.dropped_keywords {
            let reason =
                format!("the keyword {keyword} was left out: the folder has too many keywords");
            self.import.report.warn(Problem::new(name, reason));
        }
        let (mut outcomes, mut uidls) = (added.outcomes.into_iter(), Vec::new());
        for (location, message) in rest {
            let unanswered =
                || AddOutcome::Failed("the server did not confirm the message".to_owned());
            let outcome = outcomes.next().unwrap_or_else(unanswered);
            if let Some(uid) = outcome.uid().filter(|_| name.is_inbox()) {
                uidls.extend(self.uidl(&opened.folder, uid, &message, &location));
            }
            let report = &mut *self.import.report;
            match outcome {
                AddOutcome::Added(_) => report.folder(name).copied += 1,
                AddOutcome::Present(_) => report.folder(name).present += 1,
                AddOutcome::Failed(why) => report.fail_message(name, Problem::new(location, why)),
            }
        }
        // Also for messages that are present: an earlier run may have stopped just before this.
        if !uidls.is_empty() {
            self.import.mail.set_uidls(&opened.folder, uidls).await?;
        }
        Ok(())
    }

    /// Counts the messages that a real run would add. It assumes that the same UID and UIDVALIDITY
    /// identify the same message on both sides.
    async fn predict(
        &mut self,
        name: &MailboxName,
        opened: Option<OpenedFolder>,
        batch: &[Pending],
    ) -> Result<(), MailError> {
        let mut present = 0;
        if let Some(OpenedFolder { folder, keeps_uids }) = opened {
            let uids = self.import.mail.uids(&folder).await?;
            let origins = batch.iter().map(|pending| pending.origin).collect();
            let found = self.import.mail.find_origins(&folder, origins).await?;
            let here = found.into_iter().zip(batch);
            let here = here.filter_map(|(found, pending)| {
                found.or(pending.message.uid.filter(|_| keeps_uids))
            });
            present = here.filter(|uid| uids.contains(*uid)).count();
        }
        let counts = self.import.report.folder(name);
        counts.present += present as u64;
        counts.copied += (batch.len() - present) as u64;
        Ok(())
    }

    /// Returns the UIDL to store for a message; `None` if it equals the default that POP3 derives.
    fn uidl(
        &mut self,
        inbox: &Folder,
        uid: Uid,
        message: &Message,
        location: &str,
    ) -> Option<StoredUidl> {
        let text = message.uidl.as_ref()?.as_bytes();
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
        let is_default =
            message.pop3_order.is_none() && uidl == Uidl::derived(inbox.uid_validity, uid);
        // Dovecot counts from 1, and lists the messages without a position last.
        let order = message
            .pop3_order
            .and_then(|order| order.checked_sub(1))
            .unwrap_or(u32::MAX);
        (!is_default).then_some(StoredUidl { uid, order, uidl })
    }

    /// Creates the folder if it had no message, and sets its UIDNEXT and ACL.
    async fn finish(
        &mut self,
        target: &MappedFolder,
        metadata: &formats::Folder,
    ) -> Result<(), MailError> {
        let opened = self.open(target, metadata).await?;
        let Some(OpenedFolder { folder, keeps_uids }) =
            opened.filter(|_| !self.import.arguments.dry_run)
        else {
            return Ok(());
        };
        let Import {
            mail,
            report,
            arguments,
            ..
        } = &mut *self.import;
        if keeps_uids {
            mail.finish_folder(&folder).await?;
        }
        if metadata.acl.is_empty() {
            return Ok(());
        }
        let mut warn = |grantee: String, why: String| {
            report.warn(Problem::new(
                &folder.name,
                format!("not shared with {grantee}: {why}"),
            ));
        };
        let mut acl = mail.acl(&folder).await?;
        for entry in &metadata.acl {
            match parse_acl_entry(entry, &arguments.address) {
                Ok((grantee, _)) if acl.iter().any(|(known, _)| *known == grantee) => {}
                Ok(entry) => acl.push(entry),
                Err(why) => warn(entry.grantee.clone(), why),
            }
        }
        for (grantee, why) in mail.set_acl(&folder, acl).await? {
            warn(grantee.to_string(), why);
        }
        Ok(())
    }
}

/// Parses an ACL entry. A login name without a domain is taken to be in the owner's domain.
fn parse_acl_entry(entry: &AclEntry, owner: &Address) -> Result<(Grantee, Rights), String> {
    let user = |text: &str| {
        Address::parse(text)
            .map(Grantee::User)
            .map_err(|error| error.to_string())
    };
    let grantee = match entry.grantee.as_str() {
        "anyone" => Grantee::Anyone,
        address if address.contains('@') => user(address)?,
        name => user(&format!("{name}@{}", owner.domain))?,
    };
    Ok((
        grantee,
        Rights::parse(&entry.rights).map_err(|error| error.to_string())?,
    ))
}
