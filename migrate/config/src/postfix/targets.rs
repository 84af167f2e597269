//! Turns the value of an alias entry into addresses that are valid away from the old machine.
//!
//! Unqualified names get `myorigin`. Names on the machine itself, such as `root@localhost`, are
//! replaced by their own targets, and `:include:` files by their content: see local(8).

use std::collections::{BTreeSet, HashMap, HashSet};

use mailrook_types::{Address, Domain};

use super::{address_list, main_cf::logical_lines};
use crate::{
    config_dir::{ConfigDir, Setting},
    plan::Plan,
};

/// Maximum nesting of entries, as in local(8).
const DEPTH_MAX: usize = 100;
/// Maximum number of entries and included lines that are expanded for one alias: ten times
/// Postfix's `virtual_alias_expansion_limit`.
const EXPANSIONS_MAX: usize = 10_000;

const ROOT_MAILBOX: &str =
    "root's Unix mailbox has no account: give root a target in the aliases file";

/// Tables and parameters that determine the meaning of a target. Names and keys are in lowercase.
pub(super) struct TargetResolver<'a> {
    pub(super) dir: &'a ConfigDir,
    /// Value of `myorigin`.
    pub(super) origin: String,
    /// Value of `myhostname`.
    pub(super) hostname: String,
    /// Names in `mydestination`, including those that are not public.
    pub(super) local_names: &'a [String],
    /// Domain in which Unix users have their accounts.
    pub(super) user_domain: Option<&'a Domain>,
    pub(super) virtual_aliases: HashMap<String, &'a Setting>,
    pub(super) system_aliases: HashMap<String, &'a Setting>,
}

/// State of the expansion of one alias.
struct Expansion<'a> {
    plan: &'a Plan,
    /// Locations of the entries that are being expanded, outermost first.
    stack: Vec<String>,
    count: usize,
    problems: BTreeSet<String>,
}

impl TargetResolver<'_> {
    /// Returns the targets that can be translated, and reports the others.
    pub(super) fn targets(&self, entry: &Setting, plan: &mut Plan) -> Vec<Address> {
        let mut expansion =
            Expansion { plan, stack: Vec::new(), count: 0, problems: BTreeSet::new() };
        let mut targets = self.expand(entry, &mut expansion);
        let problems = Vec::from_iter(expansion.problems).join("; ");
        match problems.as_str() {
            "" if targets.is_empty() => plan.leave_out(entry, "has no targets"),
            "" => {}
            // Every distribution ships such aliases.
            ROOT_MAILBOX if !entry.name.contains('@') => plan.skip(entry, ROOT_MAILBOX),
            problems => plan.leave_out(entry, problems),
        }
        let mut seen = HashSet::new();
        targets.retain(|target| seen.insert(target.to_lowercase()));
        targets
    }

    fn expand(&self, entry: &Setting, expansion: &mut Expansion<'_>) -> Vec<Address> {
        expansion.count += 1;
        let items = match expansion.stack.len() < DEPTH_MAX && expansion.count <= EXPANSIONS_MAX {
            true => address_list::split(&entry.value),
            false => Err("has too many nested entries".to_owned()),
        };
        expansion.problems.extend(items.as_ref().err().cloned());
        expansion.stack.push(entry.location.clone());
        let mut targets = Vec::new();
        for item in items.unwrap_or_default() {
            match self.item(entry, &item, expansion) {
                Ok(found) => targets.extend(found),
                Err(problem) => expansion.problems.extend([problem]),
            }
        }
        expansion.stack.pop();
        targets
    }

    fn item(
        &self,
        entry: &Setting,
        item: &str,
        expansion: &mut Expansion<'_>,
    ) -> Result<Vec<Address>, String> {
        let unquoted = item.trim_matches('"');
        if unquoted.starts_with(['|', '/']) {
            return Err("delivery to a command or file has no equivalent".to_owned());
        }
        if let Some(path) = unquoted.strip_prefix(":include:") {
            let lines = logical_lines(&self.dir.locate(path.trim()))?;
            let targets = lines.iter().flat_map(|line| self.expand(line, expansion));
            return Ok(targets.collect());
        }
        let (user, domain) = match item.rsplit_once('@') {
            // `@domain` stands for the same user in that domain.
            Some(("", domain)) => (entry.name.split('@').next().unwrap_or_default(), domain),
            Some(parts) => parts,
            None => (item, self.origin.as_str()),
        };
        self.address(user, &domain.to_lowercase(), expansion)
    }

    fn address(
        &self,
        user: &str,
        domain: &str,
        expansion: &mut Expansion<'_>,
    ) -> Result<Vec<Address>, String> {
        let parse = |domain: &str| {
            let text = format!("{user}@{domain}");
            Address::parse_lenient(&text).map_err(|_| format!("{text} is not an address"))
        };
        let (name, site) = (user.to_lowercase(), &expansion.plan.site);
        let key = parse(domain).ok().map(|address| address.to_lowercase());
        let is_mailbox = key.as_ref().is_some_and(|key| site.mailboxes.contains(key));
        let is_hosted = key.is_some_and(|key| site.domains.contains(&key.domain));
        let is_local = domain == "localhost" || self.local_names.iter().any(|one| one == domain);
        let is_on_machine = is_local
            && !is_mailbox
            && (!is_hosted || domain == self.hostname)
            && self.user_domain.is_none_or(|users| users.as_str() != domain);
        let has_catch_all = self.virtual_aliases.contains_key(&format!("@{domain}"));
        let is_root = name == "root"
            && !is_mailbox
            && (is_local || (is_hosted && domain == self.origin && !has_catch_all));
        let entries = [
            self.virtual_aliases.get(&format!("{name}@{domain}")),
            self.virtual_aliases.get(&name),
            self.system_aliases.get(&name),
        ];
        // An entry that names itself passes the mail on to the next table, and finally to the user.
        let (open, remaining): (Vec<&Setting>, Vec<&Setting>) = (entries.into_iter().flatten())
            .copied()
            .partition(|entry| expansion.stack.contains(&entry.location));
        let names_itself = is_local && !open.is_empty();
        if !(is_on_machine || is_root || names_itself) {
            return Ok(vec![parse(domain)?]);
        }
        let account = match self.user_domain {
            _ if is_root => Err(ROOT_MAILBOX.to_owned()),
            _ if !is_on_machine => parse(domain),
            Some(users) => parse(users.as_str()),
            None => Err(format!(
                "the Unix user {user} has no address, because mydestination names no public domain"
            )),
        };
        let Some(next) = remaining.first() else {
            return Ok(vec![account?]);
        };
        let targets = self.expand(next, expansion);
        Ok(match account {
            // The account's own forwarding reaches the other targets.
            Ok(account) if !names_itself && targets.contains(&account) => vec![account],
            _ => targets,
        })
    }
}
