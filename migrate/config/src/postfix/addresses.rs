//! Translates domains, mailboxes and aliases: see virtual(5) and aliases(5).

use std::collections::{BTreeMap, HashMap, HashSet};

use mailrook_types::{Address, Domain};

use super::main_cf::MainCf;
use crate::{
    config_dir::{Setting, read_text},
    plan::{Plan, Step},
};

/// Domains and tables that the aliases depend on.
pub(super) struct HostedDomains {
    /// Domains of `mydestination`, to which `alias_maps` applies.
    local: Vec<Domain>,
    mailboxes: Vec<Setting>,
    virtual_aliases: Vec<Setting>,
}

/// Aliases by lowercase address.
type Aliases = BTreeMap<Address, Vec<Address>>;

pub(super) fn add_domains(main: &mut MainCf<'_>, plan: &mut Plan) -> HostedDomains {
    let local = listed_domains(main, "mydestination", plan);
    for domain in &local {
        plan.add_domain(domain);
    }
    let mut table = |maps: &str, domains: &str| {
        let list = main.take(maps, plan);
        let mut entries = list.map_or(Vec::new(), |list| main.tables(&list, plan));
        // By default, the domains are those keys of the table that are not addresses.
        let is_default = !main.is_set(domains);
        let mut hosted = listed_domains(main, domains, plan);
        entries.retain(|entry| {
            let domain = Domain::parse(&entry.name).ok();
            let domain = domain.filter(|domain| domain.as_str().contains('.'));
            let domain = domain.filter(|domain| is_default || hosted.contains(domain));
            hosted.extend(domain.clone());
            domain.is_none()
        });
        hosted.iter().for_each(|domain| plan.add_domain(domain));
        entries
    };
    HostedDomains {
        local,
        mailboxes: table("virtual_mailbox_maps", "virtual_mailbox_domains"),
        virtual_aliases: table("virtual_alias_maps", "virtual_alias_domains"),
    }
}

/// Consumes a parameter that lists domains, omitting the machine's non-public host names.
pub(super) fn listed_domains(main: &mut MainCf<'_>, name: &str, plan: &mut Plan) -> Vec<Domain> {
    let Some(list) = main.take(name, plan) else {
        return Vec::new();
    };
    let mut domains = Vec::new();
    let names = main.names(&list, plan);
    for name in names.iter().filter(|name| !name.contains('@')) {
        let is_internal = name.starts_with("localhost") || name.ends_with(".localdomain");
        match Domain::parse(name) {
            Ok(_) if is_internal || !name.contains('.') => {}
            Ok(domain) if domains.contains(&domain) => {}
            Ok(domain) => domains.push(domain),
            Err(_) => plan.note(&list, format!("{name} is not a domain")),
        }
    }
    if domains.is_empty() && !names.is_empty() {
        plan.note(
            &list,
            "names no public domain: add yours with `mailrook domain add`",
        );
    }
    domains
}

pub(super) fn translate(main: &mut MainCf<'_>, hosted: &HostedDomains, plan: &mut Plan) {
    let mut owners = BTreeMap::new();
    for entry in &hosted.mailboxes {
        // If Dovecot delivers, the value is unused, and often a placeholder such as `OK`.
        let owner = *owners.entry(&entry.value).or_insert(&entry.name);
        if *owner != entry.name && entry.value.contains('/') {
            let reason =
                format!("shares the mailbox of {owner}: make it an alias or catch-all instead");
            plan.note(entry, reason);
        }
        match hosted_address(&entry.name, plan) {
            Ok(address) if plan.accounts.contains(&address) => {}
            Ok(address) => {
                let words = ["account", "add", "--no-password"];
                plan.command(Step::Accounts, &words, &[&address]);
                plan.accounts.insert(address);
            }
            Err(reason) => plan.note(entry, reason),
        }
    }
    let origin = origin(main);
    let (mut aliases, mut catch_alls) = (Aliases::new(), Vec::new());
    let (domain_aliases, others): (Vec<&Setting>, Vec<&Setting>) = (hosted.virtual_aliases.iter())
        .partition(|entry| entry.name.starts_with('@') && entry.value.starts_with('@'));
    for &entry in &others {
        let added = match entry.name.strip_prefix('@') {
            Some(domain) => catch_all(entry, domain, &origin, plan).map(|c| catch_alls.push(c)),
            None => hosted_address(&entry.name, plan).and_then(|address| {
                aliases.insert(address, targets(entry, &origin)?);
                Ok(())
            }),
        };
        added.unwrap_or_else(|reason| plan.note(entry, reason));
    }
    if let Some(list) = main.take("alias_maps", plan) {
        local_aliases(&main.tables(&list, plan), &hosted.local, &mut aliases, plan);
    }
    let named = others.iter().filter_map(|entry| domain_of(&entry.name));
    let addresses = plan.accounts.iter().chain(aliases.keys());
    let in_use: HashSet<Domain> = addresses
        .map(|address| address.domain.clone())
        .chain(named)
        .collect();
    let primaries = add_alias_domains(&domain_aliases, &in_use, plan);
    // A target in an alias domain may be another alias, which must be created first.
    for target in aliases.values_mut().flatten() {
        if let Some(primary) = primaries.get(&target.domain) {
            target.domain = primary.clone();
        }
    }
    add_aliases(&aliases, plan);
    for operands in catch_alls {
        plan.command(Step::Aliases, &["domain", "catch-all"], &operands);
    }
}

/// Translates entries such as `@example.net @example.org`. `in_use` has the domains with addresses
/// of their own. Returns the primary domain of each alias domain.
fn add_alias_domains(
    entries: &[&Setting],
    in_use: &HashSet<Domain>,
    plan: &mut Plan,
) -> HashMap<Domain, Domain> {
    let mut primaries = HashMap::new();
    let mapped: HashSet<Domain> = (entries.iter())
        .filter_map(|entry| domain_of(&entry.name))
        .collect();
    for entry in entries {
        let local = |text: &str| {
            let domain = Domain::parse(text.trim_start_matches('@')).ok();
            domain.filter(|domain| plan.has_domain(domain))
        };
        let added = match (local(&entry.name), local(&entry.value)) {
            (Some(alias), Some(_)) if in_use.contains(&alias) => Err(
                "an alias domain cannot have its own addresses: add an alias for each user"
                    .to_owned(),
            ),
            (Some(_), Some(primary)) if mapped.contains(&primary) => Err(format!(
                "{primary} is itself mapped to a domain: run `mailrook domain alias add` with the final one"
            )),
            (Some(alias), Some(primary)) => plan.make_alias_domain(&alias, &primary).map(|()| {
                primaries.insert(alias, primary);
            }),
            _ => Err("both domains must be local: add an alias for each user".to_owned()),
        };
        added.unwrap_or_else(|reason| plan.note(entry, reason));
    }
    primaries
}

/// Returns the domain of `user@domain` or `@domain`.
fn domain_of(key: &str) -> Option<Domain> {
    Domain::parse(key.rsplit_once('@')?.1).ok()
}

/// Returns `myorigin`, the domain appended to unqualified addresses. Debian keeps it in a file.
fn origin(main: &MainCf<'_>) -> String {
    let origin = main.expand("$myorigin");
    match origin.starts_with('/') {
        true => read_text(&main.dir.locate(&origin)).map_or(origin, |text| text.trim().to_owned()),
        false => origin,
    }
}

fn hosted_address(text: &str, plan: &Plan) -> Result<Address, String> {
    let address = Address::parse(text).map_err(|_| "not a full address".to_owned())?;
    match plan.has_domain(&address.domain) {
        true => Ok(address.to_lowercase()),
        false => Err(format!("{} is not a local domain", address.domain)),
    }
}

/// Parses the targets of an alias. If any target cannot be translated, the whole alias is omitted,
/// because a partial alias would silently lose mail.
fn targets(entry: &Setting, origin: &str) -> Result<Vec<Address>, String> {
    let target = |item: &str| {
        if item.trim_start_matches('"').starts_with(['|', '/', ':']) {
            return Err("delivery to commands, files and :include: lists has no equivalent".into());
        }
        let item = item.trim_start_matches(['\\', '<']).trim_end_matches('>');
        let address = match item.contains('@') {
            true => item.to_owned(),
            false => format!("{item}@{origin}"),
        };
        Address::parse(&address).map_err(|_| format!("{address} is not an address"))
    };
    let targets: Vec<Address> = entry.items().map(target).collect::<Result<_, String>>()?;
    match targets.is_empty() {
        true => Err("has no targets".to_owned()),
        false => Ok(targets),
    }
}

/// Translates an entry for a whole domain. Returns the operands of `domain catch-all`.
fn catch_all(
    entry: &Setting,
    domain: &str,
    origin: &str,
    plan: &Plan,
) -> Result<[String; 2], String> {
    let domain = hosted_address(&format!("postmaster@{domain}"), plan)?.domain;
    match &targets(entry, origin)?[..] {
        [target] => Ok([domain.to_string(), target.to_string()]),
        _ => Err("a catch-all can have only one target: create an alias for these addresses, and use it as the target".to_owned()),
    }
}

fn local_aliases(entries: &[Setting], domains: &[Domain], aliases: &mut Aliases, plan: &mut Plan) {
    let has_root = entries.iter().any(|entry| entry.name == "root");
    for entry in entries {
        if entry.value == "root" && !has_root {
            let reason = "root has no mailbox: mail for system users goes to local.mail_to";
            plan.note(entry, reason);
            continue;
        }
        if entry.name == "root" {
            let origin = domains.first().map_or("", Domain::as_str);
            if let Ok([target]) = targets(entry, origin).as_deref() {
                plan.set(entry, "local.mail_to", target.to_string());
            }
        }
        if domains.is_empty() {
            plan.note(entry, "mydestination names no public domain");
        }
        let added = domains.iter().try_for_each(|domain| {
            let address = hosted_address(&format!("{}@{domain}", entry.name), plan)?;
            // Postfix applies virtual aliases first.
            let targets = targets(entry, domain.as_str())?;
            aliases.entry(address).or_insert(targets);
            Ok::<(), String>(())
        });
        added.unwrap_or_else(|reason| plan.note(entry, reason));
    }
}

/// Adds the commands that create the aliases, ordered so that an alias's targets exist first.
fn add_aliases(aliases: &Aliases, plan: &mut Plan) {
    let mut seen = HashSet::new();
    let mut stack: Vec<(&Address, bool)> = aliases.keys().rev().map(|key| (key, false)).collect();
    while let Some((address, has_targets)) = stack.pop() {
        if has_targets {
            add_alias(address, &aliases[address], plan);
        } else if seen.insert(address) {
            stack.push((address, true));
            let targets = aliases[address].iter();
            let nested = targets.filter_map(|target| aliases.get_key_value(&target.to_lowercase()));
            stack.extend(nested.map(|(key, _)| (key, false)));
        }
    }
}

/// An alias that targets itself, or has an account's address, becomes that account's forwarding.
fn add_alias(address: &Address, targets: &[Address], plan: &mut Plan) {
    let others = targets.iter().filter(|to| to.to_lowercase() != *address);
    let operands: Vec<&Address> = [address].into_iter().chain(others).collect();
    let keeps_copy = operands.len() <= targets.len();
    if keeps_copy && plan.accounts.insert(address.clone()) {
        let words = ["account", "add", "--no-password"];
        plan.command(Step::Accounts, &words, &[address]);
    }
    let words: &[&str] = match (keeps_copy, plan.accounts.contains(address)) {
        (true, _) if operands.len() == 1 => return,
        (true, _) => &["account", "forward", "set", "--keep-copy"],
        (false, true) => &["account", "forward", "set"],
        (false, false) => &["alias", "add"],
    };
    plan.command(Step::Aliases, words, &operands);
}
