//! Names that work in every protocol under a layout. Only new mailboxes must have one.

use mailrook_sharing::guest_access::is_reserved_name;
use mailrook_types::MailboxName;

use super::{NamespaceLayout, view::INBOX};

impl NamespaceLayout {
    /// Makes the part of [`check_new_name`](crate::check_new_name) that depends on the layout.
    ///
    /// # Errors
    /// IMAP clients could not use the name. The text proposes another one.
    pub fn check_new_name(&self, name: &MailboxName) -> Result<(), String> {
        let (text, separator) = (name.as_str(), self.separator);
        if separator != MailboxName::SEPARATOR && text.contains(separator) {
            Err(format!("a folder name cannot contain '{separator}' or '/' here; use '_' instead"))
        } else if self.strip_inbox(text).is_some() {
            Err("IMAP shows all folders below the inbox here; use the top level instead".to_owned())
        } else if self.is_hidden(text) {
            Err("the name is reserved for shared folders; choose another one".to_owned())
        } else {
            Ok(())
        }
    }

    /// Checks the internal name of a mailbox below which others are to be created.
    ///
    /// # Errors
    /// IMAP clients could not use the names of the children.
    pub fn check_new_parent(&self, name: &MailboxName) -> Result<(), String> {
        let child = MailboxName::parse(&format!("{name}/_")).ok();
        self.check_new_name(child.as_ref().unwrap_or(name))
    }

    /// Returns the nearest name that a new mailbox may have, or `name` if that would be too long.
    pub fn usable_name(&self, name: &MailboxName) -> MailboxName {
        let below_inbox = self.strip_inbox(name.as_str());
        let mut text = below_inbox.unwrap_or(name.as_str()).to_owned();
        if self.separator != MailboxName::SEPARATOR {
            text = text.replace(self.separator, "_");
        }
        let end = text.find(MailboxName::SEPARATOR).unwrap_or(text.len());
        if below_inbox.is_some() && text[..end].eq_ignore_ascii_case(INBOX) {
            text.insert(end, '_');
        }
        while let Ok(usable) = MailboxName::parse(&text) {
            if !self.is_hidden(&text) && !is_reserved_name(&usable) {
                return usable;
            }
            text.insert(end, '_');
        }
        name.clone()
    }

    /// Lists the personal mailboxes that a name in a script may mean. The first that exists is meant,
    /// and otherwise the last, which may be created.
    pub fn personal_names(&self, name: &MailboxName) -> Vec<MailboxName> {
        let text = self.capitalize_inbox(name.as_str());
        let rest = text.strip_prefix(self.personal.as_str());
        let rest = rest.filter(|_| !self.personal.is_empty());
        let parse = |text: &str| MailboxName::parse(&self.swap_separator(text)).ok();
        let whole =
            parse(&text).filter(|_| rest.is_some() || !text.contains(MailboxName::SEPARATOR));
        let stripped = rest.and_then(parse).filter(|name| !name.is_inbox());
        let usable = self.usable_name(stripped.as_ref().or(whole.as_ref()).unwrap_or(name));
        let mut names = vec![name.clone()];
        names.extend(stripped.into_iter().chain(whole).chain([usable]));
        names.retain(|name| !is_reserved_name(name));
        names.dedup();
        names
    }

    /// True if a client name begins with a non-empty prefix of shared or public folders.
    pub fn has_shared_prefix(&self, name: &str) -> bool {
        let name = self.capitalize_inbox(name);
        let personal = match name.starts_with(&self.personal) {
            true => self.personal.len(),
            false => 0,
        };
        self.shared_prefixes().any(|prefix| prefix.len() > personal && name.starts_with(prefix))
    }

    pub(super) fn shared_prefixes(&self) -> impl Iterator<Item = &str> {
        let prefixes = [self.other_users.as_str()].into_iter().chain(self.public.as_deref());
        prefixes.filter(|prefix| !prefix.is_empty())
    }

    /// Writes a first level of INBOX in capitals (RFC 9051 §5.1).
    pub(super) fn capitalize_inbox(&self, name: &str) -> String {
        let first = name.split(self.separator).next().unwrap_or(name);
        match first.eq_ignore_ascii_case(INBOX) {
            true => format!("{INBOX}{}", &name[first.len()..]),
            false => name.to_owned(),
        }
    }

    pub(super) fn swap_separator(&self, text: &str) -> String {
        let swap = |c: char| match c {
            MailboxName::SEPARATOR => self.separator,
            c if c == self.separator => MailboxName::SEPARATOR,
            c => c,
        };
        text.chars().map(swap).collect()
    }

    /// Returns the rest of an internal name that clients would see below `INBOX.INBOX`.
    fn strip_inbox<'a>(&self, name: &'a str) -> Option<&'a str> {
        let is_root = self.personal.strip_suffix(self.separator) == Some(INBOX);
        name.strip_prefix("INBOX/").filter(|_| is_root)
    }

    /// True if the client name of a personal mailbox is in another namespace, or is its root.
    fn is_hidden(&self, name: &str) -> bool {
        let client = format!("{}{}{}", self.personal, self.swap_separator(name), self.separator);
        name != INBOX && self.has_shared_prefix(&client)
    }
}
