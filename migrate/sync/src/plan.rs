//! The folders of the old server that belong to the account, and their local names.

use std::collections::{BTreeMap, HashSet};

use mailrook_imap_client::{ClientError, FetchedMessage, ListEntry, Namespace, Namespaces};
use mailrook_imap_proto::utf7;
use mailrook_migrate_mailbox::{
    ForeignFolder, NameEncoding, NamespaceLayout, foreign_name, map_folders, split_name,
};
use mailrook_sharing::guest_access::is_reserved_name;
use mailrook_types::{MailboxName, SpecialUse};

use crate::{
    Exceptions, SyncError, SyncItem, SyncReport,
    error::Fault,
    exceptions::is_within,
    names::Naming,
    providers::{check_gmail_settings, folders_without_mail},
    remote::{Remote, imap},
    retention::{RETAINED, is_retained},
};

/// Result of listing the folders on the old server.
pub(crate) struct Plan {
    /// Folders to copy: those with a special use first, and virtual ones last.
    pub folders: Vec<PlannedFolder>,
    pub is_gmail: bool,
    /// True if a folder other than INBOX holds either messages or folders, as with mbox.
    pub forbids_inferiors: bool,
    /// Listed names that are not copied.
    pub skipped: HashSet<Vec<u8>>,
    /// Notes about the folders whose names are invalid here.
    pub renamed: Vec<(SyncItem, String)>,
    pub naming: Naming,
    namespaces: Namespaces,
    /// Gmail labels whose messages are in a folder other than All Mail.
    labels: HashSet<Vec<u8>>,
}

#[derive(Clone)]
pub(crate) struct PlannedFolder {
    pub source: Vec<u8>,
    pub name: MailboxName,
    pub special_use: Option<SpecialUse>,
    /// True for Gmail's All Mail, of which only the messages without a folder are copied.
    pub is_all_mail: bool,
    /// True if the folder probably shows the messages of other folders (RFC 6154 §2).
    pub is_virtual: bool,
}

impl PlannedFolder {
    /// True for a virtual folder other than Gmail's All Mail, whose labels tell its own mail.
    pub fn is_view(&self) -> bool {
        self.is_virtual && !self.is_all_mail
    }
}

impl Plan {
    /// Lists the old server's folders. Folders that are skipped or renamed are noted in the report.
    pub async fn read(remote: &mut Remote, report: &mut SyncReport) -> Result<Plan, SyncError> {
        remote.close().await?;
        let namespaces = imap!(remote, client => client.namespaces())?;
        let mut entries = imap!(remote, client => client.list())?;
        let naming = Naming::new(remote.local_user.as_ref(), &namespaces, &entries);
        let client = remote.client().await?;
        let is_exchange = client.is_exchange();
        let mut plan = Plan {
            folders: Vec::new(),
            is_gmail: client.is_gmail(),
            forbids_inferiors: false,
            skipped: HashSet::new(),
            renamed: Vec::new(),
            naming,
            namespaces,
            labels: HashSet::new(),
        };
        if is_exchange {
            let reason = "Exchange does not list folders with '/' in their name; rename them there";
            report.note(SyncItem::FolderList, reason);
        }
        entries.sort_by(|a, b| (plan.is_all_mail(a), &a.name).cmp(&(plan.is_all_mail(b), &b.name)));
        note_unknown_exclusions(&remote.exceptions, &entries, report);
        entries.retain(ListEntry::is_selectable);
        entries.dedup_by(|a, b| a.name == b.name);
        plan.skip_empty_public_root(remote, &mut entries).await?;
        entries.retain(|entry| {
            let Some(reason) = plan.reason_to_skip(entry, &remote.exceptions) else {
                return true;
            };
            // Another user's folder is copied with that user's account.
            let shared = plan.naming.shared_name(&readable(&entry.name));
            if !shared.is_some_and(|name| is_reserved_name(&name)) {
                report.note(folder_item(&entry.name), format!("skipped: {reason}"));
            }
            plan.skipped.insert(entry.name.clone());
            false
        });
        if is_exchange {
            plan.skipped.extend(folders_without_mail(remote, &entries, report).await?);
            entries.retain(|entry| !plan.skipped.contains(&entry.name));
        }
        drop_deleted_parents(remote, &mut entries, report).await?;
        plan.forbids_inferiors = entries.len() > 1
            && (entries.iter())
                .all(|entry| entry.name == b"INBOX" || entry.has_attribute("\\Noinferiors"));
        plan.map(&entries, &remote.copied_names, report);
        if !plan.folders.iter().any(|folder| folder.name.is_inbox()) {
            return Err(SyncError::Refused(
                "the old server lists no INBOX; for a master login at Dovecot, set acl_user = %u"
                    .to_owned(),
            ));
        }
        if plan.is_gmail {
            check_gmail_settings(remote, &plan, report).await?;
        }
        Ok(plan)
    }

    /// Fails if a folder has the name under which removed mail is retained.
    pub fn check_reserved_name(&self) -> Result<(), SyncError> {
        if self.folders.iter().any(|folder| is_retained(&folder.name)) {
            return Err(SyncError::Refused(format!(
                "the folder name {RETAINED:?} is reserved; rename the folder on the old server, \
                 where an earlier rollback may have created it to save mail"
            )));
        }
        Ok(())
    }

    pub fn sources(&self) -> Vec<&[u8]> {
        self.folders.iter().map(|folder| &folder.source[..]).collect()
    }

    /// Maps the old server's folder names to local names.
    pub fn names(&self) -> BTreeMap<Vec<u8>, MailboxName> {
        let pairs = self.folders.iter().map(|folder| (folder.source.clone(), folder.name.clone()));
        pairs.collect()
    }

    pub fn folder(&self, source: &[u8]) -> Option<&PlannedFolder> {
        self.folders.iter().find(|folder| folder.source == source)
    }

    /// True if a message of All Mail is also in a folder. Labels may be hidden from IMAP.
    pub fn has_folder(&self, message: &FetchedMessage) -> bool {
        let mut labels = message.gmail_labels.iter().flatten();
        labels.any(|label| self.labels.contains(label))
    }

    /// True unless the name is in the namespace of other users or of public folders (RFC 2342 §5).
    pub fn is_personal(&self, name: &[u8]) -> bool {
        let longest = |namespaces: &[Namespace]| {
            let prefixes = namespaces.iter().map(|namespace| &namespace.prefix);
            prefixes.filter(|prefix| name.starts_with(prefix)).map(Vec::len).max()
        };
        let foreign = longest(&self.namespaces.other_users).max(longest(&self.namespaces.shared));
        // Dovecot lists the root as a folder if it is a Maildir itself.
        let is_root = self.namespaces.shared.iter().any(|namespace| {
            let rest = namespace.prefix.strip_prefix(name);
            matches!(rest, Some([last]) if Some(*last) == namespace.delimiter)
        });
        name == b"INBOX" || (!is_root && longest(&self.namespaces.personal) >= foreign)
    }

    /// Maps a name that is not among the listed folders to a local name.
    pub fn local_name(&self, source: &[u8], encoding: NameEncoding) -> MailboxName {
        let folder =
            ForeignFolder { levels: self.levels(source, self.delimiter()), special_use: None };
        map_folders(&[folder], encoding, self.layout(), &[]).remove(0).name
    }

    /// Returns the name that a new folder gets on the old server.
    pub fn source_name(&self, name: &MailboxName) -> Vec<u8> {
        let public = self.naming.split_public(name);
        let (prefix, name) = match &public {
            Some((prefix, rest)) => (prefix.as_slice(), rest),
            None => (self.prefix(), name),
        };
        foreign_name(name, prefix, self.delimiter(), NameEncoding::ModifiedUtf7)
    }

    /// True if `name` is a descendant of `ancestor` on the old server.
    pub fn is_below(&self, name: &[u8], ancestor: &[u8]) -> bool {
        let next = name.strip_prefix(ancestor).and_then(<[u8]>::first);
        next.is_some_and(|next| Some(*next) == self.delimiter())
    }

    fn layout(&self) -> Option<&NamespaceLayout> {
        self.naming.local.as_ref().map(|view| &view.layout)
    }

    /// Splits a personal name. With the same prefix here, the children of `INBOX.Inbox` are renamed
    /// with their parent.
    fn levels(&self, source: &[u8], delimiter: Option<u8>) -> Vec<Vec<u8>> {
        let levels = split_name(source, self.prefix(), delimiter);
        let keeps_prefix = self.layout().is_some_and(|it| {
            it.personal.starts_with("INBOX") && it.personal.as_bytes() == self.prefix()
        });
        match keeps_prefix && levels.first().is_some_and(|it| it.eq_ignore_ascii_case(b"INBOX")) {
            true => split_name(source, b"", delimiter),
            false => levels,
        }
    }

    fn prefix(&self) -> &[u8] {
        self.namespaces.personal.first().map_or(&[], |namespace| &namespace.prefix[..])
    }

    fn delimiter(&self) -> Option<u8> {
        self.namespaces.personal.first()?.delimiter
    }

    /// Skips the root of the public folders unless it shows mail, so that their owner needs no rights
    /// to it.
    async fn skip_empty_public_root(
        &mut self,
        remote: &mut Remote,
        entries: &mut Vec<ListEntry>,
    ) -> Result<(), SyncError> {
        let root = entries.iter().position(|it| self.naming.is_public_root(&it.name));
        let Some(at) = root else {
            return Ok(());
        };
        if remote.mail_search.copied.contains(&entries[at].name) {
            return Ok(());
        }
        let shows_nothing = match remote.status(&entries[at].name).await {
            Ok(status) => status.messages == Some(0),
            Err(Fault::Remote(ClientError::Refused { code, .. })) => {
                matches!(code.as_deref(), None | Some("NOPERM" | "NONEXISTENT"))
            }
            Err(fault) => fault.into_reason().map(|_| false)?,
        };
        if shows_nothing {
            self.skipped.insert(entries.remove(at).name);
        }
        Ok(())
    }

    fn is_all_mail(&self, entry: &ListEntry) -> bool {
        self.is_gmail && entry.has_attribute("\\All")
    }

    fn reason_to_skip(&self, entry: &ListEntry, exceptions: &Exceptions) -> Option<&'static str> {
        if !self.is_personal(&entry.name) && self.naming.public_folder(&entry.name).is_none() {
            Some("the folder is shared or public; see `mailrook namespace set --public`")
        } else if exceptions.is_excluded(&readable(&entry.name), entry.delimiter) {
            Some("the folder is excluded")
        } else if self.is_gmail
            && (entry.has_attribute("\\Flagged") || entry.has_attribute("\\Important"))
        {
            Some("the folder is virtual, and only shows messages of other folders")
        } else {
            None
        }
    }

    fn map(&mut self, entries: &[ListEntry], copied: &[MailboxName], report: &mut SyncReport) {
        let foreign = |entry: &ListEntry| match self.is_all_mail(entry) {
            true => ForeignFolder {
                levels: vec![b"Archive".to_vec()],
                special_use: Some(SpecialUse::Archive),
            },
            false => ForeignFolder {
                levels: self.levels(&entry.name, entry.delimiter),
                special_use: entry
                    .attributes
                    .iter()
                    .find_map(|attribute| SpecialUse::parse(attribute)),
            },
        };
        let foreign: Vec<_> = (entries.iter())
            .map(|entry| self.naming.public_folder(&entry.name).unwrap_or_else(|| foreign(entry)))
            .collect();
        for (entry, mapped) in entries.iter().zip(map_folders(
            &foreign,
            NameEncoding::ModifiedUtf7,
            self.layout(),
            copied,
        )) {
            if let Some(reason) = mapped.renamed {
                let reason = format!("renamed to {:?}: {reason}", mapped.name.as_str());
                report.note(folder_item(&entry.name), &reason);
                self.renamed.push((folder_item(&entry.name), reason));
            }
            if self.is_gmail {
                // <https://developers.google.com/workspace/gmail/imap/imap-extensions>
                let system: &[&str] = match &entry.name[..] {
                    b"INBOX" => &["\\Inbox"],
                    _ if entry.has_attribute("\\Sent") => &["\\Sent"],
                    _ if entry.has_attribute("\\Drafts") => &["\\Draft", "\\Drafts"],
                    _ => &[],
                };
                self.labels.extend(system.iter().map(|label| label.as_bytes().to_vec()));
                self.labels.insert(entry.name.clone());
            }
            let is_all_mail = self.is_all_mail(entry);
            let is_virtual =
                ["\\All", "\\Flagged", "\\Important"].iter().any(|name| entry.has_attribute(name));
            if is_virtual && !is_all_mail {
                let reason = "it seems to be virtual, so only the messages that no other folder has are copied";
                report.note(folder_item(&entry.name), reason);
            }
            self.folders.push(PlannedFolder {
                source: entry.name.clone(),
                name: mapped.name,
                special_use: mapped.special_use,
                is_all_mail,
                is_virtual,
            });
        }
        self.folders.sort_by_key(|folder| (folder.is_virtual, folder.special_use.is_none()));
    }
}

/// Decodes a folder name of the old server for display, and for Sieve (RFC 5228 §4.1).
pub(crate) fn readable(source: &[u8]) -> String {
    utf7::decode(source).unwrap_or_else(|| String::from_utf8_lossy(source).into_owned())
}

pub(crate) fn folder_item(source: &[u8]) -> SyncItem {
    SyncItem::Folder(readable(source))
}

fn note_unknown_exclusions(
    exceptions: &Exceptions,
    entries: &[ListEntry],
    report: &mut SyncReport,
) {
    for top in &exceptions.excluded {
        let is_inside = |entry: &ListEntry| is_within(&readable(&entry.name), top, entry.delimiter);
        if !entries.iter().any(is_inside) {
            let reason = "it is excluded, but the old server lists no folder with this name";
            report.note(SyncItem::Folder(top.clone()), reason);
        }
    }
}

/// Removes the parents that Dovecot still lists as selectable after a DELETE, in violation of RFC
/// 9051 §6.3.5. Any other error may hide mail, so such a folder stays and fails when it is opened.
async fn drop_deleted_parents(
    remote: &mut Remote,
    entries: &mut Vec<ListEntry>,
    report: &mut SyncReport,
) -> Result<(), SyncError> {
    let parents: Vec<_> = (entries.iter())
        .filter(|entry| entry.has_attribute("\\HasChildren") && entry.name != b"INBOX")
        .map(|entry| &entry.name[..])
        .collect();
    if parents.is_empty() {
        return Ok(());
    }
    let statuses = match imap!(remote, client => client.statuses(&parents)) {
        Ok(statuses) => statuses,
        Err(fault) => return fault.into_reason().map(drop),
    };
    let mut deleted = HashSet::new();
    for (name, status) in parents.iter().zip(statuses) {
        if let Err(ClientError::Refused { text, .. }) = status
            && text.starts_with("Mailbox doesn't exist")
        {
            report.note(folder_item(name), "the folder is listed, but only its subfolders exist");
            deleted.insert(name.to_vec());
        }
    }
    entries.retain(|entry| !deleted.contains(&entry.name));
    Ok(())
}
