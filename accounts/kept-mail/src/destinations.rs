//! Choice of the mailbox that a kept message returns to.

use std::collections::HashMap;

use mailrook_namespaces::{NamespaceLayout, check_new_name};
use mailrook_store_api::shard::{FormerFolder, MailboxInfo};
use mailrook_types::{MailboxId, MailboxName, SpecialUse};

/// Current mailboxes of an account.
pub(crate) struct Destinations {
    pub(crate) ids: HashMap<MailboxName, MailboxId>,
    pub(crate) names: HashMap<MailboxId, MailboxName>,
    special: Vec<(SpecialUse, MailboxName)>,
    layout: Option<NamespaceLayout>,
}

impl Destinations {
    pub(crate) fn new(mailboxes: &[MailboxInfo], layout: Option<NamespaceLayout>) -> Destinations {
        let special = |of: &MailboxInfo| Some((of.special_use?, of.name.clone()));
        Destinations {
            ids: mailboxes.iter().map(|of| (of.name.clone(), of.status.id)).collect(),
            names: mailboxes.iter().map(|of| (of.status.id, of.name.clone())).collect(),
            special: mailboxes.iter().filter_map(special).collect(),
            layout,
        }
    }

    /// Returns the name of the mailbox for mail from this folder. It may have to be created.
    pub(crate) fn of(&self, folder: &FormerFolder) -> MailboxName {
        let current = folder.mailbox.and_then(|id| self.names.get(&id));
        let is_deleted = |name: &MailboxName| name.parent().is_some_and(|of| self.is_in_trash(&of));
        let name = current.filter(|name| !is_deleted(name)).unwrap_or(&folder.name);
        if Some(name) == self.with_use(SpecialUse::Scheduled) {
            // The message would look as if it were still going to be sent.
            return self.with_use(SpecialUse::Drafts).cloned().unwrap_or_else(MailboxName::inbox);
        }
        let layout = self.layout.as_ref();
        let is_usable = |name: &MailboxName| {
            self.ids.contains_key(name) || check_new_name(name, layout).is_ok()
        };
        if is_usable(name) {
            return name.clone();
        }
        let nearest = layout.map(|layout| layout.usable_name(name));
        let flat = MailboxName::parse(&format!("_{}", name.as_str().replace(['/', '.'], "_")));
        nearest.into_iter().chain(flat).find(is_usable).unwrap_or_else(MailboxName::inbox)
    }

    /// True for the trash, a client's own trash, and their descendants.
    pub(crate) fn is_in_trash(&self, name: &MailboxName) -> bool {
        name.is_in_trash(self.with_use(SpecialUse::Trash))
    }

    fn with_use(&self, wanted: SpecialUse) -> Option<&MailboxName> {
        self.special.iter().find(|(of, _)| *of == wanted).map(|(_, name)| name)
    }
}
