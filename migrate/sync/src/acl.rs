//! Access control lists (RFC 4314), in both directions. An entry that has no local equivalent is
//! noted, and stays as it is on the old server.

use std::collections::{BTreeMap, HashMap, HashSet};

use mailrook_imap_client::{AclEntry, ClientError};
use mailrook_migrate_mailbox::{Folder, Grantee};
use mailrook_namespaces::PUBLIC_FOLDERS;
use mailrook_sharing::guest_access::parse_shared_name;
use mailrook_types::{Address, MailboxId, MailboxName, Rights, RightsUpdate};

use crate::{
    SyncError, SyncItem,
    checkpoint::SharedRights,
    error::Fault,
    exceptions::is_within,
    grantees,
    pass::Pass,
    plan::{Plan, readable},
    remote::imap,
    uid_ranges::below,
};

/// Grantees per line of a report, so that no line is truncated.
const GRANTEES_PER_NOTE: usize = 5;

/// The changes of an ACL that go back to the old server.
#[derive(Clone, Copy)]
enum Changes {
    Revocations,
    All,
}

/// Cache of directory lookups for the old server's users.
struct Users {
    owner: Address,
    addresses: HashMap<String, Option<Address>>,
}

impl Pass<'_> {
    pub async fn mirror_acls(&mut self) -> Result<(), SyncError> {
        let sources: Vec<_> =
            self.checkpoint.links.iter().map(|link| link.source.clone()).collect();
        let names: Vec<_> = sources.iter().map(Vec::as_slice).collect();
        let lists = match imap!(self.remote, client => client.acls(&names)) {
            Ok(lists) => lists.into_iter().map(Result::ok).collect(),
            Err(fault) => fault.into_reason().map(|_| vec![None; names.len()])?,
        };
        let mut users = self.users().await?;
        grantees::bind(self.stores, &users.owner, self.account).await?;
        self.report.shares = Some(Vec::new());
        for (at, folder) in self.linked_folders().await? {
            let result = self.mirror_acl(at, &folder, lists[at].clone(), &mut users).await;
            self.settle(SyncItem::Acl(readable(&sources[at])), result)?;
            let Some(shared) = &self.checkpoint.links[at].acl else {
                // The failure may be accepted, and earlier shares must not cover the copied mail.
                self.mail.set_acl(&folder, Vec::new()).await?;
                continue;
            };
            for some in local_acl(shared).chunks(GRANTEES_PER_NOTE) {
                self.report.share(folder.name.to_string(), &describe(some));
            }
        }
        Ok(())
    }

    /// Notes the shares of the empty folders that the first pass fills.
    pub async fn note_replaced_shares(
        &mut self,
        plan: &Plan,
        local: &BTreeMap<MailboxName, Folder>,
    ) -> Result<(), SyncError> {
        if !self.checkpoint.links.is_empty() {
            return Ok(());
        }
        for planned in &plan.folders {
            let Some(folder) = local.get(&planned.name) else {
                continue;
            };
            let shares = self.mail.shares(folder).await?;
            for some in [shares.acl, shares.groups].concat().chunks(GRANTEES_PER_NOTE) {
                let some = describe(some);
                let reason =
                    format!("its shares here are replaced by those of the old server: {some}");
                self.report.note(SyncItem::Acl(folder.name.to_string()), reason);
            }
        }
        Ok(())
    }

    /// Opens the counterpart of a folder that appeared after the cutover. If that is new too, it gets
    /// the old server's ACL, which is then returned.
    pub async fn open_late_folder(
        &mut self,
        source: &[u8],
        name: &MailboxName,
    ) -> Result<(Folder, Option<Vec<SharedRights>>), Fault> {
        let shared = self.source_acl(source, name).await?;
        let is_new =
            !shared.is_empty() && self.mail.recreate_folder(name, local_acl(&shared)).await?;
        let folder = self.mail.open_folder(name, None, None).await?.folder;
        let (item, here) = (SyncItem::Acl(name.to_string()), self.mail.acl(&folder).await?);
        let mut granted = Vec::new();
        for entry in shared {
            let (grantee, rights) = (&entry.grantee, entry.rights);
            if here.contains(&(grantee.clone(), rights)) {
                let reason = format!("the new folder is shared with {grantee} ({rights})");
                self.report.note(item.clone(), reason);
                granted.push(entry);
            } else {
                let reason = format!("{grantee} is left out: the folder has other shares here");
                self.report.note(item.clone(), reason);
            }
        }
        Ok((folder, is_new.then_some(granted)))
    }

    /// Names the grantees that can read `folder`, but not the old server's folder `source`.
    pub async fn added_readers(
        &mut self,
        source: &[u8],
        folder: &Folder,
    ) -> Result<Vec<String>, Fault> {
        let shares = self.mail.shares(folder).await?;
        if shares.is_subset(&[]) {
            return Ok(Vec::new());
        }
        let acl = local_acl(&self.source_acl(source, &folder.name).await?);
        let owner = self.users().await?.owner;
        Ok(shares.readers_beyond(&acl, &owner))
    }

    /// Reads and translates an ACL. A folder whose ACL cannot be read counts as private.
    async fn source_acl(
        &mut self,
        source: &[u8],
        name: &MailboxName,
    ) -> Result<Vec<SharedRights>, Fault> {
        let item = SyncItem::Acl(readable(source));
        let entries = match imap!(self.remote, client => client.acl(source)) {
            Ok(entries) => entries,
            Err(fault) => {
                let reason = format!("the folder is taken to be private: {}", fault.into_reason()?);
                self.report.note(item, reason);
                return Ok(Vec::new());
            }
        };
        let mut users = self.users().await?;
        self.map_acl(&item, name, &entries, &mut users).await
    }

    /// Reports the owners of the shared folders that the user sees, and the user's guests.
    pub fn list_colleagues(&mut self, plan: &Plan) {
        for source in &plan.skipped {
            if let Some(name) = plan.naming.shared_name(&readable(source))
                && let Some((owner, _)) = parse_shared_name(name.as_str())
            {
                self.report.colleagues.insert(owner);
            }
        }
        let links = self.checkpoint.links.iter();
        for entry in links.flat_map(|link| link.acl.iter().flatten()) {
            if let Grantee::User(guest) = &entry.grantee {
                self.report.colleagues.insert(guest.clone());
            } else {
                self.report.shares_with_anyone = true;
            }
        }
    }

    /// Grants the local rights on the old server, but only in the folders that are `cleaned` of the
    /// mail that was removed here. [`Pass::return_revocations`] must have succeeded for those.
    pub async fn return_acls(&mut self, cleaned: &HashSet<MailboxId>) -> Result<(), SyncError> {
        let owner = self.users().await?.owner;
        for (at, folder) in self.linked_folders().await? {
            let item = SyncItem::Acl(folder.name.to_string());
            if !cleaned.contains(&folder.id) {
                let there = local_acl(self.checkpoint.links[at].acl.as_deref().unwrap_or_default());
                if !self.mail.shares(&folder).await?.is_subset(&there) {
                    let reason = "new rights are left out: the old server's folder may hold mail that was removed here, or never copied";
                    self.report.note(item, reason);
                }
                continue;
            }
            let result = self.return_acl(at, &folder, &owner, Changes::All).await;
            for (group, _) in self.mail.shares(&folder).await?.groups {
                let reason =
                    format!("{group} is left out: the old server does not have this group");
                self.report.note(item.clone(), reason);
            }
            self.settle(item, result)?;
        }
        Ok(())
    }

    /// Ends the rights that were revoked here, before the old server's folder gets new mail.
    pub async fn return_revocations(&mut self, at: usize, folder: &Folder) -> Result<(), Fault> {
        let link = &self.checkpoint.links[at];
        if link.acl.is_none() {
            let (source, copied) = (link.source.clone(), below(link.shared_below));
            let has_new_mail = !self.mail.uids(folder).await?.difference(&copied).is_empty();
            if !has_new_mail && self.mail.acl(folder).await?.is_empty() {
                return Ok(());
            }
            self.revoke_inherited_acl(&source, true).await?;
            self.checkpoint.links[at].acl = Some(Vec::new());
        }
        let owner = self.users().await?.owner;
        self.return_acl(at, folder, &owner, Changes::Revocations).await
    }

    /// Revokes the read access that a new folder on the old server has inherited (RFC 4314 §4).
    /// [`Pass::return_acls`] then grants the rights of the local folder. If the folder `existed`, its
    /// rights may have been deliberate, so each is reported.
    pub async fn revoke_inherited_acl(
        &mut self,
        source: &[u8],
        existed: bool,
    ) -> Result<(), Fault> {
        match self.revoke_readers(source, existed).await {
            Err(Fault::Remote(error @ ClientError::Refused { .. })) => Err(Fault::Item(format!(
                "{} gets no mail until its readers on the old server can be replaced; give {} the right `a` there: {error}",
                readable(source),
                self.login
            ))),
            result => result,
        }
    }

    async fn revoke_readers(&mut self, source: &[u8], existed: bool) -> Result<(), Fault> {
        let entries = imap!(self.remote, client => client.acl(source))?;
        let mut users = self.users().await?;
        let (mut guests, mut has_own_entry) = (Vec::new(), false);
        for AclEntry { identifier, rights } in entries {
            // Dovecot marks global entries with `#`. IMAP cannot change them.
            if identifier.starts_with(['-', '#']) || identifier == "administrators" {
                continue;
            }
            let address = self.address_of(&identifier, &mut users).await?;
            if ["owner", self.login].contains(&identifier.as_str())
                || address.as_ref() == Some(&users.owner)
            {
                has_own_entry = true;
            } else if parse_rights(&rights).exposes_mail() {
                guests.push((identifier, rights));
            }
        }
        // In a public folder, the user's own rights may come from a group or from `anyone`.
        if !guests.is_empty() && !has_own_entry {
            let (login, all) = (self.login, Rights::ALL.to_string());
            imap!(self.remote, client => client.set_acl(source, login, &all))?;
        }
        for (guest, rights) in guests {
            imap!(self.remote, client => client.set_acl(source, &guest, ""))?;
            if existed || is_group(&guest) {
                let reason = format!(
                    "the rights of {guest} were revoked ({rights}): the folder gets only the shares that it has here"
                );
                self.report.note(SyncItem::Acl(readable(source)), reason);
            }
        }
        Ok(())
    }

    async fn users(&mut self) -> Result<Users, SyncError> {
        let record = self.stores.directory.account_by_id(self.account).await?;
        let record =
            record.ok_or_else(|| SyncError::Refused("there is no such account".to_owned()))?;
        Ok(Users { owner: record.address.clone(), addresses: HashMap::new() })
    }

    pub async fn linked_folders(&mut self) -> Result<Vec<(usize, Folder)>, SyncError> {
        let folders = self.mail.folders().await?.folders;
        let mut folders: HashMap<_, _> =
            folders.into_iter().map(|folder| (folder.id, folder)).collect();
        let links = self.checkpoint.links.iter().enumerate();
        Ok(links.filter_map(|(at, link)| Some((at, folders.remove(&link.mailbox?)?))).collect())
    }

    async fn mirror_acl(
        &mut self,
        at: usize,
        folder: &Folder,
        entries: Option<Vec<AclEntry>>,
        users: &mut Users,
    ) -> Result<(), Fault> {
        let source = self.checkpoint.links[at].source.clone();
        let item = SyncItem::Acl(readable(&source));
        let entries = match entries {
            Some(entries) => entries,
            None => imap!(self.remote, client => client.acl(&source))?,
        };
        let mut shared = self.map_acl(&item, &folder.name, &entries, users).await?;
        if self.checkpoint.links[at].acl.as_ref() == Some(&shared) {
            return Ok(());
        }
        // A crash must not leave a record that differs from the store.
        if self.checkpoint.links[at].acl.take().is_some() {
            self.save().await?;
        }
        let local = local_acl(&shared);
        for (grantee, reason) in self.mail.set_acl(folder, local).await? {
            self.report.note(item.clone(), format!("{grantee} is left out: {reason}"));
            shared.retain(|entry| entry.grantee != grantee);
        }
        self.checkpoint.links[at].acl = Some(shared);
        Ok(())
    }

    /// Translates an ACL for the local folder `name`, and notes what is left out.
    async fn map_acl(
        &mut self,
        item: &SyncItem,
        name: &MailboxName,
        entries: &[AclEntry],
        users: &mut Users,
    ) -> Result<Vec<SharedRights>, Fault> {
        let mut shared: Vec<SharedRights> = Vec::new();
        for entry in entries {
            match self.map_entry(item, entry, entries, users).await? {
                Ok(rights) => shared.extend(rights),
                Err(reason) => self
                    .report
                    .note(item.clone(), format!("{} is left out: {reason}", entry.identifier)),
            }
        }
        // Cyrus grants `p` to anyone by default. Only in a public folder is that meant for scripts.
        if !is_within(name.as_str(), PUBLIC_FOLDERS, Some(b'/')) {
            shared.retain(|entry| entry.grantee != Grantee::Anyone || entry.rights != Rights::POST);
        }
        Ok(shared)
    }

    /// Returns the equivalent of an entry, `None` if it needs none, or the reason why it has none.
    async fn map_entry(
        &mut self,
        item: &SyncItem,
        entry: &AclEntry,
        all: &[AclEntry],
        users: &mut Users,
    ) -> Result<Result<Option<SharedRights>, &'static str>, Fault> {
        let identifier = entry.identifier.as_str();
        let mut rights = parse_rights(&entry.rights);
        if identifier.starts_with('-')
            || matches!(identifier, "owner" | "administrators")
            || identifier == self.login
            || rights.is_empty()
        {
            return Ok(Ok(None));
        }
        let grantee = if is_anyone(identifier) {
            Grantee::Anyone
        } else if is_group(identifier) {
            return Ok(Err("group entries are not supported"));
        } else {
            match self.address_of(identifier, users).await? {
                Some(address) if address == users.owner => return Ok(Ok(None)),
                Some(address) => Grantee::User(address),
                None => return Ok(Err("there is no such account in this cluster")),
            }
        };
        // Mailrook has no negative rights (RFC 4314 §2). Dropping them must not give anyone more
        // rights.
        for denied in all.iter().filter(|other| other.identifier.starts_with('-')) {
            let name = &denied.identifier[1..];
            let user = self.address_of(name, users).await?;
            let is_other_user = user.is_some_and(|user| Grantee::User(user) != grantee);
            if grantee == Grantee::Anyone || !is_other_user {
                let denied = parse_rights(&denied.rights);
                if rights.has_any(denied) {
                    rights = rights.with_update(RightsUpdate::Remove, denied);
                    let reason = format!("{identifier} loses the rights that are denied to {name}");
                    self.report.note(item.clone(), reason);
                }
            }
        }
        for other in all {
            let withheld = match grantee {
                // Dovecot's `group-override` replaces every other entry of the group's members.
                _ if other.identifier.starts_with("!$") => {
                    rights.with_update(RightsUpdate::Remove, parse_rights(&other.rights))
                }
                Grantee::Anyone => withheld_rights(other, all),
                Grantee::User(_) => continue,
            };
            if rights.has_any(withheld) {
                rights = rights.with_update(RightsUpdate::Remove, withheld);
                let name = &other.identifier;
                let reason = format!("{identifier} loses the rights that {name} lacks");
                self.report.note(item.clone(), reason);
            }
        }
        let identifier = identifier.to_owned();
        Ok(Ok((!rights.is_empty()).then_some(SharedRights { identifier, grantee, rights })))
    }

    /// Finds a user's account. A name without a domain is in the owner's domain.
    async fn address_of(
        &mut self,
        name: &str,
        users: &mut Users,
    ) -> Result<Option<Address>, Fault> {
        if let Some(address) = users.addresses.get(name) {
            return Ok(address.clone());
        }
        let address = match name.contains('@') {
            true => Address::parse(name),
            false => Address::parse(&format!("{name}@{}", users.owner.domain)),
        };
        let mut found = None;
        if let Ok(address) = address {
            found = grantees::locate(self.stores, &address).await?;
        }
        users.addresses.insert(name.to_owned(), found.clone());
        Ok(found)
    }

    async fn return_acl(
        &mut self,
        at: usize,
        folder: &Folder,
        owner: &Address,
        selected: Changes,
    ) -> Result<(), Fault> {
        let here = self.mail.acl(folder).await?;
        let link = &self.checkpoint.links[at];
        let (source, before) = (link.source.clone(), link.acl.clone().unwrap_or_default());
        let mut changes = Vec::new();
        // A grantee can have several identifiers, such as `anyone` and `authenticated`.
        for entry in &before {
            let local = here.iter().find(|(grantee, _)| *grantee == entry.grantee);
            let local = local.map_or(Rights::NONE, |(_, rights)| *rights);
            let is_granted = (before.iter())
                .any(|other| other.grantee == entry.grantee && other.rights == local);
            let rights = match selected {
                Changes::All if !is_granted => local,
                _ => local.intersection(entry.rights),
            };
            // An empty record may stand for a SETACL that failed in an earlier rollback.
            let is_in_doubt = entry.rights.is_empty() && matches!(selected, Changes::Revocations);
            if rights != entry.rights || is_in_doubt {
                changes.push(SharedRights { rights, ..entry.clone() });
            }
        }
        for (grantee, rights) in here {
            let is_known = before.iter().any(|entry| entry.grantee == grantee);
            if is_known || matches!(selected, Changes::Revocations) {
                continue;
            }
            let identifier = match &grantee {
                Grantee::User(address)
                    if !self.login.contains('@') && address.domain == owner.domain =>
                {
                    address.local.to_string()
                }
                Grantee::User(address) => address.to_string(),
                Grantee::Anyone => grantee.to_string(),
            };
            changes.push(SharedRights { identifier, grantee, rights });
        }
        if !changes.is_empty() && !self.remote.client().await?.has_capability("ACL") {
            let reason = "the folder is no longer shared: the old server has no ACLs";
            self.report.note(SyncItem::Acl(folder.name.to_string()), reason);
            return Ok(());
        }
        for change in changes {
            // Record the entry as out of sync until SETACL succeeds, so that a retry sends it
            // again.
            self.record_rights(at, SharedRights { rights: Rights::NONE, ..change.clone() });
            self.save().await?;
            let letters = change.rights.to_string();
            imap!(self.remote, client => client.set_acl(&source, &change.identifier, &letters))?;
            self.record_rights(at, change);
        }
        Ok(())
    }

    fn record_rights(&mut self, at: usize, entry: SharedRights) {
        let acl = self.checkpoint.links[at].acl.get_or_insert_default();
        acl.retain(|other| other.identifier != entry.identifier);
        acl.push(entry);
    }
}

fn local_acl(shared: &[SharedRights]) -> Vec<(Grantee, Rights)> {
    let entries = shared.iter();
    entries.map(|it| (it.grantee.clone(), it.rights)).collect()
}

fn describe(acl: &[(Grantee, Rights)]) -> String {
    let entries = acl.iter().map(|(with, rights)| format!("{with} ({rights})"));
    Vec::from_iter(entries).join(", ")
}

/// Describes the entries of an ACL that will have another effect after the migration.
pub(crate) fn acl_differences(entries: &[AclEntry]) -> Vec<String> {
    let general = rights_of_anyone(entries);
    let differences = entries.iter().filter_map(|entry| {
        let identifier = entry.identifier.as_str();
        let effect = if identifier.starts_with('-') {
            "will be subtracted from the other entries"
        } else if !withheld_rights(entry, entries).is_empty() {
            "has fewer rights than `anyone`, which will be reduced to the same"
        } else if is_group(identifier) {
            "will be left out; share the folder with an alias after the cutover"
        } else if !is_anyone(identifier)
            && !parse_rights(&entry.rights).union(Rights::POST).contains(general)
        {
            // In Dovecot, a user's entry replaces that of `anyone` (RFC 4314 §2 permits either).
            "will also have the rights of `anyone`"
        } else {
            return None;
        };
        Some(format!("{identifier} {effect}"))
    });
    differences.collect()
}

/// Returns the rights of `anyone` that an entry withholds. In Dovecot it replaces them, in Cyrus it
/// adds to them (RFC 4314 §2). An entry that adds nothing can only be meant as a restriction.
fn withheld_rights(entry: &AclEntry, all: &[AclEntry]) -> Rights {
    let (own, general) = (parse_rights(&entry.rights), rights_of_anyone(all));
    let is_restriction = general.contains(own)
        && !own.contains(Rights::ADMINISTER)
        && !entry.identifier.starts_with('-')
        && !is_anyone(&entry.identifier);
    match is_restriction {
        // Cyrus grants `p` to anyone by default.
        true => general.with_update(RightsUpdate::Remove, own.union(Rights::POST)),
        false => Rights::NONE,
    }
}

fn rights_of_anyone(entries: &[AclEntry]) -> Rights {
    let general = entries.iter().filter(|entry| is_anyone(&entry.identifier));
    general.fold(Rights::NONE, |all, entry| all.union(parse_rights(&entry.rights)))
}

fn is_anyone(identifier: &str) -> bool {
    matches!(identifier, "anyone" | "authenticated")
}

fn is_group(identifier: &str) -> bool {
    identifier.starts_with(['$', '!', '#'])
        || identifier.starts_with("group") && identifier.contains([':', '='])
}

/// Parses rights, without the site-defined digits and Cyrus' `n` (RFC 4314 §2, RFC 5257 §4.10).
fn parse_rights(letters: &str) -> Rights {
    // RFC 4314 §2.1.1: beside the new rights, `c` and `d` only summarize them.
    let is_summary =
        |letter: &char| matches!(letter, 'c' | 'd') && letters.contains(['k', 'x', 't', 'e']);
    let each = letters
        .chars()
        .filter(|letter| !is_summary(letter))
        .filter_map(|letter| Rights::parse(letter.encode_utf8(&mut [0; 4])).ok());
    each.fold(Rights::NONE, Rights::union)
}
