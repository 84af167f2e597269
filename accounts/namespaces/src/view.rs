//! Translation between internal mailbox names and one user's client names.

use mailrook_sharing::guest_access::{owner_prefix, parse_shared_name};
use mailrook_types::{Address, MailboxName};

use super::NamespaceLayout;

/// Parent of the public folders in their owner's account.
pub const PUBLIC_FOLDERS: &str = "Public Folders";

pub(super) const INBOX: &str = "INBOX";

/// Replaces the separator within an owner's name, as in Cyrus.
const OWNER_ESCAPE: &str = "^";

/// Namespaces of one user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamespaceView {
    /// Prefixes and separator.
    pub layout: NamespaceLayout,
    /// Address of the user.
    pub user: Address,
    /// Account that holds the public folders.
    pub public_owner: Option<Address>,
}

impl NamespaceView {
    /// Translates a client name; `None` if it names no mailbox in any namespace. The result is not
    /// validated.
    pub fn to_internal(&self, name: &str) -> Option<String> {
        let layout = &self.layout;
        let name = layout.capitalize_inbox(name);
        if name == INBOX {
            return Some(name);
        }
        let prefix = self.prefix_of(&name)?;
        let rest = &name[prefix.len()..];
        if rest.is_empty() {
            None
        } else if prefix == layout.personal {
            // `INBOX.Inbox` is another mailbox than INBOX on other servers.
            let level = rest.trim_end_matches(layout.separator);
            let is_inbox = !prefix.is_empty() && level.eq_ignore_ascii_case(INBOX);
            (!is_inbox).then(|| self.swap_separator(rest))
        } else if prefix == layout.other_users {
            let (owner, mailbox) = match rest.split_once(layout.separator) {
                Some((_, "")) => return None,
                Some(parts) => parts,
                None if layout.explicit_inbox => return None,
                None => (rest, INBOX),
            };
            Some(self.qualify(&self.parse_owner(owner)?, &self.swap_separator(mailbox)))
        } else {
            let root = self.public_root()?;
            Some(format!("{root}/{}", self.swap_separator(rest)))
        }
    }

    /// Translates an internal name. Every mailbox stays reachable: one whose usual name would fall
    /// into another namespace is shown below its owner's name.
    pub fn to_client(&self, name: &str) -> String {
        if name == INBOX {
            return name.to_owned();
        }
        let personal = format!("{}{}", self.layout.personal, self.swap_separator(name));
        let shared = parse_shared_name(name);
        let verified =
            |client: String| (self.to_internal(&client).as_deref() == Some(name)).then_some(client);
        (self.public_name(name).and_then(verified))
            .or_else(|| {
                let (owner, mailbox) = shared?;
                verified(self.shared_name(&owner, mailbox))
            })
            .or_else(|| verified(personal.clone()))
            .or_else(|| verified(self.shared_name(&self.user, name)))
            .unwrap_or(personal)
    }

    /// Translates a name in a Sieve script; `None` if it is already an internal name. A name without
    /// a prefix is never a public folder.
    pub fn script_to_internal(&self, name: &str) -> Option<String> {
        let prefix = self.prefix_of(&self.layout.capitalize_inbox(name));
        let has_prefix = prefix.is_some_and(|it| !it.is_empty());
        let is_internal = parse_shared_name(name).is_some()
            || (!has_prefix && !self.layout.personal.is_empty())
            || (!has_prefix
                && self.layout.separator != MailboxName::SEPARATOR
                && name.contains(MailboxName::SEPARATOR));
        self.to_internal(name).filter(|internal| !is_internal && internal != name)
    }

    /// Exchanges the user's separator and `/`. Applied twice, it returns the original text.
    pub fn swap_separator(&self, text: &str) -> String {
        self.layout.swap_separator(text)
    }

    /// Returns the longest namespace prefix of a client name.
    pub fn prefix_of(&self, name: &str) -> Option<&str> {
        let prefixes = [&*self.layout.personal, &*self.layout.other_users];
        (prefixes.into_iter().chain(self.public_prefix()))
            .filter(|prefix| name.starts_with(*prefix))
            .max_by_key(|prefix| prefix.len())
    }

    /// True if a client name is in a public namespace with an empty prefix.
    pub fn is_bare_public(&self, name: &str) -> bool {
        self.public_prefix() == Some("")
            && !name.eq_ignore_ascii_case(INBOX)
            // Recorded prefixes match in any case.
            && !name.to_ascii_lowercase().starts_with(&self.layout.other_users.to_ascii_lowercase())
            && self.prefix_of(&self.layout.capitalize_inbox(name)) == Some("")
    }

    /// Returns the prefix of the public folders, if an account holds them.
    pub fn public_prefix(&self) -> Option<&str> {
        self.public_owner.as_ref().and(self.layout.public.as_deref())
    }

    /// Returns the internal name of the parent of the public folders.
    pub fn public_root(&self) -> Option<String> {
        Some(self.qualify(self.public_owner.as_ref()?, PUBLIC_FOLDERS))
    }

    fn public_name(&self, name: &str) -> Option<String> {
        let (prefix, root) = (self.public_prefix()?, self.public_root()?);
        let rest = name.strip_prefix(&root)?;
        let rest = rest.strip_prefix(MailboxName::SEPARATOR)?;
        Some(format!("{prefix}{}", self.swap_separator(rest)))
    }

    fn shared_name(&self, owner: &Address, mailbox: &str) -> String {
        let layout = &self.layout;
        let owner = match layout.short_owners && owner.domain == self.user.domain {
            true => owner.local.to_string(),
            false => owner.to_string(),
        };
        let mut name = layout.other_users.clone();
        name.push_str(&owner.replace(layout.separator, OWNER_ESCAPE));
        if mailbox != INBOX || layout.explicit_inbox {
            name.push(layout.separator);
            name.push_str(&self.swap_separator(mailbox));
        }
        name
    }

    fn parse_owner(&self, level: &str) -> Option<Address> {
        let owner = level.replace(OWNER_ESCAPE, &self.layout.separator.to_string());
        match owner.contains('@') {
            true => Address::parse(&owner).ok(),
            false => Address::parse(&format!("{owner}@{}", self.user.domain)).ok(),
        }
    }

    /// Returns the user's internal name for a mailbox of `owner`.
    fn qualify(&self, owner: &Address, mailbox: &str) -> String {
        match owner.to_lowercase() == self.user.to_lowercase() {
            true => mailbox.to_owned(),
            false => format!("{}{mailbox}", owner_prefix(owner)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mailrook_sharing::guest_access::OTHER_USERS;

    fn view(separator: char, [personal, other_users, public]: [&str; 3]) -> NamespaceView {
        NamespaceView {
            layout: NamespaceLayout {
                separator,
                personal: personal.to_owned(),
                other_users: other_users.to_owned(),
                short_owners: true,
                explicit_inbox: false,
                public: Some(public.to_owned()),
            },
            user: Address::parse("ann@x.test").unwrap(),
            public_owner: Address::parse("bob@x.test").ok(),
        }
    }

    #[test]
    fn every_mailbox_is_reachable_by_its_client_name() {
        let levels = ["INBOX", "inbox.a", "v1.2", "Shared", "Public", "bob", PUBLIC_FOLDERS];
        let mut names: Vec<String> = levels.map(str::to_owned).into();
        for parent in levels {
            names.extend(levels.map(|level| format!("{parent}/{level}")));
        }
        for name in names.clone() {
            let owners = ["bob@x.test", "j.doe@x.test", "bob@y.test", "a/b^c@x.test"];
            names.extend(owners.map(|owner| format!("{OTHER_USERS}{owner}/{name}")));
        }
        for mut view in [
            view('.', ["INBOX.", "Shared.", "Public."]),
            view('.', ["INBOX.", "user.", ""]),
            view('.', ["INBOX.", "INBOX.Shared.", "INBOX.Public."]),
            view('.', ["", "Shared.", "Public."]),
            view('/', ["", OTHER_USERS, "Public/"]),
            view('/', ["INBOX/", "Shared/", "Shared/Public/"]),
        ] {
            for options in 0..8 {
                view.layout.short_owners = options & 1 != 0;
                view.layout.explicit_inbox = options & 2 != 0;
                if options == 4 {
                    view.public_owner = Some(view.user.clone());
                }
                for name in &names {
                    let client = view.to_client(name);
                    let internal = view.to_internal(&client);
                    assert_eq!(internal.as_ref(), Some(name), "{client} in {view:?}");
                }
            }
        }
    }

    #[test]
    fn inbox_has_no_second_name() {
        let view = view('.', ["INBOX.", "user.", ""]);
        for name in ["INBOX.Inbox", "inbox.INBOX."] {
            assert_eq!(view.to_internal(name), None);
        }
    }

    #[test]
    fn usable_names_are_personal_and_plain_for_clients() {
        let levels = ["INBOX", "Inbox", "v1.2", "Shared", "Public", "Other Users", "a"];
        let mut names: Vec<String> = levels.map(str::to_owned).into();
        for parent in levels {
            names.extend(levels.map(|level| format!("{parent}/{level}")));
        }
        for view in [
            view('.', ["INBOX.", "user.", ""]),
            view('.', ["INBOX.", "INBOX.Shared.", "INBOX.Public."]),
            view('.', ["", "Shared.", "Public."]),
        ] {
            for name in &names {
                let layout = &view.layout;
                let usable = layout.usable_name(&MailboxName::parse(name).unwrap());
                assert_eq!(layout.check_new_name(&usable), Ok(()));
                let client = view.to_client(usable.as_str());
                assert!(!client.contains('/') && !layout.has_shared_prefix(&client), "{client}");
                assert!(layout.personal.is_empty() || !client.starts_with("INBOX.INBOX."));
            }
        }
    }

    #[test]
    fn scripts_may_use_internal_names() {
        let view = view('.', ["", "Shared.", "Public."]);
        assert_eq!(view.script_to_internal("a.b").as_deref(), Some("a/b"));
        for internal in ["Junk", "a/b", "Other Users/bob@x.test/a"] {
            assert_eq!(view.script_to_internal(internal), None);
        }
    }

    #[test]
    fn inbox_is_no_parent_if_it_is_the_personal_prefix() {
        for (personal, parent, is_usable) in
            [("INBOX.", "INBOX", false), ("INBOX.", "Old", true), ("", "INBOX", true)]
        {
            let layout = view('.', [personal, "Shared.", "Public."]).layout;
            let checked = layout.check_new_parent(&MailboxName::parse(parent).unwrap());
            assert_eq!(checked.is_ok(), is_usable, "{parent}");
        }
    }
}
