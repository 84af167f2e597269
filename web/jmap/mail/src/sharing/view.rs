//! The mailboxes that a guest sees in another account, and the guest's rights to them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use mailrook_jmap::SetError;
use mailrook_store_api::shard::{
    EmailRecord, EmailUpdate, MailboxStatus, MailboxesUpdate, SharedMailbox,
};
use mailrook_types::{AccountId, Address, Flags, MailboxId, ModSeq, Rights, SystemFlags};

use super::rights::{READ_ITEMS, REMOVE_ITEMS, flag_rights, forbidden};

/// A guest's view of an account at one moment.
#[derive(Debug)]
pub(crate) struct GuestView {
    pub(crate) user: AccountId,
    pub(crate) owner: Address,
    /// Rights to every present and future mailbox.
    pub(crate) account_rights: Rights,
    /// Mailboxes that the guest may list. The counters of those that cannot be read are zero.
    pub(crate) mailboxes: BTreeMap<MailboxId, SharedMailbox>,
    /// Mailboxes that the guest may read; `None` for all, including future ones.
    pub(crate) readable: Option<ReadableMailboxes>,
}

/// Mailboxes whose emails a guest may read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct ReadableMailboxes(Arc<BTreeSet<MailboxId>>);

impl ReadableMailboxes {
    pub(crate) fn contains(&self, mailbox: MailboxId) -> bool {
        self.0.contains(&mailbox)
    }

    /// Removes the copies in unreadable mailboxes, and the emails that have no copy left.
    pub(crate) fn restrict(&self, emails: &mut Vec<EmailRecord>) {
        emails.retain_mut(|email| {
            email.locations.retain(|copy| self.contains(copy.mailbox));
            !email.locations.is_empty()
        });
    }
}

impl GuestView {
    /// Creates the view; `None` if the guest may list none of the mailboxes.
    pub(super) fn new(
        user: AccountId,
        owner: Address,
        account_rights: Rights,
        shared: Vec<SharedMailbox>,
    ) -> Option<GuestView> {
        let (mut mailboxes, mut readable) = (BTreeMap::new(), BTreeSet::new());
        for mut mailbox in shared {
            let status = &mut mailbox.info.status;
            let id = status.id;
            if mailbox.rights.contains(READ_ITEMS) {
                readable.insert(id);
            } else {
                (status.messages, status.unseen, status.deleted) = (0, 0, 0);
            }
            if mailbox.rights.contains(Rights::LOOKUP) {
                mailboxes.insert(id, mailbox);
            }
        }
        let is_partial = !account_rights.contains(READ_ITEMS);
        (!mailboxes.is_empty()).then(|| GuestView {
            user,
            owner,
            account_rights,
            mailboxes,
            readable: is_partial.then(|| ReadableMailboxes(Arc::new(readable))),
        })
    }

    /// Removes all rights.
    pub(crate) fn revoke(&mut self) {
        self.account_rights = Rights::NONE;
        self.mailboxes.clear();
        self.readable = Some(ReadableMailboxes::default());
    }

    /// Counters of the readable mailboxes, ascending by id.
    pub(crate) fn readable_statuses(&self) -> impl Iterator<Item = &MailboxStatus> {
        let mailboxes = self.mailboxes.values();
        mailboxes
            .filter(|mailbox| mailbox.rights.contains(READ_ITEMS))
            .map(|mailbox| &mailbox.info.status)
    }

    /// MODSEQ of the last change to a readable message.
    pub(crate) fn modseq(&self) -> ModSeq {
        let all = self.readable_statuses().map(|status| status.highest_modseq);
        all.max().unwrap_or(ModSeq::ZERO)
    }

    /// True if the guest can change nothing.
    pub(super) fn is_read_only(&self) -> bool {
        let harmless = READ_ITEMS | Rights::POST;
        let mut mailboxes = self.mailboxes.values();
        mailboxes.all(|mailbox| harmless.contains(mailbox.rights))
    }

    /// Fails unless the guest has the required rights to a mailbox. A hidden mailbox is refused
    /// like one that does not exist.
    pub(crate) fn require(&self, mailbox: MailboxId, needed: Rights) -> Result<(), SetError> {
        match self.mailboxes.get(&mailbox) {
            Some(mailbox) if mailbox.rights.contains(needed) => Ok(()),
            Some(_) => Err(forbidden()),
            None => Err(SetError::invalid_properties(["mailboxIds"], "there is no such mailbox")),
        }
    }

    /// Fails unless the guest may make the given change to an email. RFC 8621 §2 requires the right
    /// to change a keyword in all of the email's mailboxes.
    pub(crate) fn check_update(
        &self,
        email: &EmailRecord,
        update: &EmailUpdate,
    ) -> Result<(), SetError> {
        let present: Vec<MailboxId> = email.locations.iter().map(|copy| copy.mailbox).collect();
        let require = |mailboxes: &[MailboxId], needed: Rights| {
            let mut mailboxes = mailboxes.iter();
            mailboxes.try_for_each(|mailbox| self.require(*mailbox, needed))
        };
        let (add, remove) = match &update.mailboxes {
            None => (&[][..], &[][..]),
            Some(MailboxesUpdate::Change { add, remove }) => (&add[..], &remove[..]),
            Some(MailboxesUpdate::Set(all)) => (&all[..], &present[..]),
        };
        require(add, Rights::INSERT)?;
        require(remove, REMOVE_ITEMS)?;
        let mut flags = update.flags.iter().flatten();
        flags.try_for_each(|(_, flags)| require(&present, flag_rights(flags)))
    }

    /// Restricts the flags of a copied email to those that the guest may set in all the mailboxes,
    /// as COPY does (RFC 4314 §4).
    pub(crate) fn permitted_flags(&self, mailboxes: &[MailboxId], mut flags: Flags) -> Flags {
        let has = |right| mailboxes.iter().all(|id| self.require(*id, right).is_ok());
        if !has(Rights::WRITE) {
            flags = Flags::system(match flags.system.contains(SystemFlags::SEEN) {
                true => SystemFlags::SEEN,
                false => SystemFlags::NONE,
            });
        }
        if !has(Rights::SEEN) {
            flags.system = flags.system - SystemFlags::SEEN;
        }
        flags
    }
}
