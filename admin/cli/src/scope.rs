//! Options that select the scope of a setting: `--account`, `--domain` or `--site`.

use clap::{ArgGroup, Args};
use mailrook_admin_api::ScriptOwner;
use mailrook_types::{Address, Domain};

use crate::{
    CliError,
    names::{parse_address, parse_domain},
};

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
    ///
    /// Fails for the domain `site`: a request carries its owner as text, which the server would read
    /// as the whole site.
    pub fn selected(self) -> Result<Option<ScriptOwner>, CliError> {
        match (self.account, self.domain) {
            (Some(address), _) => Ok(Some(ScriptOwner::Account(address))),
            (None, Some(domain)) if matches!(domain.as_str().parse(), Ok(ScriptOwner::Site)) => {
                let text =
                    "--domain needs a domain such as example.org; for the whole site, use --site";
                Err(CliError::Usage(text.to_owned()))
            }
            (None, Some(domain)) => Ok(Some(ScriptOwner::Domain(domain))),
            (None, None) => Ok(self.site.then_some(ScriptOwner::Site)),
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
    /// Returns the selected scope, or fails like [`Scope::selected`].
    pub fn selected(self) -> Result<ScriptOwner, CliError> {
        // clap requires one of the options.
        Ok(self.scope.selected()?.unwrap_or(ScriptOwner::Site))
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
        for name in ["site", "SITE", "@site", "site."] {
            assert!(matches!(select(name), Err(CliError::Usage(_))), "{name}");
        }
        let owner = select("site.test").unwrap();
        assert!(matches!(owner, Some(ScriptOwner::Domain(_))));
    }
}
