//! Model of a site's configuration, written from the manual: whom an address reaches, and what an
//! account does with its mail. Imports nothing of Mailrook.

use std::collections::{BTreeMap, BTreeSet};

use super::history::{
    AccountNumber, Journal, Operation, Party, Rule, Scope, Script, ScriptAction, Stage, Topic,
};

/// Local domains at the start of a run.
pub const FIRST_DOMAINS: [&str; 2] = ["a.test", "b.test"];

/// Local domain whose users are at the back end and have no accounts. The model treats them as remote.
pub const BACKEND_DOMAIN: &str = "legacy.test";

#[derive(Clone, Debug)]
pub struct Site {
    /// Primary domains, each with its catch-all.
    pub domains: BTreeMap<String, Option<String>>,
    /// Alias domains, each with its primary domain.
    pub alias_domains: BTreeMap<String, String>,
    pub accounts: BTreeMap<AccountNumber, Account>,
    pub accounts_created: usize,
    pub aliases: BTreeMap<String, Vec<String>>,
    pub rules: BTreeMap<Topic, Rule>,
    pub journals: Vec<Journal>,
    pub shared_scripts: Vec<(Scope, Stage, Script)>,
}

#[derive(Clone, Debug, Default)]
pub struct Account {
    pub address: String,
    pub is_at_backend: bool,
    pub has_quota: bool,
    forwarding: Vec<ForwardTarget>,
    keeps_copy: bool,
    script: Option<Script>,
}

#[derive(Clone, Debug)]
struct ForwardTarget {
    /// Address as it was set.
    address: String,
    /// Account that had the address then.
    account: Option<AccountNumber>,
}

/// Effect of the scripts and an account's forwarding on a message.
#[derive(Default)]
pub struct Handling {
    pub discards: bool,
    /// True if it discards by `reject`.
    pub rejects: bool,
    /// Kind of the site or domain script that acts, if one does.
    pub shared_script: Option<&'static str>,
    pub stores: bool,
    pub forwards: Vec<Forward>,
}

/// One forwarding target, `redirect` or shared `fileinto`.
pub struct Forward {
    /// Empty if the target does not exist.
    pub parties: BTreeSet<Party>,
    /// True for a shared mailbox, whose owner's script and forwarding do not run.
    pub is_filing: bool,
}

impl Default for Site {
    fn default() -> Site {
        Site {
            domains: FIRST_DOMAINS.map(|domain| (domain.to_owned(), None)).into(),
            alias_domains: BTreeMap::new(),
            accounts: BTreeMap::new(),
            accounts_created: 0,
            aliases: BTreeMap::new(),
            rules: BTreeMap::new(),
            journals: Vec::new(),
            shared_scripts: Vec::new(),
        }
    }
}

impl Site {
    /// Returns the final recipients of an address.
    pub fn resolve(&self, address: &str) -> BTreeSet<Party> {
        let (mut parties, mut seen) = (BTreeSet::new(), BTreeSet::new());
        let mut waiting = vec![address.to_owned()];
        while let Some(given) = waiting.pop() {
            let address = self.canonical(&given);
            let Some(catch_all) = self.domains.get(domain_of(&address)) else {
                parties.insert(Party::Remote(given));
                continue;
            };
            if !seen.insert(address.clone()) {
                continue;
            }
            if let Some(account) = self.account_at(&address) {
                parties.insert(Party::Account(account));
            } else if let Some(targets) = self.aliases.get(&address) {
                waiting.extend(targets.iter().cloned());
            } else {
                waiting.extend(catch_all.clone());
            }
        }
        parties
    }

    /// Returns an address in its primary domain, without a subaddress.
    pub fn canonical(&self, address: &str) -> String {
        let local = address.split(['+', '@']).next().unwrap_or_default();
        let domain = domain_of(address);
        let domain = self.alias_domains.get(domain).map_or(domain, String::as_str);
        format!("{local}@{domain}")
    }

    /// True if the recipient is in no local domain.
    pub fn is_remote(&self, address: &str) -> bool {
        let address = self.canonical(address);
        let domain = domain_of(&address);
        domain != BACKEND_DOMAIN && !self.domains.contains_key(domain)
    }

    /// Finds the account whose own address this is.
    pub fn account_at(&self, address: &str) -> Option<AccountNumber> {
        let address = self.canonical(address);
        let mut accounts = self.accounts.iter();
        accounts.find_map(|(number, account)| (account.address == address).then_some(*number))
    }

    /// True if a rule or journal of this scope covers the party.
    pub fn covers(&self, scope: &Scope, party: &Party) -> bool {
        let Party::Account(number) = party else {
            return *scope == Scope::Site;
        };
        self.accounts.get(number).is_some_and(|account| match scope {
            Scope::Site => true,
            Scope::Domain(domain) => domain_of(&account.address) == domain,
            Scope::Account(covered) => covered == number,
        })
    }

    /// Handling of mail with this topic; `None` if the account does not exist. Mail that the
    /// server generates has no topic.
    pub fn handling(&self, number: AccountNumber, topic: Option<Topic>) -> Option<Handling> {
        let account = self.accounts.get(&number)?;
        if let Some(before) = self.shared_handling(account, Stage::Before, topic) {
            return Some(before);
        }
        let own = self.own_handling(account, topic);
        let is_kept =
            own.stores && account.script.as_ref().is_none_or(|script| Some(script.topic) != topic);
        Some(match self.shared_handling(account, Stage::After, topic) {
            Some(mut after) if is_kept => {
                after.forwards.extend(own.forwards);
                after
            }
            _ => own,
        })
    }

    /// Effect of the first site or domain script that acts at this stage. Each action ends the chain.
    fn shared_handling(
        &self,
        account: &Account,
        stage: Stage,
        topic: Option<Topic>,
    ) -> Option<Handling> {
        if account.is_at_backend {
            return None;
        }
        let domain = Scope::Domain(domain_of(&account.address).to_owned());
        let order = match stage {
            Stage::Before => {
                [(Scope::Site, "site script before"), (domain, "domain script before")]
            }
            Stage::After => [(domain, "domain script after"), (Scope::Site, "site script after")],
        };
        order.into_iter().find_map(|(scope, name)| {
            let mut scripts = self.shared_scripts.iter();
            let (_, _, script) = scripts.rfind(|(of, at, _)| *of == scope && *at == stage)?;
            let alone = Account { script: Some(script.clone()), ..Account::default() };
            (Some(script.topic) == topic)
                .then(|| Handling { shared_script: Some(name), ..self.own_handling(&alone, topic) })
        })
    }

    fn own_handling(&self, account: &Account, topic: Option<Topic>) -> Handling {
        let forward = |parties| Forward { parties, is_filing: false };
        let existing = |number: &AccountNumber| {
            let exists = self.accounts.contains_key(number);
            BTreeSet::from_iter(exists.then_some(Party::Account(*number)))
        };
        let of_target = |target: &ForwardTarget| match &target.account {
            Some(number) => forward(existing(number)),
            None => forward(self.resolve(&target.address)),
        };
        let mut forwards: Vec<Forward> = account.forwarding.iter().map(of_target).collect();
        let script = account.script.as_ref().filter(|script| Some(script.topic) == topic);
        let stores = match script.map(|script| &script.action) {
            None => forwards.is_empty() || account.keeps_copy,
            Some(action @ (ScriptAction::Discard | ScriptAction::Reject)) => {
                return Handling {
                    discards: true,
                    rejects: matches!(action, ScriptAction::Reject),
                    ..Handling::default()
                };
            }
            Some(ScriptAction::File) => true,
            Some(ScriptAction::FileShared(owner, _)) => {
                // The name follows a renamed owner.
                forwards.push(Forward { parties: existing(owner), is_filing: true });
                false
            }
            Some(ScriptAction::Redirect(address)) => {
                // A redirect to an address of the forwarding is merged into it.
                if account.forwarding.iter().all(|target| target.address != *address) {
                    forwards.push(forward(self.resolve(address)));
                }
                false
            }
        };
        Handling { stores, forwards, ..Handling::default() }
    }

    /// Applies an operation that the server has accepted.
    pub fn apply(&mut self, operation: &Operation) {
        match operation.clone() {
            Operation::AddAccount { address, is_at_backend } => {
                let account = Account { address, is_at_backend, ..Account::default() };
                self.accounts.insert(self.accounts_created, account);
                self.accounts_created += 1;
            }
            Operation::RenameAccount { account, to, keeps_alias } => {
                let from = std::mem::replace(&mut self.account(account).address, to.clone());
                self.aliases.remove(&to);
                self.replace_targets(|target| {
                    Some(if target == from { to.clone() } else { target })
                });
                self.aliases.extend(keeps_alias.then_some((from, vec![to])));
            }
            Operation::RemoveAccount(account) => {
                let address = self.account(account).address.clone();
                self.accounts.remove(&account);
                self.replace_targets(|target| (target != address).then_some(target));
                self.rules.retain(|_, rule| rule.scope != Scope::Account(account));
            }
            Operation::AddAlias { address, targets } => {
                self.aliases.entry(address).or_default().extend(targets);
            }
            Operation::RemoveAlias(address) => _ = self.aliases.remove(&address),
            Operation::SetCatchAll { domain, target } => {
                _ = self.domains.insert(domain, Some(target))
            }
            Operation::AddAliasDomain { alias, domain } => {
                _ = self.alias_domains.insert(alias, domain)
            }
            Operation::RemoveAliasDomain(alias) => self.remove_alias_domain(&alias),
            Operation::RenameDomain { from, to } => self.rename_domain(&from, &to),
            Operation::SetForwarding { account, targets, keeps_copy } => {
                let bind =
                    |address: String| ForwardTarget { account: self.account_at(&address), address };
                let forwarding = targets.into_iter().map(bind).collect();
                let account = self.account(account);
                (account.forwarding, account.keeps_copy) = (forwarding, keeps_copy);
            }
            Operation::SetScript(account, script) => self.account(account).script = Some(script),
            Operation::SetSharedScript(scope, stage, script) => {
                self.shared_scripts.push((scope, stage, script))
            }
            Operation::SetQuota(account, has_quota) => self.account(account).has_quota = has_quota,
            Operation::AddRule(rule) => _ = self.rules.insert(rule.topic, rule),
            Operation::RemoveRule(topic) => _ = self.rules.remove(&topic),
            Operation::AddJournal(journal) => self.journals.push(journal),
            Operation::Send(_)
            | Operation::SetVacation(_)
            | Operation::SetSendingHold(..)
            | Operation::SetHost(..)
            | Operation::ChangeJob(..)
            | Operation::Wait(_)
            | Operation::Restart { .. } => {}
        }
    }

    fn account(&mut self, number: AccountNumber) -> &mut Account {
        self.accounts.get_mut(&number).unwrap()
    }

    /// Replaces or removes the targets of aliases and catch-alls.
    fn replace_targets(&mut self, replace: impl Fn(String) -> Option<String>) {
        for targets in self.aliases.values_mut() {
            *targets = targets.drain(..).filter_map(&replace).collect();
        }
        self.aliases.retain(|_, targets| !targets.is_empty());
        for catch_all in self.domains.values_mut() {
            *catch_all = catch_all.take().and_then(&replace);
        }
    }

    /// Moves forwarding targets to the primary domain. Scripts keep their addresses.
    fn remove_alias_domain(&mut self, alias: &str) {
        let before = self.clone();
        let primary = self.alias_domains.remove(alias).unwrap();
        let is_current = |target: &ForwardTarget| {
            target.account.is_none_or(|number| {
                let account = before.accounts.get(&number);
                account.is_some_and(|to| to.address == before.canonical(&target.address))
            })
        };
        for target in self.accounts.values_mut().flat_map(|account| &mut account.forwarding) {
            if is_current(target) {
                target.address = moved(&target.address, alias, &primary);
            }
        }
    }

    fn rename_domain(&mut self, from: &str, to: &str) {
        let catch_all = self.domains.remove(from).unwrap();
        self.domains.insert(to.to_owned(), catch_all);
        self.alias_domains.insert(from.to_owned(), from.to_owned());
        for primary in self.alias_domains.values_mut().filter(|primary| *primary == from) {
            to.clone_into(primary);
        }
        for account in self.accounts.values_mut() {
            account.address = moved(&account.address, from, to);
        }
        let aliases = std::mem::take(&mut self.aliases).into_iter();
        self.aliases = aliases.map(|(alias, targets)| (moved(&alias, from, to), targets)).collect();
        self.replace_targets(|target| Some(moved(&target, from, to)));
        let rules = self.rules.values_mut().map(|rule| &mut rule.scope);
        let journals = self.journals.iter_mut().map(|journal| &mut journal.scope);
        let scripts = self.shared_scripts.iter_mut().map(|(scope, _, _)| scope);
        for scope in rules.chain(journals).chain(scripts) {
            if *scope == Scope::Domain(from.to_owned()) {
                *scope = Scope::Domain(to.to_owned());
            }
        }
    }
}

pub fn domain_of(address: &str) -> &str {
    address.rsplit('@').next().unwrap_or_default()
}

fn moved(address: &str, from: &str, to: &str) -> String {
    match address.split_once('@') {
        Some((local, domain)) if domain == from => format!("{local}@{to}"),
        _ => address.to_owned(),
    }
}
