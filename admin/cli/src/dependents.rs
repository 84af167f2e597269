//! Aliases, catch-alls and settings that depend on an address or domain, reported before and after
//! its removal.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use mailrook_admin_api::{
    AdminCall, AdminRequest, AliasInfo, DependentSettings, DomainInfo, LifecycleRequest,
    ReportRequest,
};
use mailrook_types::{Address, Domain, RecipientDelimiters};
use serde::Serialize;

use super::{CliError, Context, alias, domain};

/// Aliases and catch-alls that have an address as their target.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct Dependents {
    /// Aliases that have other targets besides the address.
    pub aliases: Vec<Address>,
    /// Aliases whose only target is the address.
    pub sole_target_of: Vec<Address>,
    /// Aliases that point to an alias in `sole_target_of`.
    pub indirect_aliases: Vec<Address>,
    /// Domains whose catch-all is the address, or an alias in `sole_target_of`.
    pub catch_alls: Vec<Domain>,
}

impl Dependents {
    /// Queries the server for the dependents of `address`.
    pub fn fetch(address: &Address, context: &Context) -> Result<Dependents, CliError> {
        let (mut aliases, mut domains) = (alias::all(None, context)?, domain::all(context)?);
        let address = &without_alias_domains(address, &mut aliases, &mut domains);
        let targets = (aliases.iter().flat_map(|alias| &alias.targets))
            .chain(domains.iter().flat_map(|domain| &domain.catch_all));
        let delimiters = context.ask_all(crate::delimiter::fetch)?;
        let at_most = Dependents::find(address, &aliases, &domains, &HashSet::new(), delimiters);
        let mut registered: HashSet<Address> =
            (aliases.iter()).map(|alias| alias.alias.to_lowercase()).collect();
        for target in targets {
            let mut removed = at_most.sole_target_of.iter().chain([address]);
            let (target, users) = (target.to_lowercase(), delimiters.users(&target.to_lowercase()));
            if removed.any(|base| users.contains(&base.to_lowercase())) {
                for name in users.into_iter().chain([target]) {
                    if !registered.contains(&name) && is_account(&name, context)? {
                        registered.insert(name);
                    }
                }
            }
        }
        Ok(Dependents::find(address, &aliases, &domains, &registered, delimiters))
    }

    /// Finds the dependents of `address`. A subaddress in `registered` (lower case) is itself an
    /// account or alias, so it does not depend on its base address.
    fn find(
        address: &Address,
        aliases: &[AliasInfo],
        domains: &[DomainInfo],
        registered: &HashSet<Address>,
        delimiters: RecipientDelimiters,
    ) -> Dependents {
        let reaches = |target: &Address, base: &Address| {
            let (target, base) = (target.to_lowercase(), base.to_lowercase());
            let users = delimiters.users(&target);
            let mut names = [target].into_iter().chain(users);
            names
                .find(|name| *name == base || registered.contains(name))
                .is_some_and(|name| name == base)
        };
        let mut found = Dependents::default();
        for alias in aliases {
            match alias.targets.iter().filter(|target| reaches(target, address)).count() {
                0 => {}
                count if count == alias.targets.len() => {
                    found.sole_target_of.push(alias.alias.clone())
                }
                _ => found.aliases.push(alias.alias.clone()),
            }
        }
        let is_emptied =
            |target: &Address| found.sole_target_of.iter().any(|alias| reaches(target, alias));
        let indirect_aliases = (aliases.iter())
            .filter(|alias| alias.targets.iter().any(is_emptied))
            .map(|alias| alias.alias.clone())
            .collect();
        let is_affected = |target: &Address| reaches(target, address) || is_emptied(target);
        let catch_alls = (domains.iter())
            .filter(|domain| domain.catch_all.as_ref().is_some_and(is_affected))
            .map(|domain| domain.domain.clone())
            .collect();
        Dependents { indirect_aliases, catch_alls, ..found }
    }

    /// Describes each alias and catch-all that points to the address.
    pub fn references(&self) -> Vec<String> {
        let shared =
            (self.aliases.iter()).map(|alias| format!("the alias {alias}, among its targets"));
        let sole = (self.sole_target_of.iter())
            .map(|alias| format!("the alias {alias}, as its only target"));
        let catch_alls =
            (self.catch_alls.iter()).map(|domain| format!("the catch-all of {domain}"));
        shared.chain(sole).chain(catch_alls).collect()
    }

    /// Describes the effects of removing an account, one per line.
    pub fn account_removal(&self) -> String {
        [
            line("Aliases that lose this target", &self.aliases),
            line(
                "Aliases also removed, or left empty for their settings, because this is their only target",
                &self.sole_target_of,
            ),
            line(
                "Aliases that point to a removed alias, and keep a dangling target",
                &self.indirect_aliases,
            ),
            line("Domains whose catch-all stops working", &self.catch_alls),
        ]
        .concat()
    }

    /// Describes the effects of replacing an account with an alias, one per line.
    pub fn account_replacement(&self) -> String {
        [
            line("Aliases that lose this target", &self.aliases),
            line("Aliases that are redirected too, with their grants", &self.sole_target_of),
            line("Domains whose catch-all is redirected too", &self.catch_alls),
        ]
        .concat()
    }

    /// Describes the effects of removing an alias, one per line. The server leaves an alias's
    /// dependents unchanged.
    pub fn alias_removal(&self) -> String {
        [
            line("Aliases that still point to it, and keep a dangling target", &self.aliases),
            line(
                "Aliases that have no other target, and now reject all mail",
                &self.sole_target_of,
            ),
            line("Domains whose catch-all stops working", &self.catch_alls),
        ]
        .concat()
    }
}

/// Accounts that get mail for `postmaster@`, in lower case, each with those domains. A removal or
/// a rename can redirect that mail.
pub struct Postmasters(BTreeMap<String, BTreeSet<Domain>>);

impl Postmasters {
    /// Queries the server. Returns `None` if that fails, as for a role that is limited to domains.
    pub fn fetch(context: &Context) -> Option<Postmasters> {
        if !context.may_call("report/mailbox-list").ok()? {
            return None;
        }
        let mailboxes = context.send(ReportRequest::mailbox_list()).ok()?;
        let by_account = mailboxes.into_iter().map(|of| {
            let account = of.account.to_lowercase().to_string();
            (account, BTreeSet::from_iter(of.postmaster_of))
        });
        Some(Postmasters(by_account.collect()))
    }

    /// Records the new address of an account, which is no change of recipient.
    pub fn rename(&mut self, from: &Address, to: &Address) {
        if let Some(domains) = self.0.remove(&from.to_lowercase().to_string()) {
            self.0.insert(to.to_lowercase().to_string(), domains);
        }
    }

    /// Warns of each account that has gained the postmaster's mail of a domain since the query, and
    /// of such mail that no account gets any more.
    pub fn warn_of_changes(mut self, context: &Context) {
        let Some(current) = Postmasters::fetch(context) else {
            return;
        };
        let served = BTreeSet::from_iter(current.0.values().flatten());
        let lost = self.0.values().flatten().filter(|of| !served.contains(of));
        let lost = Vec::from_iter(lost.map(|domain| format!("postmaster@{domain}")));
        if !lost.is_empty() {
            context.output.warn(&format!(
                "no account gets the mail for {} now; to choose the recipient, run `mailrook alias \
                 add postmaster@DOMAIN ADDRESS`",
                lost.join(", ")
            ));
        }
        for (account, domains) in current.0 {
            let before = self.0.remove(&account).unwrap_or_default();
            let gained = domains.difference(&before);
            let gained = Vec::from_iter(gained.map(|domain| format!("postmaster@{domain}")));
            if !gained.is_empty() {
                context.output.warn(&format!(
                    "{account} now gets the mail for {}; to choose the recipient, run `mailrook \
                     alias add postmaster@DOMAIN ADDRESS`",
                    gained.join(", ")
                ));
            }
        }
    }
}

/// Queries the server for the settings that depend on these accounts and aliases.
pub fn address_settings(
    addresses: Vec<Address>,
    forwardings: bool,
    context: &Context,
) -> Result<DependentSettings, CliError> {
    fetch_settings(LifecycleRequest::address_settings(addresses, forwardings), context)
}

/// Queries the server for the settings that depend on a domain.
pub fn domain_settings(domain: Domain, context: &Context) -> Result<DependentSettings, CliError> {
    fetch_settings(LifecycleRequest::domain_settings(domain), context)
}

fn fetch_settings(
    call: AdminCall<DependentSettings>,
    context: &Context,
) -> Result<DependentSettings, CliError> {
    match context.send(call) {
        Ok(settings) => Ok(settings),
        // The name is unknown, which the command reports.
        Err(CliError::Refused(_)) => Ok(DependentSettings::default()),
        Err(error) => Err(error),
    }
}

/// Names the catch-all that gets the mail for an address once it is freed; empty if there is none.
/// `heirs` are its former recipients that remain, and `broken` the domains whose catch-all ends.
pub fn catch_all_note(
    address: &Address,
    heirs: &[Address],
    broken: &[Domain],
    context: &Context,
) -> String {
    let note = describe_catch_all(address, broken, &domain::all(context).unwrap_or_default());
    // An account keeps a former address that is its own subaddress.
    if let ([heir], false) = (heirs, note.is_empty())
        && let Ok(delimiters) = context.ask_all(crate::delimiter::fetch)
        && delimiters.users(&address.to_lowercase()).contains(&heir.to_lowercase())
        && is_account(heir, context).unwrap_or(false)
    {
        return String::new();
    }
    note
}

fn describe_catch_all(address: &Address, broken: &[Domain], domains: &[DomainInfo]) -> String {
    let find = |name: &Domain| domains.iter().find(|info| info.domain == *name);
    let primary =
        find(&address.domain).and_then(|info| info.alias_of.as_ref().map_or(Some(info), find));
    // These have recipients of their own (RFC 2142).
    let is_role = ["postmaster", "abuse"].contains(&address.local.to_lowercase().as_str());
    match primary {
        Some(DomainInfo { domain, catch_all: Some(target), backend: None, .. })
            if !is_role && !broken.contains(domain) =>
        {
            format!("\nNew mail for {address} goes to the catch-all of {domain}: {target}.")
        }
        _ => String::new(),
    }
}

/// Describes how removing an address or domain affects the dependent settings, one per line.
pub fn settings_removal(settings: &DependentSettings) -> String {
    let block = |label: &str, items: &[String]| match items.is_empty() {
        true => String::new(),
        false => format!("\n{label}:\n  {}", items.join("\n  ")),
    };
    block("Grants and settings also removed", &settings.attached)
        + &block("Settings and mail that still refer to it", &settings.mentions)
}

/// Rewrites all targets in alias domains to their primary domains, and returns `address` rewritten
/// in the same way.
fn without_alias_domains(
    address: &Address,
    aliases: &mut [AliasInfo],
    domains: &mut [DomainInfo],
) -> Address {
    let primaries: HashMap<Domain, Domain> = (domains.iter())
        .filter_map(|info| Some((info.domain.clone(), info.alias_of.clone()?)))
        .collect();
    let mut address = address.clone();
    let targets = aliases.iter_mut().flat_map(|alias| &mut alias.targets);
    let catch_alls = domains.iter_mut().flat_map(|info| &mut info.catch_all);
    for target in targets.chain(catch_alls).chain([&mut address]) {
        if let Some(primary) = primaries.get(&target.domain) {
            target.domain = primary.clone();
        }
    }
    address
}

fn is_account(address: &Address, context: &Context) -> Result<bool, CliError> {
    let address = address.clone();
    match context.ask(&AdminRequest::AccountShow { address }) {
        Ok(_) => Ok(true),
        Err(CliError::Refused(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

fn line(label: &str, items: &[impl ToString]) -> String {
    let items: Vec<String> = items.iter().map(ToString::to_string).collect();
    match items.is_empty() {
        true => String::new(),
        false => format!("\n{label}: {}", items.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn removal_names_the_catch_all_that_gets_the_mail() {
        let domains: Vec<DomainInfo> = from_value(json!([
            {"domain": "a.test", "catch_all": "ann@a.test", "created": ""},
            {"domain": "b.test", "alias_of": "a.test", "created": ""},
            {"domain": "c.test", "created": ""},
        ]))
        .unwrap();
        let note = |text, broken: &[Domain]| {
            describe_catch_all(&Address::parse(text).unwrap(), broken, &domains)
        };
        assert_eq!(
            note("bob@b.test", &[]),
            "\nNew mail for bob@b.test goes to the catch-all of a.test: ann@a.test."
        );
        assert_eq!(note("ann@a.test", std::slice::from_ref(&domains[0].domain)), "");
        assert_eq!(note("bob@c.test", &[]) + &note("Abuse@a.test", &[]), "");
    }

    #[test]
    fn removal_names_aliases_and_catch_alls() {
        let aliases: Vec<AliasInfo> = from_value(json!([
            {"alias": "all@a.test", "targets": ["Ann@a.test", "bob@a.test"]},
            {"alias": "sales@a.test", "targets": ["ann+sales@a.test"]},
            {"alias": "orders@a.test", "targets": ["sales@a.test"]},
            {"alias": "other@a.test", "targets": ["ann@b.test", "anna@a.test"]},
            {"alias": "shop@a.test", "targets": ["Ann+shop@a.test"]},
        ]))
        .unwrap();
        let domains: Vec<DomainInfo> = from_value(json!([
            {"domain": "a.test", "catch_all": "ann@a.test", "created": ""},
            {"domain": "b.test", "catch_all": "bob@a.test", "created": ""},
        ]))
        .unwrap();
        let address = |text| Address::parse(text).unwrap();
        let registered = HashSet::from([address("ann+shop@a.test")]);
        let found = Dependents::find(
            &address("ann@a.test"),
            &aliases,
            &domains,
            &registered,
            RecipientDelimiters::default(),
        );
        assert_eq!(
            json!(found),
            json!({"aliases": ["all@a.test"], "sole_target_of": ["sales@a.test"],
                   "indirect_aliases": ["orders@a.test"], "catch_alls": ["a.test"]})
        );
    }
}
