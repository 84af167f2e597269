//! Model of the server's directory, which decides what each row of an import changes.
//!
//! It orders the rows and translates them into requests. Limits and rights are left to the server,
//! also in a dry run.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use mailrook_admin_api::{
    ImportOutcome,
    ImportResult::{Added, Failed, Skipped, Unchanged, Updated},
    VacationInfo,
};
use mailrook_types::{Address, Domain, RecipientDelimiters};

use super::{Entry, failed};

const UNKNOWN: &str = "no such account or alias";

/// Contents of the directory after the changes that are planned so far, in lowercase.
#[derive(Default)]
pub(super) struct Directory {
    pub(super) domains: HashMap<Domain, DomainState>,
    pub(super) delimiters: RecipientDelimiters,
    pub(super) accounts: HashSet<Address>,
    /// Those of the accounts that are disabled.
    pub(super) disabled: HashSet<Address>,
    pub(super) aliases: HashMap<Address, Vec<Address>>,
    /// Sender addresses, each with a grantee.
    pub(super) send_as: HashSet<(Address, Address)>,
    /// Value of `sieve.redirects_max`; unknown for a remote server.
    pub(super) forwarding_targets_max: Option<u64>,
}

/// Settings of a domain that affect the resolution of its addresses.
#[derive(Default, PartialEq)]
pub(super) struct DomainState {
    pub(super) alias_of: Option<Domain>,
    pub(super) catch_all: Option<Address>,
    pub(super) has_backend: bool,
}

/// Decision for one row.
pub(super) struct Decision {
    pub(super) change: Option<Change>,
    /// Outcome of the row, unless the server refuses the change.
    pub(super) outcome: ImportOutcome,
}

/// Change to request from the server.
pub(super) enum Change {
    Domain { domain: Domain, alias_of: Option<Domain> },
    Alias { address: Address, targets: Vec<Address> },
    Forwarding { address: Address, targets: Vec<Address>, keep_copy: bool, suspend: bool },
    CatchAll { domain: Domain, target: Address },
    SendAs { address: Address, grantee: Address },
    Vacation { address: Address, vacation: Box<VacationInfo> },
}

/// Targets that are left out, by reason.
#[derive(Default)]
pub(super) struct Omissions(BTreeMap<String, Vec<String>>);

/// Result of following an address through all aliases.
#[derive(Default)]
struct Expansion {
    visited: HashSet<Address>,
    recipients: HashSet<Address>,
}

impl Directory {
    /// Decides what to change for an entry, and applies that to the model.
    pub(super) fn decide(&mut self, entry: &Entry) -> Decision {
        let decision = match entry {
            Entry::Domain { domain, alias_of } => self.add_domain(domain, alias_of.as_ref()),
            Entry::Alias { address, targets, may_forward } => {
                match (self.accounts.contains(&address.to_lowercase()), *may_forward) {
                    (false, _) => self.add_alias(address, targets),
                    (true, true) => self.forward(address, targets),
                    (true, false) => Err(failed("an account with this address already exists")),
                }
            }
            Entry::CatchAll { domain, target } => self.set_catch_all(domain, target),
            Entry::SendAs { address, grantee } => self.grant(address, grantee),
            Entry::Vacation { address, vacation } => {
                let (address, vacation) = (address.to_lowercase(), vacation.clone());
                match self.accounts.contains(&address) {
                    true => Ok(added(Change::Vacation { address, vacation })),
                    false => Err(failed("there is no such account; import the accounts first")),
                }
            }
            Entry::Account(_) | Entry::Other(_) => Err(failed("the server gave no result")),
        };
        decision.unwrap_or_else(|outcome| Decision { change: None, outcome })
    }

    /// Returns the addresses under which a target is looked up: in lowercase and in its primary
    /// domain, with and without its `+detail`.
    pub(super) fn lookup_keys(&self, target: &Address) -> [Address; 2] {
        let mut exact = target.to_lowercase();
        let domain = self.domains.get(&exact.domain);
        if let Some(primary) = domain.and_then(|known| known.alias_of.clone()) {
            exact.domain = primary;
        }
        let has_backend = self.domains.get(&exact.domain).is_some_and(|of| of.has_backend);
        let mut user = exact.clone();
        for shorter in self.delimiters.in_domain(has_backend).users(&exact) {
            if !self.exists(&user) {
                user = shorter;
            }
        }
        [exact, user]
    }

    pub(super) fn has_recipient(&self, target: &Address) -> bool {
        !self.expand(target).recipients.is_empty()
    }

    // In the following methods, `Err` is the outcome of a row that changes nothing.

    fn add_domain(
        &mut self,
        domain: &Domain,
        alias_of: Option<&Domain>,
    ) -> Result<Decision, ImportOutcome> {
        if let Some(known) = self.domains.get(domain) {
            if alias_of.is_none() || known.alias_of.as_ref() == alias_of {
                return Err(ImportOutcome::new(Unchanged));
            }
            let mut addresses = self.accounts.iter().chain(self.aliases.keys());
            if *known != DomainState::default() || addresses.any(|one| one.domain == *domain) {
                return Err(failed("the domain is in use, so it cannot become an alias domain"));
            }
        }
        if let Some(primary) = alias_of {
            self.primary_domain(primary)?;
        }
        let (domain, alias_of) = (domain.clone(), alias_of.cloned());
        self.domains.entry(domain.clone()).or_default().alias_of = alias_of.clone();
        Ok(added(Change::Domain { domain, alias_of }))
    }

    fn add_alias(
        &mut self,
        address: &Address,
        wanted: &[Address],
    ) -> Result<Decision, ImportOutcome> {
        let key = address.to_lowercase();
        let [in_primary, _] = self.lookup_keys(address);
        if in_primary != key && wanted.iter().all(|to| to.to_lowercase() == in_primary) {
            return Err(ImportOutcome::noted(Unchanged, "its alias domain does this"));
        }
        self.primary_domain(&address.domain)?;
        if wanted.iter().any(|target| target.to_lowercase() == key) {
            return Err(failed("there is no such account; import the accounts first"));
        }
        let mut all = self.aliases.get(&key).cloned().unwrap_or_default();
        let result = if all.is_empty() { Added } else { Updated };
        let mut targets = Vec::new();
        let mut omissions = Omissions::default();
        for target in wanted {
            if all.contains(&target.to_lowercase()) {
                continue;
            }
            let below = self.expand(target);
            let mut visited = below.visited.iter();
            let reason = if visited.any(|one| self.lookup_keys(one).contains(&key)) {
                "the aliases would form a loop".to_owned()
            } else if below.recipients.is_empty() {
                UNKNOWN.to_owned()
            } else {
                all.push(target.to_lowercase());
                targets.push(target.clone());
                continue;
            };
            omissions.add(target, reason);
        }
        if targets.is_empty() {
            return Err(omissions.report(ImportOutcome::new(Unchanged)));
        }
        self.aliases.insert(key, all);
        let address = address.clone();
        Ok(Decision {
            change: Some(Change::Alias { address, targets }),
            outcome: omissions.report(ImportOutcome::new(result)),
        })
    }

    /// An alias that has an account's address becomes that account's forwarding, because Postfix
    /// expands aliases first. PostfixAdmin has such an alias for every account, usually pointing
    /// only to the account itself.
    fn forward(&self, address: &Address, wanted: &[Address]) -> Result<Decision, ImportOutcome> {
        let (mut targets, mut keep_copy) = (Vec::new(), false);
        let (mut omissions, mut seen) = (Omissions::default(), HashSet::new());
        for target in wanted.iter().filter(|to| seen.insert(to.to_lowercase())) {
            let recipients = self.expand(target).recipients;
            if recipients.is_empty() {
                omissions.add(target, UNKNOWN.to_owned());
            } else if recipients.iter().all(|one| *one == address.to_lowercase()) {
                keep_copy = true;
            } else {
                targets.push(target.clone());
            }
        }
        if targets.is_empty() {
            let unchanged = ImportOutcome::noted(Unchanged, "the account keeps its mail");
            return Err(omissions.report(unchanged));
        }
        let count = targets.len() as u64;
        if self.forwarding_targets_max.is_some_and(|max| count > max) {
            return Err(omissions.report(failed(format!(
                "the forwarding is not set: raise sieve.redirects_max to {count}, or forward to an alias"
            ))));
        }
        let mut outcome = ImportOutcome::noted(Added, "as the account's forwarding");
        let suspend = self.disabled.contains(&address.to_lowercase());
        let is_remote = |target: &Address| {
            let recipients = self.expand(target).recipients;
            recipients.iter().any(|one| !self.domains.contains_key(&one.domain))
        };
        if suspend && targets.iter().any(is_remote) {
            let note = "remote targets are suspended while the account is disabled";
            outcome.notes.push(note.to_owned());
        }
        let address = address.clone();
        Ok(Decision {
            change: Some(Change::Forwarding { address, targets, keep_copy, suspend }),
            outcome: omissions.report(outcome),
        })
    }

    fn set_catch_all(
        &mut self,
        domain: &Domain,
        target: &Address,
    ) -> Result<Decision, ImportOutcome> {
        let known = self.primary_domain(domain)?;
        if let Some(present) = &known.catch_all {
            let note = format!("keeps its existing catch-all {present}");
            return Err(match present.to_lowercase() == target.to_lowercase() {
                true => ImportOutcome::new(Unchanged),
                false => ImportOutcome::noted(Skipped, note),
            });
        }
        if known.has_backend {
            return Err(failed(format!(
                "unknown users go to the domain's back end; once all accounts are imported, run \
                 `mailrook backend unassign {domain}`"
            )));
        }
        if !self.has_recipient(target) {
            return Err(failed(format!("there is no account or alias {target}")));
        }
        let (domain, target) = (domain.clone(), target.clone());
        self.domains.entry(domain.clone()).or_default().catch_all = Some(target.clone());
        Ok(added(Change::CatchAll { domain, target }))
    }

    fn grant(&mut self, address: &Address, grantee: &Address) -> Result<Decision, ImportOutcome> {
        let (address, grantee) = (address.to_lowercase(), grantee.to_lowercase());
        // A grant to another alias would reach people whom the old server did not list.
        if grantee != address && !self.accounts.contains(&grantee) {
            let note = format!("there is no account {grantee}");
            return Err(ImportOutcome::noted(Skipped, note));
        }
        if !self.exists(&address) {
            return Err(failed(format!("there is no account or alias {address}")));
        }
        let recipients = self.expand(&address).recipients;
        let is_implied = recipients.iter().all(|one| *one == grantee);
        if is_implied || !self.send_as.insert((address.clone(), grantee.clone())) {
            return Err(ImportOutcome::new(Unchanged));
        }
        Ok(added(Change::SendAs { address, grantee }))
    }

    fn primary_domain(&self, domain: &Domain) -> Result<&DomainState, ImportOutcome> {
        let Some(known) = self.domains.get(domain) else {
            return Err(failed(format!(
                "there is no domain {domain}; add it: mailrook domain add {domain}"
            )));
        };
        match &known.alias_of {
            Some(primary) => Err(failed(format!("{domain} is an alias domain; use {primary}"))),
            None => Ok(known),
        }
    }

    fn exists(&self, key: &Address) -> bool {
        self.accounts.contains(key) || self.aliases.contains_key(key)
    }

    fn expand(&self, address: &Address) -> Expansion {
        let mut found = Expansion::default();
        let mut pending = VecDeque::from([address]);
        while let Some(address) = pending.pop_front() {
            let [exact, user] = self.lookup_keys(address);
            if !found.visited.insert(exact) {
                continue;
            }
            let is_final = self.accounts.contains(&user)
                || ["postmaster", "abuse"].contains(&user.local.as_str());
            let targets = match (self.aliases.get(&user), self.domains.get(&user.domain)) {
                (Some(targets), _) => targets.as_slice(),
                (None, Some(known)) if !is_final && !known.has_backend => {
                    known.catch_all.as_slice()
                }
                _ => {
                    found.recipients.insert(user);
                    continue;
                }
            };
            pending.extend(targets);
        }
        found
    }
}

impl Omissions {
    pub(super) fn add(&mut self, target: &Address, reason: String) {
        self.0.entry(reason).or_default().push(target.to_string());
    }

    /// Turns the outcome into a failure that names the targets, if there are any.
    pub(super) fn report(self, mut outcome: ImportOutcome) -> ImportOutcome {
        for (reason, targets) in self.0 {
            outcome.result = Failed;
            let note = format!("left out {}: {reason}", targets.join(", "));
            outcome.notes.push(note);
        }
        outcome
    }
}

fn added(change: Change) -> Decision {
    Decision { change: Some(change), outcome: ImportOutcome::new(Added) }
}
