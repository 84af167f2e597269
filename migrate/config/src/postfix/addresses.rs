//! Translates domains, mailboxes and aliases: see virtual(5) and aliases(5).

use std::collections::{BTreeMap, HashMap, HashSet};

use mailrook_types::{Address, Domain};

use super::{main_cf::MainCf, targets::TargetResolver};
use crate::{
    config_dir::{Setting, read_text},
    plan::{Plan, Step},
};

const NOT_PUBLIC: &str = "has no address in a public domain";

/// Customary values of an entry that declares a domain. Postfix ignores the value.
const PLACEHOLDERS: &str = "anything whatever domain virtual dummy ignored placeholder ok yes x";

/// Domains and tables that the aliases depend on.
pub(super) struct HostedDomains {
    /// Names in `mydestination`, to which `alias_maps` applies.
    local_names: Vec<String>,
    /// Those of the names that are public domains.
    local: Vec<Domain>,
    /// Value of `myorigin`, which is appended to unqualified addresses.
    origin: String,
    /// Domain in which Unix users have their accounts.
    pub(super) user_domain: Option<Domain>,
    mailboxes: Vec<Setting>,
    virtual_aliases: Vec<Setting>,
}

pub(super) fn add_domains(main: &mut MainCf<'_>, plan: &mut Plan) -> HostedDomains {
    let destinations = main.take("mydestination", plan);
    let (local_names, local) = listed_domains(main, destinations.as_ref(), plan);
    local.iter().for_each(|domain| plan.add_domain(domain));
    let mailboxes = virtual_table(main, "virtual_mailbox", plan);
    let virtual_aliases = virtual_table(main, "virtual_alias", plan);
    if let Some(list) = destinations.filter(|_| plan.site.domains.is_empty()) {
        let reason = "names no public domain: add yours with `mailrook domain add`";
        plan.note(&list, reason);
    }
    let (origin, hostname) = (origin(main, plan), main.expand("$myhostname"));
    let user_domain = local.iter().min_by_key(|domain| {
        let name = domain.as_str();
        (name.eq_ignore_ascii_case(&hostname), name != origin)
    });
    HostedDomains {
        user_domain: user_domain.cloned(),
        local_names,
        local,
        origin,
        mailboxes,
        virtual_aliases,
    }
}

/// Adds the domains of an address class, and returns the other entries of its tables.
fn virtual_table(main: &mut MainCf<'_>, class: &str, plan: &mut Plan) -> Vec<Setting> {
    let maps = main.take(&format!("{class}_maps"), plan);
    let mut entries = maps.map_or(Vec::new(), |maps| main.tables(&maps, plan));
    // By default, the domains are those keys of the table that are not addresses.
    let is_default = !main.is_set(&format!("{class}_domains"));
    let list = main.take(&format!("{class}_domains"), plan);
    let (_, mut hosted) = listed_domains(main, list.as_ref(), plan);
    let used = entries.iter().filter_map(|entry| domain_of(&entry.name));
    let known: HashSet<Domain> = used.chain(hosted.iter().cloned()).collect();
    entries.retain(|entry| {
        // A key such as `ann.berg` may also be a user name.
        let is_declaration = is_default && entry.name.contains('.') && !entry.value.contains('@');
        let domain = Domain::parse(&entry.name).ok();
        let domain = domain.filter(|domain| is_declaration || known.contains(domain));
        if let Some(domain) = &domain
            && class == "virtual_alias"
            && !known.contains(domain)
            && !plan.has_domain(domain)
            && may_name_user(entry)
        {
            let reason = "may be a domain or a user: set virtual_alias_domains in main.cf";
            plan.leave_out(entry, reason);
            return false;
        }
        hosted.extend(domain.clone().filter(|_| is_default));
        domain.is_none()
    });
    hosted.iter().for_each(|domain| plan.add_domain(domain));
    entries
}

/// True if an entry's value may be a target rather than a placeholder.
fn may_name_user(entry: &Setting) -> bool {
    let mut placeholders = PLACEHOLDERS.split(' ').chain([entry.name.as_str()]);
    entry.items().next().is_some_and(|word| {
        word.starts_with(char::is_alphabetic)
            && !placeholders.any(|one| one.eq_ignore_ascii_case(word))
    })
}

/// Reads a list of domains. Returns all names in lowercase, and the public domains among them.
pub(super) fn listed_domains(
    main: &MainCf<'_>,
    list: Option<&Setting>,
    plan: &mut Plan,
) -> (Vec<String>, Vec<Domain>) {
    let Some(list) = list else {
        return (Vec::new(), Vec::new());
    };
    let mut domains = Vec::new();
    let names = main.names(list, plan);
    let names: Vec<String> = names.iter().map(|name| name.to_lowercase()).collect();
    for name in names.iter().filter(|name| !name.contains('@')) {
        let is_internal = name.starts_with("localhost") || name.ends_with(".localdomain");
        match Domain::parse(name) {
            Ok(_) if is_internal || !name.contains('.') => {}
            Ok(domain) if domains.contains(&domain) => {}
            Ok(domain) => domains.push(domain),
            Err(_) if name == "$myhostname" => {
                let reason =
                    "the host name is unknown: add the output of `postconf myhostname` to main.cf";
                plan.note(list, reason);
            }
            Err(_) => plan.note(list, format!("{name} is not a domain")),
        }
    }
    (names, domains)
}

pub(super) fn translate(main: &mut MainCf<'_>, hosted: &HostedDomains, plan: &mut Plan) {
    add_mailboxes(&hosted.mailboxes, plan);
    let list = main.take("alias_maps", plan);
    let system_aliases = list.map_or(Vec::new(), |list| main.tables(&list, plan));
    let resolver = TargetResolver {
        dir: main.dir,
        origin: hosted.origin.clone(),
        hostname: main.expand("$myhostname").to_lowercase(),
        local_names: &hosted.local_names,
        user_domain: hosted.user_domain.as_ref(),
        virtual_aliases: by_key(&hosted.virtual_aliases),
        system_aliases: by_key(&system_aliases),
    };
    let (domain_aliases, others): (Vec<&Setting>, Vec<&Setting>) = (hosted.virtual_aliases.iter())
        .partition(|entry| entry.name.starts_with('@') && entry.value.starts_with('@'));
    let named = others.iter().filter_map(|entry| domain_of(&entry.name));
    let of_mailboxes = plan.site.mailboxes.iter().map(|one| one.domain.clone());
    let in_use: HashSet<Domain> = of_mailboxes.chain(named).collect();
    add_alias_domains(&domain_aliases, &in_use, plan);
    // The first entry for an address counts, so this is the order in which Postfix searches.
    for entry in others.iter().filter(|entry| entry.name.contains('@')) {
        add_virtual_alias(entry, &resolver, plan).unwrap_or_else(|why| plan.leave_out(entry, why));
    }
    let mut own_domains = hosted.local.clone();
    own_domains.extend(Domain::parse(&hosted.origin).ok());
    for entry in others.iter().filter(|entry| !entry.name.contains('@')) {
        add_user_alias(entry, &own_domains, &resolver, plan);
    }
    for entry in &system_aliases {
        add_user_alias(entry, &hosted.local, &resolver, plan);
    }
    for (address, mut targets) in std::mem::take(&mut plan.site.aliases) {
        for target in &mut targets {
            target.domain = plan.site.canonical(target).domain;
        }
        // An alias that lists itself is the forwarding of an account.
        let is_own = |target: &Address| target.to_lowercase() == address;
        if targets.iter().any(is_own) {
            add_account(&address, plan);
        }
        if !targets.iter().all(is_own) {
            plan.site.aliases.insert(address, targets);
        }
    }
}

fn by_key(entries: &[Setting]) -> HashMap<String, &Setting> {
    let keys = entries.iter().map(|entry| entry.name.to_lowercase());
    keys.zip(entries).collect()
}

fn add_mailboxes(entries: &[Setting], plan: &mut Plan) {
    let mut owners = BTreeMap::new();
    for entry in entries {
        // If Dovecot delivers, the value is unused, and often a placeholder such as `OK`.
        let owner = *owners.entry(&entry.value).or_insert(&entry.name);
        if *owner != entry.name && entry.value.contains('/') {
            let reason =
                format!("shares the mailbox of {owner}: make it an alias or catch-all instead");
            plan.note(entry, reason);
        }
        match hosted_address(&entry.name, plan) {
            Ok(address) => add_account(&address, plan),
            Err(reason) => plan.leave_out(entry, reason),
        }
    }
}

fn add_account(address: &Address, plan: &mut Plan) {
    if plan.site.mailboxes.insert(address.clone()) {
        let words = ["account", "add", "--no-password"];
        plan.command(Step::Accounts, &words, &[address]);
    }
}

/// Translates entries such as `@example.net @example.org`. `in_use` has the domains with addresses
/// of their own.
fn add_alias_domains(entries: &[&Setting], in_use: &HashSet<Domain>, plan: &mut Plan) {
    let mapped: HashSet<Domain> =
        (entries.iter()).filter_map(|entry| domain_of(&entry.name)).collect();
    for entry in entries {
        let local = |text: &str| {
            let domain = Domain::parse(text.trim_start_matches('@')).ok();
            domain.filter(|domain| plan.has_domain(domain))
        };
        let added = match (local(&entry.name), local(&entry.value)) {
            (Some(alias), Some(_)) if in_use.contains(&alias) => {
                Err("an alias domain cannot have its own addresses: add an alias for each user"
                    .to_owned())
            }
            (Some(_), Some(primary)) if mapped.contains(&primary) => Err(format!(
                "{primary} is itself mapped to a domain: run `mailrook domain alias add` with the final one"
            )),
            (Some(alias), Some(primary)) => plan.make_alias_domain(&alias, &primary),
            _ => Err("both domains must be local: add an alias for each user".to_owned()),
        };
        added.unwrap_or_else(|reason| plan.leave_out(entry, reason));
    }
}

/// Returns the domain of `user@domain` or `@domain`.
fn domain_of(key: &str) -> Option<Domain> {
    Domain::parse(key.rsplit_once('@')?.1).ok()
}

/// Returns `myorigin` in lowercase. Debian keeps it in the first line of a file.
fn origin(main: &mut MainCf<'_>, plan: &mut Plan) -> String {
    let mut origin = main.expand("$myorigin");
    if origin.starts_with('/')
        && let Some(setting) = main.take("myorigin", plan)
    {
        match read_text(&main.dir.locate(&origin)) {
            Ok(text) => origin = text.lines().next().unwrap_or_default().to_owned(),
            Err(reason) => plan.note(&setting, reason),
        }
    }
    origin.trim().to_lowercase()
}

fn hosted_address(text: &str, plan: &Plan) -> Result<Address, String> {
    let address = Address::parse(text).map_err(|_| "not a full address".to_owned())?;
    match plan.has_domain(&address.domain) {
        true => Ok(address.to_lowercase()),
        false => Err(format!("{} is not a local domain", address.domain)),
    }
}

/// Translates an entry for `user@domain` or `@domain`.
fn add_virtual_alias(
    entry: &Setting,
    resolver: &TargetResolver<'_>,
    plan: &mut Plan,
) -> Result<(), String> {
    let domain = domain_of(&entry.name).ok_or("not an address")?;
    if !plan.has_domain(&domain) {
        if !resolver.local_names.contains(&domain.to_string()) {
            return Err(format!("{domain} is not a local domain"));
        }
        plan.skip(entry, NOT_PUBLIC);
        return Ok(());
    }
    let mut targets = resolver.targets(entry, plan);
    if !entry.name.starts_with('@') {
        let address = hosted_address(&entry.name, plan)?;
        plan.site.aliases.insert(address, targets);
    } else if targets.len() > 1 {
        let reason = "a catch-all can have only one target: create an alias for these addresses, \
                      and use it as the target";
        return Err(reason.to_owned());
    } else if let Some(target) = targets.pop() {
        plan.site.catch_alls.insert(domain, target);
    }
    Ok(())
}

/// Translates an entry for a bare user name, which applies in each of `domains`.
fn add_user_alias(
    entry: &Setting,
    domains: &[Domain],
    resolver: &TargetResolver<'_>,
    plan: &mut Plan,
) {
    let addresses: Result<Vec<Address>, _> = (domains.iter())
        .filter(|domain| plan.site.domains.contains(*domain))
        .map(|domain| Address::parse(&format!("{}@{domain}", entry.name.to_lowercase())))
        .collect();
    let Ok(addresses) = addresses else {
        return plan.leave_out(entry, "not a user name");
    };
    if addresses.is_empty() && entry.name != "root" {
        return plan.skip(entry, NOT_PUBLIC);
    }
    let targets = resolver.targets(entry, plan);
    if entry.name == "root" {
        match targets.as_slice() {
            [] => {}
            [target] => plan.set(entry, "local.mail_to", target.to_string()),
            _ => plan.note(entry, "set local.mail_to to an alias for these targets"),
        }
    }
    let is_overridden = |address: &Address| {
        let present = plan.site.aliases.get(address);
        present.is_some_and(|present| !targets.iter().all(|target| present.contains(target)))
    };
    if !addresses.is_empty() && addresses.iter().all(is_overridden) {
        return plan.skip(entry, "another entry in virtual_alias_maps takes precedence");
    }
    // If the user keeps a copy, the account forwards the mail for all of its addresses.
    let account = addresses.iter().find(|address| targets.contains(address));
    for address in &addresses {
        let targets = match account {
            Some(account) if account != address => vec![account.clone()],
            _ => targets.clone(),
        };
        plan.site.aliases.entry(address.clone()).or_insert(targets);
    }
}
