//! Alias domains, renames that keep the old name, and offboarding.

use std::time::Duration;

use mailrook_types::{Address, Domain};
use serde::{Deserialize, Serialize};

use crate::{AccountInfo, SessionsEnded, Target, operation::operations};

/// Timeout of a change that reads all accounts. Without one, a disconnect would interrupt it.
pub(crate) const SEARCH_DEADLINE: Duration = Duration::from_secs(3600);

operations! {
    command: "lifecycle" => Lifecycle;
    replies: LifecycleReply in Lifecycle { lifecycle_reply } => *lifecycle_reply;

    /// Request that manages an alias domain, renames a domain or an account, or offboards a user.
    pub enum LifecycleRequest {
        /// Makes a new or empty domain an alias of `domain`, and gives it DKIM keys.
        DomainAliasAdd { alias: Domain, domain: Domain } => {
            operation: write "domain-alias-add" in Domains;
            call: domain_alias_add -> DomainAliasChange;
            reply: DomainAlias(alias) => alias;
            subject: Some(format!("{alias} for {domain}"));
            log_name: "domain-alias-add";
        }

        /// Removes an alias domain with its DKIM keys.
        DomainAliasRemove {
            alias: Domain,
            /// True to proceed although rules, settings or shared scripts still name the domain.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            force: bool,
        } => {
            operation: write "domain-alias-remove" in Domains;
            call: domain_alias_remove -> DomainAliasChange;
            reply: DomainAlias(alias) => alias;
            subject: Some(alias.to_string());
            log_name: "domain-alias-remove";
            deadline: Some(SEARCH_DEADLINE);
        }

        /// Describes a rename without changing anything.
        DomainRenamePlan { from: Domain, to: Domain } => {
            operation: read "domain-rename-plan" in Domains;
            call: domain_rename_plan -> DomainRenamePlan;
            reply: DomainRenamePlan(plan) => plan;
            subject: Some(format!("{from} to {to}"));
            log_name: "domain-rename-plan";
        }

        /// Runs the next step of a domain rename. Repeat the request until the reply reports that the
        /// rename is complete.
        DomainRename { from: Domain, to: Domain } => {
            operation: write "domain-rename" in Domains;
            call: domain_rename -> DomainRenameProgress;
            reply: DomainRename(rename) => rename;
            subject: Some(format!("{from} to {to}"));
            log_name: "domain-rename";
        }

        /// Changes an account's address. `to` may be an alias whose only target is the account.
        AccountRename {
            from: Address,
            to: Address,
            /// True to keep `from` as an alias of `to`.
            #[serde(default)]
            keep_old_address: bool,
        } => {
            operation: write "account-rename" in Accounts;
            call: account_rename -> AccountInfo;
            top_level_reply: Account { account, .. } => account;
            permission: Manage;
            targets: [Target::Subject(from), Target::Subject(to)];
            subject: Some(match keep_old_address {
                true => format!("{from} to {to}, keeping the old address"),
                false => format!("{from} to {to}"),
            });
            log_name: "account-rename";
        }

        /// Locks a user out permanently, and forwards or hands over their mail.
        AccountOffboard(request: OffboardingRequest) => {
            operation: write "account-offboard" in Accounts;
            call: account_offboard -> Offboarding;
            reply: Offboarding(offboarding) => offboarding;
            permission: Manage;
            targets: {
                let destinations = request.forward_to.iter().map(Target::Destination);
                let successor = request.hand_over_to.iter().map(Target::Grantee);
                Target::Subject(&request.address).and(destinations.chain(successor))
            };
            audit: !request.dry_run;
            subject: {
                let mut parts = vec![request.address.to_string()];
                let forward_to = request.forward_to.iter();
                parts.extend(forward_to.map(|target| format!("forward to {target}")));
                parts.extend(request.auto_reply.iter().map(|_| "auto-reply".to_owned()));
                let hand_over_to = request.hand_over_to.iter();
                parts.extend(hand_over_to.map(|successor| format!("hand over to {successor}")));
                Some(parts.join(", "))
            };
            log_name: "account-offboard";
            deadline: Some(SEARCH_DEADLINE);
        }

        /// Lets an address get a new owner although rules, redirects or settings still name it.
        AddressRelease { address: Address } => {
            operation: write "address-release" in Accounts;
            call: address_release -> String;
            top_level_reply: Noted { note, .. } => note;
            permission: Manage;
            targets: [Target::Subject(address)];
            subject: Some(address.to_string());
            log_name: "address-release";
        }

        /// Binds an entry of `login.masters` to the account that now has its address.
        MasterBind { address: Address } => {
            operation: write "master-bind" in Accounts;
            call: master_bind -> String;
            top_level_reply: Noted { note, .. } => note;
            subject: Some(address.to_string());
            log_name: "master-bind";
        }

        /// Describes the settings that depend on these accounts and aliases.
        AddressSettings {
            addresses: Vec<Address>,
            /// True to include forwarding settings, scripts and queued mail, which requires reading
            /// every account and the queue.
            #[serde(default)]
            forwardings: bool,
        } => {
            operation: read "address-settings" in Accounts;
            call: address_settings -> DependentSettings;
            reply: Settings(settings) => settings;
            permission: Lookup;
            targets: addresses.iter().map(Target::Subject);
            subject: addresses.first().map(ToString::to_string);
            log_name: "address-settings";
            deadline: None;
        }

        /// Describes the settings and forwardings that depend on this domain.
        DomainSettings { domain: Domain } => {
            operation: read "domain-settings" in Domains;
            call: domain_settings -> DependentSettings;
            reply: Settings(settings) => settings;
            permission: SiteLookup;
            subject: Some(domain.to_string());
            log_name: "domain-settings";
            deadline: None;
        }
    }
}

/// Settings to apply to the account of a user who is being offboarded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct OffboardingRequest {
    pub address: Address,
    /// Addresses to forward new mail to. Without any, only those of an earlier offboarding stay.
    #[serde(default)]
    pub forward_to: Vec<Address>,
    /// Text of the auto-reply. Without it, only that of an earlier offboarding stays.
    #[serde(default)]
    pub auto_reply: Option<String>,
    /// Account that gets access to all mailboxes.
    #[serde(default)]
    pub hand_over_to: Option<Address>,
    #[serde(default)]
    pub dry_run: bool,
}

/// Reply to a [`LifecycleRequest`]. An account rename returns the renamed account instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LifecycleReply {
    DomainAlias(DomainAliasChange),
    DomainRenamePlan(DomainRenamePlan),
    DomainRename(DomainRenameProgress),
    Offboarding(Offboarding),
    Settings(DependentSettings),
}

/// Descriptions of the settings that depend on an account, an alias or a domain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DependentSettings {
    /// Grants and settings that are deleted or renamed together with the account, alias or domain.
    pub attached: Vec<String>,
    /// Forwardings, scripts, rules, relay hosts and queued mail that still refer to it after its
    /// removal.
    pub mentions: Vec<String>,
    /// Those of `mentions` that refer to an account by ID, and follow its rename. The others
    /// contain the name as plain text, and are not updated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub following: Vec<String>,
}

/// Result of adding or removing an alias domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DomainAliasChange {
    pub alias: Domain,
    /// Primary domain.
    pub domain: Domain,
    /// False if the alias existed already.
    pub changed: bool,
    pub warnings: Vec<String>,
}

/// Counts of the records that refer to a domain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DomainRecordCounts {
    pub accounts: u64,
    pub aliases: u64,
    /// Number of alias targets, catch-alls and postmaster settings with an address in the domain.
    pub targets: u64,
    /// Sieve scripts of the domain.
    pub scripts: u64,
    /// Rules, grants and other policy records of the domain and its aliases.
    pub policies: u64,
}

impl std::ops::AddAssign for DomainRecordCounts {
    fn add_assign(&mut self, other: DomainRecordCounts) {
        self.accounts += other.accounts;
        self.aliases += other.aliases;
        self.targets += other.targets;
        self.scripts += other.scripts;
        self.policies += other.policies;
    }
}

/// Effects that the rename of a domain would have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DomainRenamePlan {
    /// Number of accounts that have not been moved to the new domain yet.
    pub accounts: u64,
    /// Number of aliases that have not been moved to the new domain yet.
    pub aliases: u64,
    /// True if the old domain is an alias of the new one already.
    pub has_begun: bool,
    /// Conflicts, each with a suggested fix. The rename is refused unless this list is empty.
    pub conflicts: Vec<String>,
    pub warnings: Vec<String>,
}

/// Result of one step of a domain's rename.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DomainRenameProgress {
    pub moved: DomainRecordCounts,
    /// True if the rename is complete; false if the request must be repeated.
    pub complete: bool,
    pub warnings: Vec<String>,
}

/// Result of an offboarding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Offboarding {
    pub user: Address,
    pub steps: Vec<OffboardingStep>,
    /// Connections and browser sessions that were closed.
    pub sessions: SessionsEnded,
    /// Descriptions of the grants and settings that still refer to the account.
    pub references: Vec<String>,
}

/// One step of an offboarding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OffboardingStep {
    /// Step name: `login`, `role`, `tokens`, `script`, `forwarding`, `auto-reply`, `hand-over` or `references`.
    pub step: String,
    pub outcome: StepOutcome,
    /// State after the step, or the cause of its failure.
    pub detail: String,
}

/// Outcome of an [`OffboardingStep`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum StepOutcome {
    Changed,
    Unchanged,
    /// The step would change something, but this is a dry run.
    Planned,
    Failed,
}
