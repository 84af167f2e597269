//! The mail of a mock account. A message has a set of folders: its labels at Gmail, and exactly one
//! at Microsoft. Gmail's `\All` and `\Flagged` folders are derived from that and from its flags.

use std::collections::{BTreeMap, BTreeSet};

use super::Provider;

const GMAIL_FOLDERS: [(&str, &str); 9] = [
    ("INBOX", ""),
    ("[Gmail]", "\\Noselect"),
    ("[Gmail]/Alle Nachrichten", "\\All"),
    ("[Gmail]/Entw&APw-rfe", "\\Drafts"),
    ("[Gmail]/Gesendet", "\\Sent"),
    ("[Gmail]/Markiert", "\\Flagged"),
    ("[Gmail]/Papierkorb", "\\Trash"),
    ("[Gmail]/Spam", "\\Junk"),
    ("[Gmail]/Wichtig", "\\Important"),
];

const MICROSOFT_FOLDERS: [(&str, &str); 9] = [
    ("INBOX", ""),
    ("Archive", ""),
    ("Calendar", ""),
    ("Contacts", ""),
    ("Deleted Items", "\\Trash"),
    ("Drafts", "\\Drafts"),
    ("Files", ""),
    ("Junk Email", "\\Junk"),
    ("Sent Items", "\\Sent"),
];

/// An account. A folder is given by its name on the wire, or by its special use, such as `\Sent`.
#[derive(Debug)]
pub struct MockAccount {
    pub(super) provider: Provider,
    /// Folders by their UIDVALIDITY.
    pub(super) folders: BTreeMap<u32, Folder>,
    pub(super) messages: BTreeMap<u64, MockMessage>,
    /// Counts all changes, and so also yields ids and UIDVALIDITY values.
    pub(super) modseq: u64,
}

#[derive(Debug)]
pub(super) struct Folder {
    pub(super) name: String,
    pub(super) attribute: &'static str,
    pub(super) subscribed: bool,
    pub(super) uid_next: u32,
    /// Message ids by UID.
    pub(super) entries: BTreeMap<u32, u64>,
    /// UIDs with `\Deleted`, which Gmail keeps for each folder.
    pub(super) deleted: BTreeSet<u32>,
}

/// A message of a mock account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MockMessage {
    /// Its id in the account, and its X-GM-MSGID.
    pub id: u64,
    /// The message.
    pub body: Vec<u8>,
    /// Flags and keywords.
    pub flags: BTreeSet<String>,
    /// INTERNALDATE as it is sent, without quotes; omitted if `None`.
    pub date: Option<String>,
    /// Failure at each attempt to fetch the body.
    pub breakage: Option<Breakage>,
    pub(super) folders: BTreeSet<u32>,
    pub(super) modseq: u64,
}

/// Way in which a server fails to send a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Breakage {
    /// `BODY[] NIL`.
    Nil,
    /// An empty literal.
    Empty,
    /// The connection closes within the literal.
    Disconnect,
    /// The message is left out, and the command ends with NO.
    Refuse,
}

impl MockAccount {
    pub(super) fn new(provider: Provider) -> MockAccount {
        let mut account = MockAccount {
            provider,
            folders: BTreeMap::new(),
            messages: BTreeMap::new(),
            modseq: 1,
        };
        let folders = match provider {
            Provider::Gmail => GMAIL_FOLDERS,
            Provider::Microsoft => MICROSOFT_FOLDERS,
        };
        for (name, attribute) in folders {
            let key = account.create_folder(name);
            account.folder_mut(key).attribute = attribute;
        }
        account
    }

    /// Creates a subscribed folder unless it exists. Returns its UIDVALIDITY.
    pub fn create_folder(&mut self, name: &str) -> u32 {
        if let Some(key) = self.find(name) {
            return key;
        }
        self.modseq += 1;
        let key = u32::try_from(self.modseq).expect("tests make few changes");
        let folder = Folder {
            name: name.to_owned(),
            attribute: "",
            subscribed: true,
            uid_next: 1,
            entries: BTreeMap::new(),
            deleted: BTreeSet::new(),
        };
        self.folders.insert(key, folder);
        key
    }

    /// Removes a folder. At Gmail its messages only lose the label.
    pub fn delete_folder(&mut self, name: &str) {
        let Some(key) = self.find(name) else { return };
        let ids: Vec<_> = self.folders[&key].entries.values().copied().collect();
        for id in ids {
            self.remove_from(id, key);
        }
        self.folders.remove(&key);
    }

    /// Names of all folders.
    pub fn folders(&self) -> Vec<String> {
        self.folders.values().map(|folder| folder.name.clone()).collect()
    }

    /// Adds a message to these folders, which are created as needed, and returns its id. At Gmail,
    /// no folder means that it is only in `\All`.
    pub fn add(&mut self, folders: &[&str], body: &[u8], flags: &[&str]) -> u64 {
        // Gmail's ids do not fit into 32 bits, nor into a double.
        self.modseq += 1;
        let id = 1_278_455_344_230_334_000 + self.modseq;
        let message = MockMessage {
            id,
            body: body.to_vec(),
            flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
            date: Some("17-Jul-2020 02:44:25 +0000".to_owned()),
            breakage: None,
            folders: BTreeSet::new(),
            modseq: 0,
        };
        self.messages.insert(id, message);
        self.set_folders(id, folders);
        id
    }

    /// Replaces a message's folders. It keeps its UID in those that it stays in.
    pub fn set_folders(&mut self, id: u64, folders: &[&str]) {
        let keys = folders.iter().map(|name| self.create_folder(name)).collect();
        self.change(id, |message| message.folders = keys);
    }

    /// Changes a message's flags, date or breakage, and raises its MODSEQ.
    pub fn change(&mut self, id: u64, action: impl FnOnce(&mut MockMessage)) {
        self.modseq += 1;
        if let Some(message) = self.messages.get_mut(&id) {
            action(message);
            message.modseq = self.modseq;
        }
        self.update_folders(id);
    }

    /// Removes a message from all folders.
    pub fn remove(&mut self, id: u64) {
        self.messages.remove(&id);
        self.change(id, |_| {});
    }

    /// The messages of a folder, with their UIDs; none if it does not exist.
    pub fn contents(&self, folder: &str) -> Vec<(u32, MockMessage)> {
        let entries = self.find(folder).into_iter().flat_map(|key| &self.folders[&key].entries);
        entries.map(|(uid, id)| (*uid, self.messages[id].clone())).collect()
    }

    pub(super) fn find(&self, name: &str) -> Option<u32> {
        let found = self.folders.iter().find(|(_, folder)| {
            folder.name == name
                || (folder.name == "INBOX" && name.eq_ignore_ascii_case("INBOX"))
                || (!name.is_empty() && (folder.attribute == name || folder.label() == name))
        });
        found.map(|(key, _)| *key)
    }

    pub(super) fn folder_mut(&mut self, key: u32) -> &mut Folder {
        self.folders.get_mut(&key).expect("callers pass the key of a folder")
    }

    /// Adds a label, as Gmail's COPY does. Spam and Trash replace all others.
    pub(super) fn add_to(&mut self, id: u64, key: u32) {
        let attribute = self.folders[&key].attribute;
        let bins = [self.find("\\Trash"), self.find("\\Junk")];
        self.change(id, |message| {
            if attribute == "\\Flagged" {
                message.flags.insert("\\Flagged".to_owned());
                return;
            }
            let is_bin = |key: u32| bins.contains(&Some(key));
            message.folders.retain(|other| !is_bin(key) && !is_bin(*other));
            message.folders.insert(key);
        });
    }

    /// Expunges. With Gmail's default settings, that only removes a label outside Spam and Trash.
    pub(super) fn remove_from(&mut self, id: u64, key: u32) {
        match (self.provider, self.folders[&key].attribute) {
            (Provider::Microsoft, _) | (_, "\\Trash" | "\\Junk") => self.remove(id),
            (_, "\\Flagged") => self.change(id, |message| {
                message.flags.remove("\\Flagged");
            }),
            _ => self.change(id, |message| {
                message.folders.remove(&key);
            }),
        }
    }

    /// The message's X-GM-LABELS, as seen from a folder.
    pub(super) fn labels(&self, id: u64, selected: u32) -> Vec<String> {
        let others = self.folders.iter().filter(|(key, folder)| {
            **key != selected && folder.attribute != "\\All" && folder.uid_of(id).is_some()
        });
        others.map(|(_, folder)| folder.label()).collect()
    }

    fn update_folders(&mut self, id: u64) {
        let bins = [self.find("\\Trash"), self.find("\\Junk")];
        let message = self.messages.get(&id);
        for (key, folder) in &mut self.folders {
            let belongs = message.is_some_and(|message| {
                let discarded = bins.iter().flatten().any(|bin| message.folders.contains(bin));
                match folder.attribute {
                    "\\Trash" | "\\Junk" => message.folders.contains(key),
                    _ if discarded => false,
                    "\\All" => true,
                    "\\Flagged" => message.flags.contains("\\Flagged"),
                    _ => message.folders.contains(key),
                }
            });
            match (folder.uid_of(id), belongs) {
                (Some(uid), false) => {
                    folder.entries.remove(&uid);
                }
                (None, true) => {
                    folder.entries.insert(folder.uid_next, id);
                    folder.uid_next += 1;
                }
                _ => {}
            }
        }
    }
}

impl Folder {
    pub(super) fn uid_of(&self, id: u64) -> Option<u32> {
        let mut entries = self.entries.iter();
        entries.find(|(_, other)| **other == id).map(|(uid, _)| *uid)
    }

    /// Its name in X-GM-LABELS.
    fn label(&self) -> String {
        let label = match (&*self.name, self.attribute) {
            ("INBOX", _) => "\\Inbox",
            (_, "\\Drafts") => "\\Draft",
            (_, "\\Flagged") => "\\Starred",
            (_, "\\Junk") => "\\Spam",
            (name, "") => name,
            (_, attribute) => attribute,
        };
        label.to_owned()
    }
}
