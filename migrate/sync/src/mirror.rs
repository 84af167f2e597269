//! The pass that makes the local account a mirror of the old one.

use std::collections::{BTreeMap, HashMap, HashSet};

use mailrook_imap_client::MailboxStatus;
use mailrook_migrate_mailbox::Folder;
use mailrook_types::{MailboxName, SpecialUse, UidSet};

use crate::{
    SyncError, SyncItem,
    checkpoint::{Link, Marks, Stage},
    error::Fault,
    mirror_folder::GmailIndex,
    name_survey::added_folders,
    pass::Pass,
    plan::{Plan, PlannedFolder, folder_item, readable},
    retention::{RETAINED, is_retained},
};

/// Maximum rounds of the final delta. More than one is needed only if the old server still accepts
/// mail, and that mail is fetched after the cutover.
const ROUNDS_MAX: u32 = 3;

/// Thoroughness of a sync pass.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    /// Relies on the old server's STATUS counters to detect changes.
    Changes,
    /// Compares every message.
    Everything,
}

impl Pass<'_> {
    /// Runs a pass while the user works on the old server.
    pub async fn mirror(&mut self, depth: Depth, gmail: &mut GmailIndex) -> Result<(), SyncError> {
        let plan = Plan::read(self.remote, &mut self.report).await?;
        let statuses = self.remote.statuses(&plan.sources()).await?;
        self.mirror_mail(&plan, &statuses, depth, gmail).await?;
        self.mirror_settings(&plan).await
    }

    /// Runs the last pass, checks its result, and records the cutover point.
    pub async fn cut_over(&mut self, gmail: &mut GmailIndex) -> Result<(), SyncError> {
        let plan = Plan::read(self.remote, &mut self.report).await?;
        let listed = (self.report.failed, self.report.failures.clone());
        let mut statuses = self.remote.statuses(&plan.sources()).await?;
        let mut before = Vec::new();
        for _ in 0..ROUNDS_MAX {
            (self.report.failed, self.report.failures) = listed.clone();
            self.report.accepted.clear();
            self.mirror_mail(&plan, &statuses, Depth::Changes, gmail).await?;
            before = std::mem::replace(&mut statuses, self.remote.statuses(&plan.sources()).await?);
            if before == statuses {
                break;
            }
        }
        let folders = self.mail.folders().await?.folders;
        for ((planned, status), before) in plan.folders.iter().zip(&statuses).zip(&before) {
            let folder = folders.iter().find(|folder| folder.name == planned.name);
            let accepted = self.report.accepted_in(&readable(&planned.source));
            if self.report.is_complete()
                && let Some(difference) =
                    difference(planned, folder, *status, accepted, status == before)
            {
                self.report.fail(folder_item(&planned.source), difference);
            }
        }
        self.mirror_settings(&plan).await?;
        self.exempt_retained().await?;
        if self.report.shares_with_anyone {
            let reason = "folders are shared with `anyone`; after the cutover, users who remain at \
                          the back end see stale copies";
            self.report.note(SyncItem::FolderList, reason);
        }
        let linked: HashSet<_> = self.checkpoint.links.iter().map(|link| link.mailbox).collect();
        let unlinked = folders.iter().filter(|folder| !linked.contains(&Some(folder.id)));
        self.checkpoint.placeholders = unlinked.map(|folder| folder.id).collect();
        self.checkpoint.stage = Stage::CutOver;
        Ok(())
    }

    async fn mirror_settings(&mut self, plan: &Plan) -> Result<(), SyncError> {
        self.save().await?;
        let result = self.mirror_subscriptions(plan).await;
        self.settle(SyncItem::Subscriptions, result)?;
        self.mirror_acls().await?;
        self.list_colleagues(plan);
        self.check_quota().await?;
        let result = self.mirror_scripts(plan).await;
        self.settle(SyncItem::Sieve, result)?;
        let result = self.mirror_uidls().await;
        self.settle(SyncItem::Uidls, result).map(drop)
    }

    async fn mirror_mail(
        &mut self,
        plan: &Plan,
        statuses: &[Option<MailboxStatus>],
        depth: Depth,
        gmail: &mut GmailIndex,
    ) -> Result<(), SyncError> {
        plan.check_reserved_name()?;
        let local = self.folders_by_name().await?;
        self.check_removal(plan, statuses, &local)?;
        if statuses.iter().all(|status| status.is_some_and(|status| status.messages == Some(0))) {
            self.report.note(SyncItem::FolderList, NO_MESSAGES);
        }
        self.count(plan, statuses, &local);

        self.note_replaced_shares(plan, &local).await?;
        let known = self.links_by_source(plan);
        let unchanged = match depth {
            Depth::Changes => self.unchanged_folders(plan, statuses, &known, &local).await?,
            Depth::Everything => HashSet::new(),
        };
        for (planned, status) in plan.folders.iter().zip(statuses) {
            let (link, folder) = (known.get(&planned.source).cloned(), local.get(&planned.name));
            let is_stale = planned.is_view() && self.may_lack_originals(plan);
            if !is_stale && folder.is_some_and(|folder| unchanged.contains(&folder.id)) {
                continue;
            }
            let result =
                self.mirror_folder(plan, planned, (link, folder), *status, depth, gmail).await;
            let is_inbox_refused = planned.name.is_inbox()
                && status.is_none()
                && result.as_ref().is_err_and(Fault::is_nonexistent);
            match result {
                Err(fault) if is_inbox_refused => {
                    let reason = fault.into_reason()?;
                    return Err(SyncError::Refused(format!(
                        "the old server refuses to open INBOX: {reason}; for a master login at Dovecot, set acl_user = %u"
                    )));
                }
                result => {
                    if self.settle(folder_item(&planned.source), result)?.is_none() {
                        self.link_failed_folder(planned).await?;
                    }
                }
            }
        }
        // The first count includes messages that the copies have replaced.
        if self.report.copied > 0 {
            let local = self.folders_by_name().await?;
            self.count(plan, statuses, &local);
        }
        self.remove_deleted_folders(plan).await?;
        let first_new = match depth {
            Depth::Changes => local.values().map(|it| (it.id, it.uid_next)).collect(),
            Depth::Everything => HashMap::new(),
        };
        let result = self.prune_retained(&first_new).await;
        self.settle(SyncItem::Folder(RETAINED.to_owned()), result).map(drop)
    }

    fn links_by_source(&self, plan: &Plan) -> HashMap<Vec<u8>, Link> {
        let links = self.checkpoint.links.iter();
        let mut known: HashMap<_, _> =
            links.map(|link| (link.source.clone(), link.clone())).collect();
        let has_same_folders = known.len() == plan.folders.len()
            && plan.folders.iter().all(|it| known.contains_key(&it.source));
        // Rescan Gmail's All Mail if the folder list has changed: it determines which messages
        // count as archived.
        if !has_same_folders
            && let Some(all_mail) = plan.folders.iter().find(|it| it.is_all_mail)
            && let Some(link) = known.get_mut(&all_mail.source)
        {
            link.marks = None;
        }
        known
    }

    /// Returns the local folders, without those of the retained mail.
    async fn folders_by_name(&mut self) -> Result<BTreeMap<MailboxName, Folder>, SyncError> {
        let folders = self.mail.folders().await?.folders.into_iter();
        let folders = folders.filter(|it| !is_retained(&it.name));
        Ok(folders.map(|it| (it.name.clone(), it)).collect())
    }

    fn count(
        &self,
        plan: &Plan,
        statuses: &[Option<MailboxStatus>],
        local: &BTreeMap<MailboxName, Folder>,
    ) {
        let (mut total, mut done) = (0, 0);
        for (planned, status) in plan.folders.iter().zip(statuses) {
            let here = local.get(&planned.name).map_or(0, |folder| folder.messages);
            let there = status.and_then(|status| status.messages).filter(|_| !planned.is_virtual);
            total += there.map_or(here, u64::from);
            done += here;
        }
        self.progress.update(|progress| {
            (progress.messages_total, progress.messages_done) = (total, done.min(total));
        });
    }

    /// Records which messages of a failed folder have been copied, in case the cutover is forced.
    async fn link_failed_folder(&mut self, planned: &PlannedFolder) -> Result<(), SyncError> {
        let folders = self.mail.folders().await?.folders;
        let Some(folder) = folders.into_iter().find(|folder| folder.name == planned.name) else {
            return Ok(());
        };
        let uids = self.mail.uids(&folder).await?;
        self.put_link(mirror_link(planned, &folder, uids, None));
        Ok(())
    }

    /// Stores a folder link, replacing any link that has the same local or remote folder.
    pub fn put_link(&mut self, mut link: Link) {
        let links = &mut self.checkpoint.links;
        links.retain(|other| other.source == link.source || other.name != link.name);
        match links.iter_mut().find(|other| other.source == link.source) {
            Some(other) => {
                link.acl = other.acl.take().filter(|_| other.mailbox == link.mailbox);
                *other = link;
            }
            None => links.push(link),
        }
    }

    /// Deletes each folder that LIST omits, if STATUS confirms that it is gone.
    async fn remove_deleted_folders(&mut self, plan: &Plan) -> Result<(), SyncError> {
        let names: HashSet<_> = plan.folders.iter().map(|folder| &folder.name).collect();
        let mut folders = self.mail.folders().await?.folders;
        let mut excluded_uses: Vec<SpecialUse> = Vec::new();
        for folder in folders
            .clone()
            .iter()
            .rev()
            .filter(|folder| !names.contains(&folder.name) && !is_retained(&folder.name))
        {
            let link = self.checkpoint.links.iter().find(|link| link.mailbox == Some(folder.id));
            let is_needed = folder.special_use.is_some()
                || folders.iter().any(|other| other.name.is_below(&folder.name));
            if link.is_none() && folder.messages == 0 && is_needed {
                continue;
            }
            let source =
                link.map_or_else(|| plan.source_name(&folder.name), |link| link.source.clone());
            if plan.folder(&source).is_none() && !plan.skipped.contains(&source) {
                let reason = match self.remote.status(&source).await {
                    Err(fault) if fault.is_nonexistent() => None,
                    Err(fault) => Some(fault.into_reason()?),
                    Ok(_) => Some("it exists".to_owned()),
                };
                if let Some(reason) = reason {
                    let reason = format!(
                        "the old server no longer lists the folder, but has not deleted it: {reason}"
                    );
                    self.report.fail(folder_item(&source), reason);
                    continue;
                }
            }
            let result = self.retain_folder(folder).await;
            if self.settle(folder_item(&source), result)?.is_none() {
                continue;
            }
            self.mail.delete_folder(folder).await?;
            self.report.removed += folder.messages;
            folders.retain(|other| other.id != folder.id);
            if plan.skipped.contains(&source) {
                excluded_uses.extend(folder.special_use);
            }
        }
        // Restore the default folders that the excluded ones had replaced.
        for special_use in excluded_uses {
            let is_default = |name: &MailboxName| name.as_str() == &special_use.attribute()[1..];
            let default = added_folders(plan).into_iter().find(is_default);
            if let Some(name) = default {
                self.mail.open_folder(&name, Some(special_use), None).await?;
            }
        }
        let ids: HashSet<_> = folders.iter().map(|folder| Some(folder.id)).collect();
        self.checkpoint.links.retain(|link| ids.contains(&link.mailbox));
        Ok(())
    }
}

/// Note for an account without any message, which may be new, or opened with the wrong login.
pub(crate) const NO_MESSAGES: &str = "the account has no messages on the old server";

/// Creates the link between a remote folder and a local one that has the old server's UIDVALIDITY.
pub(crate) fn mirror_link(
    planned: &PlannedFolder,
    folder: &Folder,
    accounted: UidSet,
    marks: Option<Marks>,
) -> Link {
    Link {
        marks,
        local_modseq: folder.highest_modseq,
        shared_below: folder.uid_next,
        accounted,
        ..Link::new(
            planned.source.clone(),
            folder.uid_validity,
            planned.name.clone(),
            Some(folder.id),
        )
    }
}

pub(crate) fn marks(status: MailboxStatus) -> Option<Marks> {
    Some(Marks {
        messages: status.messages?,
        uid_next: status.uid_next?,
        modseq: status.highest_modseq.filter(|modseq| modseq.0 > 0),
    })
}

/// True if the local folder is as the last pass left it, and has its special use.
pub(crate) fn is_unchanged_here(planned: &PlannedFolder, link: &Link, folder: &Folder) -> bool {
    (link.mailbox, link.local_modseq) == (Some(folder.id), folder.highest_modseq)
        && (planned.special_use.is_none() || planned.special_use == folder.special_use)
}

/// Compares a folder's counters on both sides. Unless `is_stable`, the counts may differ. The
/// local folder lacks `accepted` messages.
fn difference(
    planned: &PlannedFolder,
    folder: Option<&Folder>,
    status: Option<MailboxStatus>,
    accepted: u64,
    is_stable: bool,
) -> Option<String> {
    let (Some(folder), Some(status)) = (folder, status) else {
        return Some(
            "the folder cannot be verified: one side does not report its status".to_owned(),
        );
    };
    if status.uid_validity != Some(folder.uid_validity) {
        return Some("its UIDVALIDITY differs between the two sides".to_owned());
    }
    let (here, there) = (folder.messages, status.messages.map_or(0, u64::from));
    if is_stable && here + accepted != there && !planned.is_virtual {
        let noun = if there == 1 { "message" } else { "messages" };
        return Some(format!(
            "the old server counts {there} {noun}, but the local folder has {here}"
        ));
    }
    (is_stable && status.uid_next > Some(folder.uid_next))
        .then(|| "its UIDNEXT is higher on the old server".to_owned())
}
