//! Local names for the shared and public folders of the old server (RFC 2342 §5).
//!
//! A shared folder is copied with its owner's account. Public folders have no owner there, so they
//! are copied with the account that the namespace settings name.

use std::collections::BTreeSet;

use mailrook_imap_client::{ListEntry, Namespaces};
use mailrook_imap_proto::utf7;
use mailrook_migrate_mailbox::{ForeignFolder, split_name};
use mailrook_namespaces::{NamespaceLayout, NamespaceView, PUBLIC_FOLDERS};
use mailrook_sharing::guest_access::is_reserved_name;
use mailrook_types::{Address, MailboxName};

use crate::plan::readable;

/// Local account, with its configured namespaces.
pub(crate) struct LocalUser {
    pub address: Address,
    pub view: Option<NamespaceView>,
}

/// Namespaces of an account on both sides.
#[derive(Default)]
pub(crate) struct Naming {
    /// Configured namespaces of the local account.
    pub local: Option<NamespaceView>,
    /// One namespace of each type on the old server; `None` if the local account does not exist.
    pub old: Option<NamespaceView>,
    /// Decoded names of the folders that the old server lists.
    pub listed: BTreeSet<String>,
}

impl Naming {
    pub fn new(user: Option<&LocalUser>, namespaces: &Namespaces, entries: &[ListEntry]) -> Naming {
        let Some(user) = user else {
            return Naming::default();
        };
        let selectable = entries.iter().filter(|entry| entry.is_selectable());
        let listed = selectable.map(|entry| readable(&entry.name)).collect();
        let local = user.view.as_ref();
        let old = NamespaceView {
            layout: infer_layout(namespaces, &listed, local.map(|view| &view.layout)),
            user: user.address.clone(),
            public_owner: local.and_then(|view| view.public_owner.clone()),
        };
        Naming { local: local.cloned(), old: Some(old), listed }
    }

    /// Returns the internal name of a shared or public folder, given its decoded name there.
    pub fn shared_name(&self, source: &str) -> Option<MailboxName> {
        let old = self.old.as_ref()?;
        if source.eq_ignore_ascii_case("INBOX") || old.prefix_of(source)? == old.layout.personal {
            return None;
        }
        MailboxName::parse(&old.to_internal(source)?).ok()
    }

    /// True if the public folders are copied with this account.
    pub fn owns_public_folders(&self) -> bool {
        self.own_public_prefix().is_some()
    }

    /// True for the root of the public folders that an account owns here.
    pub fn is_public_root(&self, source: &[u8]) -> bool {
        let old = self.old.as_ref();
        let root = old.and_then(|old| old.public_prefix()?.strip_suffix(old.layout.separator));
        source != b"INBOX" && root.is_some_and(|root| encoded(root) == source)
    }

    /// Returns the local levels of a public folder that is copied with this account.
    pub fn public_folder(&self, source: &[u8]) -> Option<ForeignFolder> {
        let (old, prefix) = (self.old.as_ref()?, self.own_public_prefix()?);
        if self.is_public_root(source) {
            return Some(ForeignFolder {
                levels: vec![PUBLIC_FOLDERS.as_bytes().to_vec()],
                special_use: None,
            });
        }
        if source == b"INBOX" || old.prefix_of(&readable(source))? != prefix {
            return None;
        }
        let rest = source.strip_prefix(encoded(prefix).as_slice())?;
        let mut levels = vec![PUBLIC_FOLDERS.as_bytes().to_vec()];
        levels.extend(split_name(rest, b"", u8::try_from(old.layout.separator).ok()));
        Some(ForeignFolder { levels, special_use: None })
    }

    /// Returns the prefix of a local public folder on the old server, and the rest of its name.
    pub fn split_public(&self, name: &MailboxName) -> Option<(Vec<u8>, MailboxName)> {
        let rest = name.as_str().strip_prefix(PUBLIC_FOLDERS)?;
        let rest = MailboxName::parse(rest.strip_prefix(MailboxName::SEPARATOR)?).ok()?;
        // The old server would take that name for the user's INBOX.
        (!rest.is_inbox()).then_some((encoded(self.own_public_prefix()?), rest))
    }

    /// Returns the decoded name that a mailbox of another account has on the old server.
    pub fn shared_source(&self, name: &MailboxName) -> Option<String> {
        let old = self.old.as_ref().filter(|_| is_reserved_name(name))?;
        Some(old.to_client(name.as_str()))
    }

    /// Translates a name in a local script, as delivery does; `None` for an internal name.
    pub fn script_to_internal(&self, name: &[u8]) -> Option<MailboxName> {
        let internal = self.local.as_ref()?.script_to_internal(str::from_utf8(name).ok()?)?;
        MailboxName::parse(&internal).ok()
    }

    fn own_public_prefix(&self) -> Option<&str> {
        let old = self.old.as_ref()?;
        old.public_prefix().filter(|_| old.public_owner.as_ref() == Some(&old.user))
    }
}

/// Derives the old server's layout. NAMESPACE does not say how owners are named, so that comes from
/// the listed folders, or else from the `local` layout.
fn infer_layout(
    namespaces: &Namespaces,
    listed: &BTreeSet<String>,
    local: Option<&NamespaceLayout>,
) -> NamespaceLayout {
    let personal = namespaces.personal.first();
    let delimiter = personal.and_then(|namespace| namespace.delimiter);
    let separator = delimiter.map_or(MailboxName::SEPARATOR, char::from);
    let other_users = match namespaces.other_users.first() {
        Some(namespace) => readable(&namespace.prefix),
        None => format!("Other Users{separator}"),
    };
    // Dovecot cannot use whole addresses if the separator is a dot.
    let mut short_owners = local.map_or(separator == '.', |local| local.short_owners);
    let mut explicit_inbox = false;
    for name in listed.iter().filter_map(|name| name.strip_prefix(&other_users)) {
        let (owner, mailbox) = name.split_once(separator).unwrap_or((name, ""));
        short_owners = !owner.contains('@');
        explicit_inbox |= mailbox == "INBOX";
    }
    let mut public: Vec<_> = namespaces.shared.iter().map(|it| readable(&it.prefix)).collect();
    let configured = local.and_then(|local| local.public.as_ref());
    public.sort_by_key(|prefix| Some(prefix) != configured);
    let personal = personal.map(|it| readable(&it.prefix)).unwrap_or_default();
    NamespaceLayout {
        public: public.into_iter().find(|prefix| *prefix != personal && *prefix != other_users),
        separator,
        personal,
        other_users,
        short_owners,
        explicit_inbox,
    }
}

fn encoded(name: &str) -> Vec<u8> {
    let mut encoded = Vec::new();
    utf7::encode(name, &mut encoded);
    encoded
}
