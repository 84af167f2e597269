//! Seeded choice of operations. The pools of names are small, so that features meet and addresses
//! are reused. The server may refuse an operation; it is then left out of the history.

use std::ops::Range;

use rand::{
    RngExt, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, IteratorRandom},
};

use super::{
    clients::{Client, ClientMail, OTHER_SENDER, OWN_SENDER},
    content::Kind,
    history::{
        AUDITOR, AccountNumber, Authentication, DAY, HostBehaviour, JobChange, Journal, LONG_WAIT,
        Message, MilterVerdict, Operation, Party, QueuedCopy, REVIEWER, Rule, RuleAction, Scope,
        Script, ScriptAction, Selection, Sender, Stage, Topic,
    },
    site::Site,
};

/// Account that may receive journal reports. As the manual advises, it has no quota and no script.
const ARCHIVE_ACCOUNT: AccountNumber = 0;

/// Remote address that may receive journal reports.
pub const REMOTE_ARCHIVE: &str = "intake@archive.test";

const ACCOUNT_NAMES: [&str; 5] = ["ann", "bob", "cid", "dee", "eve"];
const ALIAS_NAMES: [&str; 3] = ["sales", "team", "info"];
const REMOTE_ADDRESSES: [&str; 4] =
    ["xia@far.test", "yan@far.test", "zoe@near.test", "old@legacy.test"];
const TOPICS: Topic = 3;

/// Numbers of operations: those that create accounts, those that configure the site before the
/// first message, and all.
const ACCOUNTS: usize = 5;
const SETUP: usize = ACCOUNTS + 13;
const OPERATIONS: usize = SETUP + 30;

/// Operations that follow an opening, which has created accounts and sent mail.
const AFTER_OPENING: Range<usize> = ACCOUNTS - 2..SETUP + 18;

/// Latest store access at which a crash is planned. Few operations make more.
const CRASH_AT_MAX: u32 = 14;

pub struct Generator {
    random: StdRng,
    /// Every address that an account or an alias has had.
    used_addresses: Vec<String>,
    /// Counter for unique message numbers and domain names.
    serial: usize,
    has_runner: bool,
    /// True to add clients, milter verdicts, shared scripts and commands for single recipients.
    has_clients: bool,
}

impl Generator {
    pub fn new(seed: u64, has_clients: bool) -> Generator {
        Generator {
            random: StdRng::seed_from_u64(seed),
            used_addresses: Vec::new(),
            serial: 0,
            has_runner: true,
            has_clients,
        }
    }

    pub fn chance(&mut self, percent: u32) -> bool {
        self.random.random_ratio(percent, 100)
    }

    /// Returns the numbers of the random operations.
    pub fn indices(&self) -> Range<usize> {
        if self.has_clients { AFTER_OPENING } else { 0..OPERATIONS }
    }

    /// Numbers a message of the opening, or points a queue command at the last message.
    pub fn complete(&mut self, operation: &mut Operation, queue: &[QueuedCopy]) {
        match operation {
            Operation::Send(message) => {
                self.serial += 1;
                message.number = self.serial;
            }
            Operation::ChangeJob(selection, _) => {
                let copy = queue.iter().find(|copy| copy.mail.is(self.serial, Kind::Original));
                selection.job.clone_from(&copy.expect("the last message is held").job);
            }
            _ => {}
        }
    }

    /// Chooses operation number `index`.
    pub fn operation(&mut self, index: usize, site: &Site, queue: &[QueuedCopy]) -> Operation {
        let accounts = site.accounts.values().map(|account| &account.address);
        for address in accounts.chain(site.aliases.keys()) {
            if !self.used_addresses.contains(address) {
                self.used_addresses.push(address.clone());
            }
        }
        self.serial += 1;
        let operation = match index {
            0 => Some(Operation::AddAccount {
                address: "archive@a.test".to_owned(),
                is_at_backend: false,
            }),
            1..ACCOUNTS => Some(self.add_account(site)),
            ACCOUNTS..SETUP if self.has_clients && self.chance(10) => {
                Some(self.shared_script(site))
            }
            ACCOUNTS..SETUP => self.setting(site),
            _ => self.event(site, queue),
        };
        operation.unwrap_or_else(|| self.add_account(site))
    }

    /// Decides whether the node is killed during an operation that may move mail, and when.
    pub fn crash_at(&mut self, operation: &Operation) -> Option<u32> {
        let moves_mail =
            matches!(operation, Operation::Send(_) | Operation::ChangeJob(..) | Operation::Wait(_));
        (moves_mail && self.chance(8)).then(|| self.random.random_range(1..=CRASH_AT_MAX))
    }

    fn event(&mut self, site: &Site, queue: &[QueuedCopy]) -> Option<Operation> {
        if self.chance(if self.has_runner { 4 } else { 20 }) {
            self.has_runner = !self.has_runner;
            return Some(Operation::Restart { has_runner: self.has_runner });
        }
        match self.random.random_range(0..100) {
            0..42 => self.message(site).map(Operation::Send),
            42..58 => {
                self.job_change(site, queue).or_else(|| self.message(site).map(Operation::Send))
            }
            58..66 => {
                Some(Operation::Wait(self.pick(&[600, 6 * DAY, 6 * DAY, 29 * DAY, LONG_WAIT])))
            }
            66..88 => self.lifecycle(site, queue),
            _ => self.setting(site),
        }
    }

    fn message(&mut self, site: &Site) -> Option<Message> {
        let sender = match self.random.random_range(0..10) {
            _ if self.has_clients && self.chance(60) => Sender::Client(self.client_mail()),
            0 => Sender::Null,
            1 => Sender::Remote(Authentication::SpfPass),
            2..6 => Sender::Remote(self.pick(&Authentication::ALL)),
            _ => self.user(site)?,
        };
        let remote_percent =
            if matches!(sender, Sender::User { .. } | Sender::Client(_)) { 30 } else { 0 };
        let recipients = self.some(|this| match this.chance(remote_percent) {
            true => this.pick(&REMOTE_ADDRESSES).to_owned(),
            false => this.local_address(site),
        });
        Some(Message {
            number: self.serial,
            sender,
            recipients,
            topic: self.topic(),
            declines_bounces: self.chance(8),
            verdict: self.has_clients.then(|| self.verdict()),
        })
    }

    fn verdict(&mut self) -> MilterVerdict {
        match self.random.random_range(0..10) {
            0..6 => MilterVerdict::Accept,
            6..8 => MilterVerdict::Quarantine,
            _ => self.pick(&MilterVerdict::ALL),
        }
    }

    fn client_mail(&mut self) -> ClientMail {
        let [with_spf, without] =
            [Authentication::SpfPass, Authentication::NoRecords].map(Authentication::envelope);
        let addresses = [OWN_SENDER, OWN_SENDER, OWN_SENDER, OTHER_SENDER, with_spf, without];
        ClientMail {
            client: self.pick(&Client::ALL),
            envelope: self.pick(&addresses),
            author: self.pick(&addresses),
            names_authorised_host: self.chance(50),
            is_tagged_as_spam: self.chance(30),
        }
    }

    fn user(&mut self, site: &Site) -> Option<Sender> {
        let account = self.hosted_account(site)?;
        let own = site.accounts[&account].address.clone();
        if self.has_clients && self.chance(25) {
            return Some(Sender::User { account, envelope: own, author: OTHER_SENDER.to_owned() });
        }
        let others = site.accounts.values().map(|account| &account.address);
        let personal = site
            .aliases
            .keys()
            .filter(|alias| matches!(Vec::from_iter(site.resolve(alias))[..], [Party::Account(_)]));
        let author = match self.chance(35) {
            true => others.chain(personal).choose(&mut self.random)?.clone(),
            false => own.clone(),
        };
        let envelope = if self.chance(50) { own } else { author.clone() };
        Some(Sender::User { account, envelope, author })
    }

    fn job_change(&mut self, site: &Site, queue: &[QueuedCopy]) -> Option<Operation> {
        use JobChange::{Bounce, Delete, Hold, Release, Retry};
        let copy = queue.iter().filter(|copy| !copy.mail.is_report).choose(&mut self.random)?;
        let mut change = match copy.hold {
            Some(_) => {
                self.pick(&[Release, Release, Release, Release, Release, Hold, Delete, Bounce])
            }
            None => self.pick(&[Hold, Hold, Hold, Retry, Retry, Delete, Bounce]),
        };
        // The address of a removed account may be another's by now.
        let is_nameable = queue.iter().all(|other| match &other.party {
            Party::Account(account) if other.job == copy.job => site.accounts.contains_key(account),
            _ => true,
        });
        let is_single = self.has_clients && is_nameable && self.chance(70);
        if is_single && copy.mail.kind == Kind::Original && self.chance(25) {
            change = self.redirect(site, &copy.party).unwrap_or(change);
        }
        let selection =
            Selection { job: copy.job.clone(), recipient: is_single.then(|| copy.party.clone()) };
        Some(Operation::ChangeJob(selection, change))
    }

    /// Chooses a target that passes no mail on, unless the copy is already for one.
    fn redirect(&mut self, site: &Site, from: &Party) -> Option<JobChange> {
        let targets = [Party::Remote(REVIEWER.to_owned()), Party::Account(ARCHIVE_ACCOUNT)];
        let usable = if site.shared_scripts.is_empty() { 2 } else { 1 };
        (!targets.contains(from)).then(|| JobChange::Redirect(self.pick(&targets[..usable])))
    }

    fn shared_script(&mut self, site: &Site) -> Operation {
        use ScriptAction::{Discard, File, Redirect, Reject};
        let scopes = [Scope::Site, Scope::Domain(self.domain(site))];
        let redirect = Redirect(AUDITOR.to_owned());
        let (stage, action) = match self.chance(60) {
            true => (Stage::Before, self.pick(&[Discard, Reject, File, redirect])),
            false => (Stage::After, self.pick(&[File, redirect])),
        };
        let topic = self.topic();
        Operation::SetSharedScript(self.pick(&scopes), stage, Script { topic, action })
    }

    fn lifecycle(&mut self, site: &Site, queue: &[QueuedCopy]) -> Option<Operation> {
        let waiting = queue.iter().filter_map(|copy| match &copy.party {
            Party::Account(account) => site.accounts.contains_key(account).then_some(*account),
            Party::Remote(address) => site.account_at(address),
        });
        let waiting = waiting.choose(&mut self.random).filter(|_| self.chance(70));
        let account = waiting.or_else(|| site.accounts.keys().copied().choose(&mut self.random))?;
        Some(match self.random.random_range(0..20) {
            0..6 => Operation::RenameAccount {
                account,
                to: self.new_address(site, &ACCOUNT_NAMES),
                keeps_alias: self.chance(30),
            },
            6..9 if account != ARCHIVE_ACCOUNT => Operation::RemoveAccount(account),
            9 => Operation::RemoveAlias(site.aliases.keys().choose(&mut self.random)?.clone()),
            10..12 => Operation::RenameDomain { from: self.domain(site), to: self.new_domain() },
            12..14 => Operation::RemoveAliasDomain(
                site.alias_domains.keys().choose(&mut self.random)?.clone(),
            ),
            _ => self.add_account(site),
        })
    }

    fn setting(&mut self, site: &Site) -> Option<Operation> {
        let account = self.hosted_account(site)?;
        Some(match self.random.random_range(0..30) {
            0..4 => Operation::AddAlias {
                address: self.new_address(site, &ALIAS_NAMES),
                targets: self.some(|this| this.target(site)),
            },
            4 => Operation::SetCatchAll { domain: self.domain(site), target: self.target(site) },
            5 => Operation::AddAliasDomain { alias: self.new_domain(), domain: self.domain(site) },
            6..10 => Operation::SetForwarding {
                account,
                targets: self.some(|this| this.target(site)),
                keeps_copy: self.chance(25),
            },
            10..14 => Operation::SetScript(account, self.script(site, account)?),
            14 => Operation::SetVacation(account),
            15..17 => Operation::SetQuota(account, !site.accounts[&account].has_quota),
            17 => Operation::SetSendingHold(account, self.chance(70)),
            18..22 => self.rule(site, account),
            22..24 => {
                let archive = match self.chance(50) {
                    true => Party::Account(ARCHIVE_ACCOUNT),
                    false => Party::Remote(REMOTE_ARCHIVE.to_owned()),
                };
                Operation::AddJournal(Journal { scope: self.scope(site, account, 15), archive })
            }
            _ => self.host(site),
        })
    }

    fn script(&mut self, site: &Site, account: AccountNumber) -> Option<Script> {
        let action = match self.random.random_range(0..7) {
            0 => ScriptAction::Discard,
            1 => ScriptAction::Reject,
            2 => ScriptAction::File,
            3 => {
                let owner = self.hosted_account(site).filter(|owner| *owner != account)?;
                ScriptAction::FileShared(owner, site.accounts[&owner].address.clone())
            }
            _ => ScriptAction::Redirect(self.target(site)),
        };
        Some(Script { topic: self.topic(), action })
    }

    fn rule(&mut self, site: &Site, account: AccountNumber) -> Operation {
        use RuleAction::{Discard, Hold, Junk, Reject};
        let topic = self.topic();
        if site.rules.contains_key(&topic) {
            return Operation::RemoveRule(topic);
        }
        let action = self.pick(&[Hold, Hold, Hold, Hold, Discard, Junk, Reject]);
        Operation::AddRule(Rule {
            id: String::new(),
            topic,
            scope: self.scope(site, account, 40),
            action,
        })
    }

    fn host(&mut self, site: &Site) -> Operation {
        use HostBehaviour::{Accept, Defer, Refuse};
        let senders =
            [Authentication::SpfPass, Authentication::DkimForSender].map(Authentication::envelope);
        let remote = REMOTE_ADDRESSES
            .into_iter()
            .chain(senders)
            .chain([REMOTE_ARCHIVE])
            .chain(self.has_clients.then_some(AUDITOR));
        let remote = remote.map(|address| Party::Remote(address.to_owned()));
        let at_backend = site.accounts.iter().filter(|(_, account)| account.is_at_backend);
        let parties =
            Vec::from_iter(remote.chain(at_backend.map(|(number, _)| Party::Account(*number))));
        Operation::SetHost(
            self.pick(&parties),
            self.pick(&[Refuse, Refuse, Refuse, Defer, Defer, Accept]),
        )
    }

    /// Adds an account, preferably at an address that another has had.
    fn add_account(&mut self, site: &Site) -> Operation {
        let free = self.used_addresses.iter().filter(|address| {
            site.account_at(address).is_none()
                && !site.aliases.contains_key(&site.canonical(address))
        });
        let address = match free.choose(&mut self.random) {
            Some(address) => site.canonical(address),
            None => self.new_address(site, &ACCOUNT_NAMES),
        };
        Operation::AddAccount { address, is_at_backend: self.chance(12) }
    }

    /// Chooses an account that is hosted here, other than the archive.
    fn hosted_account(&mut self, site: &Site) -> Option<AccountNumber> {
        let hosted = site.accounts.iter().filter(|(_, account)| !account.is_at_backend);
        let numbers = hosted.map(|(number, _)| *number);
        numbers.filter(|number| *number != ARCHIVE_ACCOUNT).choose(&mut self.random)
    }

    /// Chooses an address that is or was local, in any of its spellings.
    fn local_address(&mut self, site: &Site) -> String {
        let address = match self.random.random_range(0..10) {
            0 => self.used_addresses.choose(&mut self.random).unwrap().clone(),
            1 => self.new_address(site, &["nobody"]),
            _ => self.existing_address(site),
        };
        let (local, domain) = address.split_once('@').unwrap();
        let aliases = site.alias_domains.iter().filter(|(_, primary)| *primary == domain);
        let alias = aliases.choose(&mut self.random).filter(|_| self.chance(40));
        let subaddress = if self.chance(8) { "+news" } else { "" };
        format!("{local}{subaddress}@{}", alias.map_or(domain, |(alias, _)| alias.as_str()))
    }

    fn existing_address(&mut self, site: &Site) -> String {
        let accounts = site.accounts.values().skip(usize::from(site.accounts.len() > 1));
        let addresses = accounts.map(|account| &account.address).chain(site.aliases.keys());
        addresses.choose(&mut self.random).unwrap().clone()
    }

    fn target(&mut self, site: &Site) -> String {
        match self.chance(50) {
            true => self.pick(&REMOTE_ADDRESSES).to_owned(),
            false => self.existing_address(site),
        }
    }

    fn scope(&mut self, site: &Site, account: AccountNumber, site_percent: u32) -> Scope {
        match (self.chance(site_percent), self.chance(50)) {
            (true, _) => Scope::Site,
            (false, true) => Scope::Domain(self.domain(site)),
            (false, false) => Scope::Account(account),
        }
    }

    fn new_address(&mut self, site: &Site, names: &[&str]) -> String {
        format!("{}@{}", self.pick(names), self.domain(site))
    }

    fn domain(&mut self, site: &Site) -> String {
        site.domains.keys().choose(&mut self.random).unwrap().clone()
    }

    fn new_domain(&self) -> String {
        format!("d{}.test", self.serial)
    }

    fn topic(&mut self) -> Topic {
        self.random.random_range(0..TOPICS)
    }

    /// Chooses one to three addresses, sorted.
    fn some(&mut self, choose: impl Fn(&mut Generator) -> String) -> Vec<String> {
        let count = self.pick(&[1, 1, 1, 2, 2, 3]);
        let mut addresses = Vec::from_iter((0..count).map(|_| choose(self)));
        addresses.sort();
        addresses.dedup();
        addresses
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices.choose(&mut self.random).unwrap().clone()
    }
}
