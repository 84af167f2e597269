//! The rightful readers of each message. Rights belong to people, never to addresses.

use std::collections::BTreeSet;

/// Index of a person, which survives renames and restores, and is never reused.
pub type PersonId = usize;
/// Number of a message, which is also its subject.
pub type MessageId = usize;
/// Pairs of a reader and a message.
pub type Access = BTreeSet<(PersonId, MessageId)>;

/// The site's first account.
pub const POSTMASTER: PersonId = 0;
/// The account that `login.masters` names at the start.
pub const MASTER: PersonId = 1;
/// Owner of the public folders.
pub const OFFICE: PersonId = 2;

pub const SITE_DOMAIN: &str = "example.test";
pub const CUSTOMER_DOMAIN: &str = "customer.test";
pub const EMPTY_DOMAIN: &str = "parked.test";
pub const MASTER_ADDRESS: &str = "master@example.test";
pub const GROUP_ADDRESS: &str = "staff@example.test";

pub struct Person {
    pub address: String,
    pub password: String,
    pub is_removed: bool,
    /// True if surveys try master logins. A refusal clears it, because refusals are slow.
    pub may_be_master: bool,
}

impl Person {
    pub fn domain(&self) -> &str {
        self.address.split_once('@').unwrap().1
    }
}

#[derive(Clone, Copy, PartialEq)]
pub enum Grantee {
    Person(PersonId),
    Group,
    Anyone,
}

/// A folder and one of its messages. The leaf of a shared folder's name is unique on the site.
#[derive(Clone)]
pub struct Folder {
    pub owner: PersonId,
    pub name: String,
    pub grantees: Vec<Grantee>,
    pub message: MessageId,
}

#[derive(Default)]
pub struct Model {
    pub people: Vec<Person>,
    pub folders: Vec<Folder>,
    pub group: Vec<PersonId>,
    /// Shares of whole accounts, as owner and grantee.
    pub delegations: Vec<(PersonId, PersonId)>,
}

impl Model {
    pub fn present(&self) -> impl Iterator<Item = PersonId> {
        (0..self.people.len()).filter(|&id| !self.people[id].is_removed)
    }

    pub fn access(&self) -> Access {
        let mut access = Access::new();
        for folder in &self.folders {
            for reader in self.present().filter(|&id| self.may_read(id, folder)) {
                access.insert((reader, folder.message));
            }
        }
        access
    }

    pub fn identifier(&self, grantee: Grantee) -> &str {
        match grantee {
            Grantee::Person(id) => &self.people[id].address,
            Grantee::Group => GROUP_ADDRESS,
            Grantee::Anyone => "anyone",
        }
    }

    /// Drops each share whose loss a line of `output` reports, with its folder and its grantee.
    pub fn drop_reported_shares(&mut self, output: &str) {
        const LOSSES: [&str; 4] =
            ["not restored", "not shared with", "not exported", "is left out"];
        let is_loss = |line: &&str| LOSSES.iter().any(|phrase| line.contains(phrase));
        let mut folders = std::mem::take(&mut self.folders);
        for line in output.lines().filter(is_loss) {
            for folder in &mut folders {
                let leaf = folder.name.rsplit('/').next().unwrap();
                let is_named = line.contains(leaf) && !line.contains(&format!("{leaf}/"));
                folder
                    .grantees
                    .retain(|&grantee| !(is_named && line.contains(self.identifier(grantee))));
            }
        }
        self.folders = folders;
    }

    fn may_read(&self, reader: PersonId, folder: &Folder) -> bool {
        let owner = &self.people[folder.owner];
        let covers = |grantee: &Grantee| match *grantee {
            Grantee::Person(id) => id == reader,
            Grantee::Group => self.group.contains(&reader),
            Grantee::Anyone => self.people[reader].domain() == owner.domain(),
        };
        !owner.is_removed
            && ([folder.owner, MASTER].contains(&reader)
                || self.delegations.contains(&(folder.owner, reader))
                || folder.grantees.iter().any(covers))
    }
}
