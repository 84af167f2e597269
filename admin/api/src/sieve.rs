//! Sieve scripts, vacation and forwarding.

use std::{fmt, str::FromStr};

use mailrook_types::{Address, Domain};
use serde::{Deserialize, Serialize};

/// Owner of Sieve scripts, written as an address, a domain, or `site`. The domain of that name is
/// written `site.`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub enum ScriptOwner {
    Account(Address),
    Domain(Domain),
    /// The whole cluster.
    Site,
}

impl FromStr for ScriptOwner {
    type Err = String;

    fn from_str(text: &str) -> Result<ScriptOwner, String> {
        let owner = match text {
            "site" => Ok(ScriptOwner::Site),
            "site." => Domain::parse("site").map(ScriptOwner::Domain),
            _ if text.contains('@') => Address::parse(text).map(ScriptOwner::Account),
            _ => Domain::parse(text).map(ScriptOwner::Domain),
        };
        owner.map_err(|error| format!("expected an address, a domain or \"site\": {error}"))
    }
}

impl TryFrom<String> for ScriptOwner {
    type Error = String;

    fn try_from(text: String) -> Result<ScriptOwner, String> {
        text.parse()
    }
}

impl fmt::Display for ScriptOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ScriptOwner::Account(address) => write!(f, "{address}"),
            ScriptOwner::Domain(domain) if domain.as_str() == "site" => f.write_str("site."),
            ScriptOwner::Domain(domain) => write!(f, "{domain}"),
            ScriptOwner::Site => f.write_str("site"),
        }
    }
}

impl From<ScriptOwner> for String {
    fn from(owner: ScriptOwner) -> String {
        owner.to_string()
    }
}

/// Sieve script without its text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SieveScriptInfo {
    pub name: String,
    /// True if the script runs at delivery without being included.
    pub active: bool,
    pub bytes: u64,
    /// BLAKE3 digest of the script's text, in hexadecimal.
    pub digest: String,
}

/// Vacation response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct VacationInfo {
    pub enabled: bool,
    /// Start (RFC 3339), inclusive.
    pub from: Option<String>,
    /// End (RFC 3339), exclusive.
    pub until: Option<String>,
    pub subject: Option<String>,
    pub text: Option<String>,
    pub html: Option<String>,
}

/// Forwarding of an account's mail; off if there are no targets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ForwardingInfo {
    pub targets: Vec<Address>,
    pub keep_copy: bool,
}

impl fmt::Display for ForwardingInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let targets: Vec<String> = self.targets.iter().map(Address::to_string).collect();
        match (targets.is_empty(), self.keep_copy) {
            (true, _) => f.write_str("off"),
            (false, true) => write!(f, "to {}, keeping a copy", targets.join(", ")),
            (false, false) => write!(f, "to {}, without keeping a copy", targets.join(", ")),
        }
    }
}

/// Scripts, vacation and forwarding of an account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccountSieveInfo {
    /// Scripts, ascending by name.
    pub scripts: Vec<SieveScriptInfo>,
    #[serde(deserialize_with = "crate::known_fields::deserialize")]
    pub vacation: VacationInfo,
    #[serde(deserialize_with = "crate::known_fields::deserialize")]
    pub forwarding: ForwardingInfo,
    /// Reasons why some forwarding targets are skipped at delivery.
    #[serde(default)]
    pub forwarding_problems: Vec<String>,
}

impl AccountSieveInfo {
    /// Describes the forwarding that is actually applied at delivery.
    pub fn forwarding_status(&self) -> String {
        if self.forwarding_problems.is_empty() {
            return self.forwarding.to_string();
        }
        let targets = Vec::from_iter(self.forwarding.targets.iter().map(Address::to_string));
        let (targets, problems) = (targets.join(", "), self.forwarding_problems.join(", and "));
        match targets.is_empty() {
            true => format!("{problems}, so the account keeps the mail"),
            false => format!("to {targets}, but {problems}, so the account keeps the mail"),
        }
    }

    /// Name of the active script.
    pub fn active_script(&self) -> Option<&str> {
        let active = self.scripts.iter().find(|script| script.active);
        active.map(|script| script.name.as_str())
    }
}
