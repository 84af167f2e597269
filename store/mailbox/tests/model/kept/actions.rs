//! Generated actions of users, administrators and the sweep.

use mailrook_mailbox::{
    AccountAdminOperation, AccountOperation as Op, AccountOperationReply as Reply, AclGrantee,
    AdoptionChange, AdoptionOperation, AppendBatch, CommandRefusal, EmailUpdate, FormerFolder,
    KEPT_MAILBOX_ID, KeptKind, MailboxRef, MailboxesUpdate, MaildropLockAction,
    MaildropLockCommand, MaildropLockHolder, NewMailbox, NewMessage, QuotaLimit,
    ReplacementMessage, Retention, RetentionOperation, ShardAnswer, ShardCommand, ShardQuery,
};
use mailrook_types::{
    AccountId, FlagUpdate, Flags, MailboxId, MailboxName, MessageId, Rights, RightsUpdate,
    SpecialUse, StoreClientId, SystemFlags, Timestamp, Uid, UidSet,
};

use super::{
    DAY_MS, Site,
    compare::all_uids,
    reference::{Folder, Kept, without_deleted},
};
use crate::generate::{BODIES, Dice, body, hash};

const NAMES: [&str; 6] = ["Work", "Work/Old", "Z", "Trash", "Trash/New", "Deleted Items"];
const KEEP_DELETED_MS: i64 = 14 * DAY_MS;

pub fn name(text: &str) -> MailboxName {
    MailboxName::parse(text).unwrap()
}

pub fn message(number: u8, flags: Flags, internal_date: Timestamp) -> NewMessage {
    NewMessage { body: body(number, None), prefix: Vec::new(), internal_date, flags }
}

pub fn retention(dice: &mut Dice<'_>) -> Retention {
    Retention {
        keeps_deleted: dice.roll(4) > 0,
        has_legal_hold: dice.roll(3) == 0,
        excess_bytes: dice.one(&[0, 0, 500_000]),
    }
}

impl Site {
    /// Performs one action on the current account.
    pub fn act(&mut self, dice: &mut Dice<'_>) {
        let folder = self.pick_folder(dice);
        let is_short_of_mail = self.reference().messages().count() < 4;
        match dice.roll(32) {
            0..=13 if is_short_of_mail => self.append(dice),
            0..=13 => self.remove(dice, &folder),
            14 | 15 => self.append(dice),
            16 => {
                let (mailbox, update, flags) = (id(&folder), FlagUpdate::Replace, dice.flags());
                let uids = all_uids();
                self.user(Op::StoreFlags { mailbox, uids, unchanged_since: None, update, flags });
            }
            17..=21 => self.change_folder(dice, &folder),
            22..=24 => self.set_retention(dice),
            25 | 26 => self.restore(dice, id(&folder)),
            27 | 28 => self.sweep(),
            29 => self.add_kept(dice),
            30 => self.use_reserved_mailbox(dice, id(&folder)),
            _ => self.administer(dice),
        }
    }

    /// Prefers the mailbox that mail last went to, so that a message passes through several quickly.
    fn pick_folder(&self, dice: &mut Dice<'_>) -> Folder {
        let folders = &self.reference().folders;
        let mut choices: Vec<_> = folders.values().filter(|it| !it.messages.is_empty()).collect();
        if choices.is_empty() || dice.roll(8) == 0 {
            choices = folders.values().collect();
        }
        let last = folders.get(&self.last_target).filter(|it| !it.messages.is_empty());
        last.filter(|_| dice.roll(2) == 0).unwrap_or_else(|| dice.one(&choices)).clone()
    }

    fn pick_target(&mut self, dice: &mut Dice<'_>) -> MailboxId {
        let ids: Vec<_> = self.reference().folders.keys().copied().collect();
        self.last_target = dice.one(&ids);
        self.last_target
    }

    fn trash(&mut self) -> MailboxId {
        let mut folders = self.reference().folders.values();
        let trash = folders.find(|it| it.info.special_use == Some(SpecialUse::Trash));
        self.last_target = trash.map_or(self.last_target, id);
        self.last_target
    }

    fn messages(&self, dice: &mut Dice<'_>, count: u64) -> Vec<NewMessage> {
        let date = Timestamp(self.cluster.now);
        (0..count).map(|_| message(dice.roll(BODIES.into()) as u8, dice.flags(), date)).collect()
    }

    /// Sends an operation that is not expected to remove mail.
    fn user(&mut self, operation: Op) -> bool {
        self.operate("other", operation).is_ok()
    }

    fn append(&mut self, dice: &mut Dice<'_>) {
        // Sometimes more than one command purges.
        let count = if dice.roll(40) == 0 { 70 } else { dice.roll(4) + 1 };
        let (mailbox, messages) = (self.pick_target(dice), self.messages(dice, count));
        let sizes: Vec<_> = messages.iter().map(|new| new.body.size).collect();
        let has_room = self.reference().has_room(&sizes);
        let batch = AppendBatch { mailbox: MailboxRef::Id(mailbox), messages };
        assert_eq!(self.user(Op::Append(batch)), has_room, "kept mail is outside the quota");
        self.reached.extend((!has_room).then_some("over quota"));
    }

    fn remove(&mut self, dice: &mut Dice<'_>, folder: &Folder) {
        let mailbox = id(folder);
        let mut entries: Vec<_> = folder.messages.iter().collect();
        if entries.len() > 1 && dice.roll(2) == 0 {
            entries = vec![dice.one(&entries)];
        }
        let uids: UidSet = entries.iter().map(|entry| entry.uid).collect();
        let copy = |to, remove_originals| Op::Copy {
            mailbox,
            uids: uids.clone(),
            to: MailboxRef::Id(to),
            remove_originals,
        };
        let (way, operation) = match dice.roll(12) {
            0 | 1 => {
                let (update, flags) = (FlagUpdate::Add, Flags::system(SystemFlags::DELETED));
                self.user(Op::StoreFlags { mailbox, uids, unchanged_since: None, update, flags });
                ("EXPUNGE", Op::Expunge { mailbox, uids: None })
            }
            2 => {
                let holder = MaildropLockHolder { client: StoreClientId(1), session: 1 };
                let step = MaildropLockAction::Take { lease_ms: 10_000 };
                let lock = MaildropLockCommand { account: self.account, holder, step };
                self.cluster.client(&ShardCommand::MaildropLock(lock));
                ("POP3", Op::CloseMaildrop { holder, mailbox, uids })
            }
            3 => ("MOVE", copy(self.trash(), true)),
            4 | 5 => ("MOVE", copy(self.pick_target(dice), true)),
            6 => {
                let to = if dice.roll(2) == 0 { self.trash() } else { self.pick_target(dice) };
                if !self.user(copy(to, false)) || dice.roll(3) == 0 {
                    return;
                }
                ("COPY and expunge", Op::Remove { mailbox, uids })
            }
            7 => {
                let (to, messages) = (self.pick_target(dice), self.messages(dice, 1));
                let batch = AppendBatch { mailbox: MailboxRef::Id(to), messages };
                let uid = uids.first().unwrap_or(Uid::MIN);
                ("REPLACE", Op::Replace { mailbox, uid, by: ReplacementMessage::Carried(batch) })
            }
            8 | 9 => {
                let to: Vec<_> = (0..dice.roll(3)).map(|_| self.pick_target(dice)).collect();
                let mut ids: Vec<_> = entries.iter().map(|entry| entry.message).collect();
                ids.sort_unstable();
                ids.dedup();
                ("JMAP", Op::UpdateEmails(ids.into_iter().map(|id| filing(id, &to)).collect()))
            }
            10 => ("adoption", adopt(None, AdoptionChange::Expunge(mailbox, uids))),
            _ => return self.delete_folder(dice, folder),
        };
        let _ = self.operate(way, operation);
    }

    fn delete_folder(&mut self, dice: &mut Dice<'_>, folder: &Folder) {
        let (mailbox, name) = (id(folder), folder.info.name.clone());
        let operation = match dice.roll(5) {
            0 => {
                let token = Some(self.times.len() as u64);
                self.user(adopt(token, AdoptionChange::Claim { is_exclusive: true }));
                let reset = adopt(token, AdoptionChange::ResetMailbox(name, mailbox));
                self.operate("folder deletion", reset).unwrap();
                adopt(token, AdoptionChange::Claim { is_exclusive: false })
            }
            1 => Op::DestroyMailbox { name, mailbox, removes_messages: true },
            _ => Op::DeleteMailbox(name),
        };
        let _ = self.operate("folder deletion", operation);
    }

    fn change_folder(&mut self, dice: &mut Dice<'_>, folder: &Folder) {
        let (mailbox, from) = (id(folder), folder.info.name.clone());
        let special_use = dice.one(&[None, Some(SpecialUse::Drafts), Some(SpecialUse::Trash)]);
        let leaf = from.as_str().rsplit('/').next().unwrap();
        let (in_trash, other) = (name(&format!("Trash/{leaf}")), name(dice.one(&NAMES)));
        self.user(match dice.roll(8) {
            0 | 1 => Op::CreateMailbox(NewMailbox { name: other, special_use, subscribed: false }),
            2 | 3 => Op::RenameMailbox { from, to: in_trash },
            4 => Op::RenameMailbox { from, to: other },
            5 => Op::SetSpecialUse { mailbox, special_use },
            _ => Op::SetAcl {
                mailbox: MailboxRef::Id(mailbox),
                grantee: dice.one(&[AclGrantee::Anyone, AclGrantee::Account(AccountId(9))]),
                update: RightsUpdate::Replace,
                rights: dice.one(&[Rights::NONE, Rights::LOOKUP | Rights::READ, Rights::ALL]),
            },
        });
    }

    fn set_retention(&mut self, dice: &mut Dice<'_>) {
        let (retention, current) = (retention(dice), self.reference().version);
        let version = if dice.roll(5) == 0 { current.wrapping_sub(1) } else { current };
        if version == current {
            self.note_lag("retention changed before the purge");
            let reference = self.reference_mut();
            (reference.retention, reference.version) = (retention, version + 1);
            reference.is_used = true;
        } else {
            self.reached.insert("stale version");
        }
        self.expect(
            RetentionOperation::Set { retention, version },
            usize::from(version == current),
        );
    }

    fn restore(&mut self, dice: &mut Dice<'_>, to: MailboxId) {
        let listed = self.read(|view| view.kept()).into_iter().rev().take(6);
        let mut messages: Vec<_> = listed.map(|kept| kept.message).collect();
        messages.retain(|_| dice.roll(4) > 0);
        messages.extend(self.reference().messages().next().map(|entry| entry.message));
        let reference = self.reference();
        let mut expected = reference.kept.clone();
        expected.retain(|id, it| messages.contains(id) && reference.kind(it) == KeptKind::Deleted);
        let sizes: Vec<_> = expected.values().map(|kept| kept.size).collect();
        let (operation, count) = (RetentionOperation::Restore { messages, to }, sizes.len());
        if !reference.has_room(&sizes) {
            let refused = self.operate("other", Op::Retention(operation));
            return assert_eq!(refused, Err(CommandRefusal::OverQuota));
        }
        let before = reference.folders[&to].messages.len();
        self.reference_mut().kept.retain(|id, _| !expected.contains_key(id));
        self.expect(operation, count);
        let restored = &self.reference().folders[&to].messages[before..];
        assert_eq!(restored.len(), count);
        for (entry, (old_id, kept)) in restored.iter().zip(&expected) {
            let Flags { system, keywords } = &entry.flags;
            assert!(entry.message > *old_id, "a restored message has a new ID");
            assert_eq!((entry.size, entry.internal_date), (kept.size, kept.internal_date));
            assert_eq!((*system, keywords.len()), (kept.flags.system, kept.flags.keywords.len()));
            assert!(keywords.iter().all(|keyword| kept.flags.keywords.contains(keyword)));
        }
        self.reached.extend((count > 0).then_some("restore"));
    }

    /// Ends what is due by the log time, even under a legal hold that the sweep has not heard of.
    fn sweep(&mut self) {
        let mut due = self.read(|view| view.kept());
        due.retain(|kept| kept.deleted.0 + KEEP_DELETED_MS <= self.cluster.now);
        let due: Vec<_> = due.iter().map(|kept| kept.message).collect();
        let is_held = self.reference().retention.has_legal_hold;
        self.reference_mut().kept.retain(|id, _| is_held || !due.contains(id));
        let situation = if is_held { "sweep under a legal hold" } else { "sweep" };
        self.reached.extend(due.first().map(|_| situation));
        let count = if is_held { 0 } else { due.len() };
        self.expect(RetentionOperation::End(due), count);
    }

    fn add_kept(&mut self, dice: &mut Dice<'_>) {
        let (name, is_draft) = (name(dice.one(&NAMES)), dice.roll(4) == 0);
        let new = self.messages(dice, 1).remove(0);
        let mailbox = MailboxRef::Kept { folder: name.clone(), is_draft };
        let batch = AppendBatch { mailbox, messages: vec![new.clone()] };
        let messages = ReplacementMessage::Carried(batch);
        let reply = self.send(Op::RestoreMessages { messages, uids: UidSet::new() });
        let Ok(Reply::Appended(added)) = reply else {
            panic!("not added: {reply:?}");
        };
        let listed = self.read(|view| view.kept());
        let message = listed.iter().find(|kept| added.uids.contains(kept.uid)).unwrap().message;
        let kept = Kept {
            size: new.body.size,
            internal_date: new.internal_date,
            flags: without_deleted(new.flags),
            folder: FormerFolder { mailbox: None, name, acl: Vec::new() },
            is_draft,
            step: self.times.len() - 1,
        };
        self.reference_mut().kept.insert(message, kept);
        self.reference_mut().is_used = true;
        self.reached.insert("mail from another history");
        self.check("other");
    }

    /// Tries ordinary operations on the kept mail.
    fn use_reserved_mailbox(&mut self, dice: &mut Dice<'_>, own: MailboxId) {
        let Some(kept) = self.read(|view| view.kept()).pop() else {
            return;
        };
        let (mailbox, uids, flags) = (KEPT_MAILBOX_ID, all_uids(), dice.flags());
        let by_name = MailboxRef::Kept { folder: name("Z"), is_draft: false };
        let (grantee, update) = (AclGrantee::Anyone, RightsUpdate::Add);
        let copy = |mailbox, to| Op::Copy { mailbox, uids: all_uids(), to, remove_originals: true };
        let mut operations = vec![
            copy(mailbox, MailboxRef::Id(own)),
            Op::Remove { mailbox, uids: all_uids() },
            Op::Expunge { mailbox, uids: None },
            Op::StoreFlags { mailbox, uids, unchanged_since: None, update: FlagUpdate::Add, flags },
            Op::SetSpecialUse { mailbox, special_use: Some(SpecialUse::Junk) },
            Op::Retention(RetentionOperation::Restore {
                messages: vec![kept.message],
                to: mailbox,
            }),
            Op::UpdateEmails(vec![filing(kept.message, &[own])]),
        ];
        let existing = self.reference().messages().next().map(|entry| entry.message);
        operations.extend(existing.map(|id| Op::UpdateEmails(vec![filing(id, &[mailbox])])));
        for to in [MailboxRef::Id(mailbox), by_name] {
            let messages = self.messages(dice, 1);
            operations.push(Op::Append(AppendBatch { mailbox: to.clone(), messages }));
            operations.push(copy(own, to.clone()));
            operations.push(Op::SetAcl { mailbox: to, grantee, update, rights: Rights::ALL });
        }
        for operation in operations {
            let is_refused = match self.send(operation.clone()) {
                Ok(Reply::EmailsUpdated(updated)) => updated.outcomes[0].is_err(),
                reply => reply == Err(CommandRefusal::NoSuchMailbox),
            };
            assert!(is_refused, "{operation:?}");
        }
        self.reached.insert("reserved mailbox named");
        self.check("other");
    }

    fn administer(&mut self, dice: &mut Dice<'_>) {
        match dice.roll(4) {
            0 => {
                let (messages, bytes) = self.reference().usage();
                let quota = QuotaLimit {
                    messages: dice.one(&[None, Some(messages + 3)]),
                    storage_bytes: dice.one(&[None, Some(bytes + 600_000)]),
                };
                self.reference_mut().quota = quota;
                self.user(Op::Account(AccountAdminOperation::SetQuota(quota)));
            }
            1 => {
                for _ in 0..2 {
                    let query = ShardQuery::UnindexedEmails { account: self.account };
                    let answer = self.read(|view| view.ask(&query));
                    if let ShardAnswer::UnindexedEmails { emails, .. } = answer {
                        let keys = emails.into_iter().map(|(id, _)| (id, vec![id.0 % 3]));
                        self.user(Op::IndexEmails(keys.collect()));
                    }
                }
            }
            _ => {
                let body = hash(dice.roll(2) as u8 + 1);
                let is_new = self.reference_mut().marks.insert(body);
                self.reference_mut().is_used = true;
                self.expect(RetentionOperation::MarkRemoved(vec![body]), usize::from(is_new));
            }
        }
    }

    fn expect(&mut self, operation: RetentionOperation, count: usize) {
        let reply = self.operate("other", Op::Retention(operation));
        assert_eq!(reply, Ok(Reply::Retention(count as u64)));
    }
}

fn id(folder: &Folder) -> MailboxId {
    folder.info.status.id
}

fn adopt(token: Option<u64>, change: AdoptionChange) -> Op {
    Op::Adopt(AdoptionOperation { token, change })
}

/// Update that leaves an email in exactly these mailboxes.
fn filing(message: MessageId, mailboxes: &[MailboxId]) -> EmailUpdate {
    EmailUpdate { message, flags: None, mailboxes: Some(MailboxesUpdate::Set(mailboxes.to_vec())) }
}
