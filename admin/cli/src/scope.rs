//! Options that select the scope of a setting: `--account`, `--domain` or `--site`.

use clap::{ArgGroup, Args};
use mailrook_admin_api::ScriptOwner;
use mailrook_types::{Address, Domain};

use crate::names::{parse_address, parse_domain};

/// Scope of a setting.
#[derive(Debug, Args)]
#[group(id = "scope", multiple = false)]
pub struct Scope {
    /// Apply to this account
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
    pub account: Option<Address>,
    /// Apply to this domain
    #[arg(long, value_parser = parse_domain)]
    pub domain: Option<Domain>,
    /// Apply to the whole site
    #[arg(long)]
    site: bool,
}

impl Scope {
    /// Returns the selected scope; `None` if no option was given.
    pub fn selected(self) -> Option<ScriptOwner> {
        match (self.account, self.domain) {
            (Some(address), _) => Some(ScriptOwner::Account(address)),
            (None, Some(domain)) => Some(ScriptOwner::Domain(domain)),
            (None, None) => self.site.then_some(ScriptOwner::Site),
        }
    }
}

/// Scope of a command that has no default scope.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("required_scope").args(["account", "domain", "site"]).required(true)))]
pub struct RequiredScope {
    /// The options, of which exactly one is given.
    #[command(flatten)]
    pub scope: Scope,
}

impl RequiredScope {
    /// Returns the selected scope.
    pub fn selected(self) -> ScriptOwner {
        // clap requires one of the options.
        self.scope.selected().unwrap_or(ScriptOwner::Site)
    }
}

/// Formats the options that select `owner`, for commands quoted in messages.
pub fn options_for(owner: &ScriptOwner) -> String {
    match owner {
        ScriptOwner::Account(address) => format!("--account {address}"),
        ScriptOwner::Domain(domain) => format!("--domain {domain}"),
        ScriptOwner::Site => "--site".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domain_option_never_selects_the_site() {
        let select = |name: &str| {
            let scope =
                Scope { account: None, domain: Some(parse_domain(name).unwrap()), site: false };
            scope.selected()
        };
        for name in ["site", "SITE", "@site", "site.", "site.test"] {
            let sent = serde_json::json!(select(name));
            assert!(matches!(serde_json::from_value(sent), Ok(ScriptOwner::Domain(_))), "{name}");
        }
    }
}
