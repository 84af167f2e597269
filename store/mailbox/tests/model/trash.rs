//! Reference model of the operations that follow clients' habits with the trash.

use mailrook_mailbox::{
    AccountOperationReply, MailboxRef, NewMailbox, QuotaLimit, limits::TRASH_COPIES_MAX,
};
use mailrook_types::{MailboxId, MailboxName, SpecialUse, Uid, UidSet};

use crate::account::{Account, Outcome};

impl Account {
    pub fn create_with_uses(
        &mut self,
        now: i64,
        new: &NewMailbox,
    ) -> Outcome<AccountOperationReply> {
        let top = Some(new.name.top_level()).filter(|top| !self.names.contains_key(top));
        let id = self.create_mailbox(now, new)?;
        self.claim(top);
        Ok(AccountOperationReply::Created(MailboxId(id)))
    }

    pub fn rename_with_uses(
        &mut self,
        now: i64,
        from: &MailboxName,
        to: &MailboxName,
    ) -> Outcome<AccountOperationReply> {
        let top = Some(to.top_level()).filter(|top| !self.names.contains_key(top));
        let reply = self.rename(now, from, to)?;
        for (name, id) in self.names.clone() {
            let is_moved = name == *to || name.is_below(to);
            if is_moved && name.parent().is_some_and(|parent| self.is_in_trash(&parent)) {
                self.boxes.get_mut(&id).unwrap().special_use = None;
            }
        }
        self.claim(top);
        Ok(reply)
    }

    pub fn copy_with_trash_room(
        &mut self,
        now: i64,
        from: MailboxId,
        uids: &UidSet,
        to: &MailboxRef,
    ) -> Outcome<AccountOperationReply> {
        let (from, to) = (self.resolve(&MailboxRef::Id(from))?, self.resolve(to)?);
        let limit = self.limit;
        if self.names.iter().any(|(name, id)| *id == to && self.is_in_trash(name)) {
            let source = self.boxes[&from].messages.iter();
            let added = source.filter(|(uid, _)| uids.contains(Uid::new(**uid).unwrap()));
            let added = Vec::from_iter(added.map(|(_, message)| message.id));
            let all = self.boxes.values().flat_map(|mailbox| mailbox.messages.values());
            let after = Vec::from_iter(all.map(|message| message.id).chain(added.iter().copied()));
            let copies = |id: &u64| after.iter().filter(|other| *other == id).count();
            self.limit = match added.iter().all(|id| copies(id) <= TRASH_COPIES_MAX) {
                true => QuotaLimit::default(),
                false => limit.with_trash_room(),
            };
        }
        let copied = self.copy(now, from, |uid| uids.contains(uid), to, false);
        self.limit = limit;
        copied.map(AccountOperationReply::Copied)
    }

    /// True for a trash, and for the names below one.
    fn is_in_trash(&self, name: &MailboxName) -> bool {
        let special_use = self.names.get(name).and_then(|id| self.boxes[id].special_use);
        special_use == Some(SpecialUse::Trash)
            || name.is_usual_trash()
            || name.parent().is_some_and(|parent| self.is_in_trash(&parent))
    }

    fn claim(&mut self, new: Option<MailboxName>) {
        if let Some(name) = new
            && !self.boxes.values().any(|mailbox| mailbox.special_use == name.default_use())
        {
            let mailbox = self.boxes.get_mut(&self.names[&name]).unwrap();
            mailbox.special_use = mailbox.special_use.or(name.default_use());
        }
    }
}
