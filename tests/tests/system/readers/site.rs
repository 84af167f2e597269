//! A generated site: a running server, its model, and the comparison of the two.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

use mailrook_tests::client::{Imap, parse_values, quoted};
use mailrook_tests::harness::{Node, mailrook_bin};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;

use super::model::{
    Access, CUSTOMER_DOMAIN, EMPTY_DOMAIN, Folder, GROUP_ADDRESS, Grantee, MASTER_ADDRESS,
    MessageId, Model, OFFICE, POSTMASTER, Person, PersonId, SITE_DOMAIN,
};
use super::survey::survey;

/// Options of `namespace set`.
pub const NATIVE: &str = "--separator /";
pub const DOVECOT: &str =
    "--separator . --personal INBOX. --other-users Shared.%n. --public Public.";
pub const CYRUS: &str = "--separator . --personal INBOX. --other-users user.%n. --public=";

pub struct Site {
    pub node: Node,
    pub model: Model,
    pub rng: StdRng,
    files: TempDir,
    last_number: usize,
    /// Differences from the model at the last check, which are not reported again.
    differences: Access,
    violations: Vec<String>,
}

impl Site {
    /// Starts a site with three domains, mixed layouts, a master, a group and all kinds of shares.
    pub fn generate(seed: u64) -> Site {
        let mut site = Site {
            node: Node::start(1).unwrap(),
            model: Model::default(),
            rng: StdRng::seed_from_u64(seed),
            files: tempfile::tempdir().unwrap(),
            last_number: 0,
            differences: Access::new(),
            violations: Vec::new(),
        };
        let first = site.node.account(0).clone();
        site.model.people.push(Person {
            address: first.user,
            password: first.password,
            is_removed: false,
            may_be_master: false,
        });
        site.add_person(MASTER_ADDRESS);
        let config = &site.node.info().config[0];
        let masters = format!("[login]\nmasters = [\"{MASTER_ADDRESS}\"]");
        fs::write(config, fs::read_to_string(config).unwrap().replace("[login]", &masters))
            .unwrap();
        site.node.restart_with("").unwrap();

        site.ok(&format!("backup key {}", site.path("key")));
        site.ok(&format!("domain add {CUSTOMER_DOMAIN}"));
        site.ok(&format!("domain add {EMPTY_DOMAIN}"));
        for domain in [SITE_DOMAIN, SITE_DOMAIN, SITE_DOMAIN, SITE_DOMAIN, CUSTOMER_DOMAIN] {
            let address = site.new_address(domain);
            let id = site.add_person(&address);
            site.add_folder(id, "INBOX", &[]);
        }
        let layout = [DOVECOT, CYRUS].choose(&mut site.rng).unwrap();
        site.set_layout(&format!("--domain {SITE_DOMAIN}"), layout);
        site.set_account_layout(OFFICE, NATIVE);

        for member in [POSTMASTER, site.pick_user(&[])] {
            site.ok(&format!("alias add {GROUP_ADDRESS} {}", site.address(member)));
            site.model.group.push(member);
        }
        let owner = site.pick_user(&[]);
        let delegate = site.pick_user(&[owner]);
        site.ok(&format!("share add {} {} read", site.address(owner), site.address(delegate)));
        site.model.delegations.push((owner, delegate));
        let name = site.new_name("Minutes");
        site.add_folder(delegate, &name, &[Grantee::Group]);
        site.check("generating the site");
        site
    }

    /// Compares the actual readers with the model's, and blames new differences on `step`.
    pub fn check(&mut self, step: &str) {
        let places = survey(self.node.ports().imap, &mut self.model);
        let actual = Access::from_iter(places.keys().copied());
        let differences = &actual ^ &self.model.access();
        let mut changes = BTreeMap::<_, BTreeSet<&str>>::new();
        for pair @ (reader, message) in differences.difference(&self.differences) {
            let (change, place) = match places.get(pair) {
                Some(place) => ("gains", place),
                None => {
                    let mut folders = self.model.folders.iter();
                    let folder = folders.rfind(|folder| folder.message == *message);
                    ("silently loses", &folder.unwrap().name)
                }
            };
            changes.entry((*reader, change)).or_default().insert(place);
        }
        println!("checked after {step}: {} pairs of reader and message", actual.len());
        for ((reader, change), places) in changes {
            let address = self.address(reader);
            let violation =
                format!("{step}: person {reader} ({address}) {change} mail in {places:?}");
            println!("VIOLATION after {violation}");
            self.violations.push(violation);
        }
        self.differences = differences;
    }

    pub fn into_violations(self) -> Vec<String> {
        self.violations
    }

    /// Runs a command that must succeed, and returns its output.
    #[track_caller]
    pub fn ok(&self, line: &str) -> String {
        run(&self.node, line, "").unwrap()
    }

    pub fn path(&self, name: &str) -> String {
        self.files.path().join(name).display().to_string()
    }

    pub fn address(&self, id: PersonId) -> String {
        self.model.people[id].address.clone()
    }

    fn new_number(&mut self) -> usize {
        self.last_number += 1;
        self.last_number
    }

    /// Returns a name that is not part of any other.
    pub fn new_name(&mut self, stem: &str) -> String {
        format!("{stem}{:03}", self.new_number())
    }

    pub fn new_address(&mut self, domain: &str) -> String {
        let stem = ["kim", "j.doe", "mary-ann"].choose(&mut self.rng).unwrap();
        format!("{}@{domain}", self.new_name(stem))
    }

    /// Picks a user of the site's domain who has no special role.
    pub fn pick_user(&mut self, except: &[PersonId]) -> PersonId {
        let users = self.model.present().filter(|&id| {
            id > OFFICE && !except.contains(&id) && self.model.people[id].domain() == SITE_DOMAIN
        });
        users.choose(&mut self.rng).unwrap()
    }

    /// Picks a user, and sometimes the customer and one of `extras`.
    pub fn pick_grantees(&mut self, except: &[PersonId], extras: &[Grantee]) -> Vec<Grantee> {
        let mut grantees = vec![Grantee::Person(self.pick_user(except))];
        if self.rng.random_bool(0.3) {
            let is_customer = |&id: &PersonId| self.model.people[id].domain() == CUSTOMER_DOMAIN;
            grantees.extend(self.model.present().find(is_customer).map(Grantee::Person));
        }
        if self.rng.random_bool(0.3) {
            grantees.extend(extras.choose(&mut self.rng));
        }
        grantees
    }

    pub fn add_person(&mut self, address: &str) -> PersonId {
        if address == MASTER_ADDRESS {
            self.ok(&format!("account release {address}"));
        }
        let password = self.new_name("plum-harbour-violin-");
        run(&self.node, &format!("account add {address} --password-stdin"), &password).unwrap();
        self.model.people.push(Person {
            address: address.to_owned(),
            password,
            is_removed: false,
            may_be_master: address == MASTER_ADDRESS,
        });
        self.model.people.len() - 1
    }

    pub fn set_account_layout(&self, id: PersonId, layout: &str) {
        self.set_layout(&format!("--account {}", self.address(id)), layout);
    }

    fn set_layout(&self, scope: &str, layout: &str) {
        let mut line = format!("namespace set {scope} {layout}");
        if layout != NATIVE {
            line += &format!(" --public-owner {}", self.address(OFFICE));
        }
        self.ok(&line);
    }

    pub fn new_folder(&mut self, owner: PersonId, name: &str, grantees: &[Grantee]) -> Folder {
        Folder {
            owner,
            name: name.to_owned(),
            grantees: grantees.to_vec(),
            message: self.new_number(),
        }
    }

    /// Adds a folder with one new message to the model only.
    pub fn expect_folder(&mut self, owner: PersonId, name: &str, grantees: &[Grantee]) -> Folder {
        let folder = self.new_folder(owner, name, grantees);
        self.model.folders.push(folder.clone());
        folder
    }

    /// Adds a folder with one new message to the model and the server.
    pub fn add_folder(&mut self, owner: PersonId, name: &str, grantees: &[Grantee]) -> Folder {
        let folder = self.expect_folder(owner, name, grantees);
        self.store(&self.node, &folder);
        folder
    }

    /// Gives a folder at `node` its message and exactly its shares, creating it if needed.
    pub fn store(&self, node: &Node, folder: &Folder) {
        let (mut imap, name) = self.open(node, folder);
        imap.command(&format!("CREATE {name}")).unwrap();
        let acl = imap.ok(&format!("GETACL {name}")).unwrap();
        let acl = acl.untagged.iter().find_map(|line| line.strip_prefix(b"* ACL "));
        for entry in parse_values(acl.unwrap()).unwrap()[1..].chunks(2) {
            // Only owners have `a` here. A share of the whole account refuses its removal.
            if !entry[1].text().contains('a') {
                imap.command(&format!("DELETEACL {name} {}", quoted(&entry[0].text()))).unwrap();
            }
        }
        imap.append(&name, "", &message_text(folder.message)).unwrap();
        for &grantee in &folder.grantees {
            let (owner, grantee) = (self.address(folder.owner), self.model.identifier(grantee));
            let line = format!("share add {owner} {grantee} lrp --mailbox '{}'", folder.name);
            run(node, &line, "").unwrap();
        }
    }

    pub fn delete_folder(&mut self, folder: &Folder) {
        let (mut imap, name) = self.open(&self.node, folder);
        imap.ok(&format!("DELETE {name}")).unwrap();
        self.model
            .folders
            .retain(|other| (other.owner, &other.name) != (folder.owner, &folder.name));
    }

    /// Logs the owner in, and returns the folder's quoted name in the owner's layout (RFC 2342 §5).
    pub fn open(&self, node: &Node, folder: &Folder) -> (Imap, String) {
        let owner = &self.model.people[folder.owner];
        let mut imap = Imap::login(node.ports().imap, &owner.address, &owner.password).unwrap();
        let is_legacy = imap.ok("NAMESPACE").unwrap().lines().concat().contains("INBOX.");
        if is_legacy && folder.name != "INBOX" {
            (imap, quoted(&format!("INBOX.{}", folder.name.replace('/', "."))))
        } else {
            (imap, quoted(&folder.name))
        }
    }
}

pub fn message_text(message: MessageId) -> Vec<u8> {
    format!("From: sender@remote.test\r\nMessage-ID: <{message}@remote.test>\r\nSubject: {message}\r\n\r\nConfidential.\r\n").into_bytes()
}

/// Runs a command line, which may have single quotes. Returns its output, as an error if it failed.
pub fn run(node: &Node, line: &str, input: &str) -> Result<String, String> {
    let mut command = Command::new(mailrook_bin().unwrap());
    command.arg("--config").arg(&node.info().config[0]);
    for (part, is_quoted) in line.split('\'').zip([false, true].into_iter().cycle()) {
        if is_quoted {
            command.arg(part);
        } else {
            command.args(part.split_whitespace());
        }
    }
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    // A command that fails early has closed its input.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    let output = child.wait_with_output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    print!("$ mailrook {line}\n{text}");
    if output.status.success() { Ok(text) } else { Err(text) }
}
