//! Default quotas, usage of accounts, the expiry of mail, and the time for which deleted mail is kept.

use std::fmt;

use mailrook_types::{Address, Domain};
use serde::{Deserialize, Serialize};

use crate::{AccountInfo, AccountUsage, Target, operation::operations};

/// Value in `account-quota` that means unlimited, regardless of the default quota. With `null`, the
/// account uses the default.
pub const QUOTA_UNLIMITED: u64 = u64::MAX;

operations! {
    command: "quota" => Quota;
    replies: QuotaReply in Quota { quota_reply } => *quota_reply;

    /// Request about quotas or autoexpunge. Omitted settings are left unchanged.
    pub enum QuotaRequest {
        /// Lists the default quotas of the site and of all domains, or of the site and one domain.
        DefaultList { domain: Option<Domain> } => {
            operation: read "default-list" in Quotas;
            call: default_list -> Vec<DefaultQuotaInfo>;
            reply: Defaults(defaults) => defaults;
            permission: Lookup;
            targets: domain.iter().map(Target::Domain);
        }

        /// Changes the default quota of a domain, or of the site. It takes effect for the accounts on
        /// `apply`, or otherwise in the background.
        DefaultSet {
            domain: Option<Domain>,
            bytes: Option<LimitSetting>,
            messages: Option<LimitSetting>,
        } => {
            operation: write "default-set" in Quotas;
            call: default_set -> (DefaultQuotaInfo, bool);
            reply: DefaultSet { default, changed } => (default, changed);
            permission: Manage;
            targets: [domain.as_ref().map_or(Target::Site, Target::Domain)];
            subject: Some(describe_limits(
                domain,
                &None,
                [("bytes", bytes), ("messages", messages)],
            ));
        }

        /// Lists a page of accounts with their usage.
        Usage {
            domain: Option<Domain>,
            after: Option<Address>,
            /// Address prefix, matched case-insensitively.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            prefix: Option<String>,
            /// Maximum number of records, if fewer than a full page are wanted.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[cfg_attr(test, schemars(range(min = 1)))]
            limit: Option<u32>,
        } => {
            operation: read "usage" in Quotas;
            call: usage -> (Vec<AccountWithUsage>, Option<Address>);
            reply: Usage { accounts, next } => (accounts, next);
            permission: Lookup;
            targets: domain.iter().map(Target::Domain);
            next_page: Usage { next, .. } => *after = Some(next?);
        }

        /// Like `usage`, but also gives the shards the current quotas and `keep_deleted_days` of the
        /// listed accounts.
        Apply {
            domain: Option<Domain>,
            after: Option<Address>,
        } => {
            operation: write "apply" in Quotas;
            call: apply -> (Vec<AccountWithUsage>, Option<Address>);
            reply: Usage { accounts, next } => (accounts, next);
            permission: Manage;
            targets: [domain.as_ref().map_or(Target::Site, Target::Domain)];
            audit: false;
            next_page: Usage { next, .. } => *after = Some(next?);
        }

        /// Lists the autoexpunge settings.
        AutoexpungeList => {
            operation: read "autoexpunge-list" in Quotas;
            call: autoexpunge_list -> Vec<AutoexpungeInfo>;
            reply: Autoexpunge(autoexpunge) => autoexpunge;
            permission: Lookup;
            targets: [];
            log_name: "autoexpunge-list";
        }

        /// Changes the autoexpunge setting of an account, of a domain, or of the site.
        AutoexpungeSet {
            domain: Option<Domain>,
            account: Option<Address>,
            trash_days: Option<LimitSetting>,
            junk_days: Option<LimitSetting>,
            /// Age limit of all other folders.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            other_days: Option<LimitSetting>,
            /// Time for which deleted mail is kept; `"none"` keeps none. For a domain or the site, it
            /// takes effect on `apply`, or otherwise in the background.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            keep_deleted_days: Option<LimitSetting>,
        } => {
            operation: write "autoexpunge-set" in Quotas;
            call: autoexpunge_set -> (AutoexpungeInfo, bool);
            reply: AutoexpungeSet { setting, changed } => (setting, changed);
            subject: Some(describe_limits(
                domain,
                account,
                [
                    ("trash days", trash_days),
                    ("junk days", junk_days),
                    ("other days", other_days),
                    ("keep deleted days", keep_deleted_days),
                ],
            ));
            log_name: "autoexpunge-set";
        }

        /// Counts the mail that a change of `other_days` would expire at once, in a page of accounts.
        AutoexpungePreview {
            domain: Option<Domain>,
            account: Option<Address>,
            other_days: LimitSetting,
            after: Option<Address>,
        } => {
            operation: read "autoexpunge-preview" in Quotas;
            call: autoexpunge_preview -> ExpiringMail;
            reply: AutoexpungePreview { expiring, .. } => expiring;
            log_name: "autoexpunge-preview";
            next_page: AutoexpungePreview { next, .. } => *after = Some(next?);
        }
    }
}

/// Describes the owner and the new values of a setting for the log.
pub(crate) fn describe_limits<const N: usize>(
    domain: &Option<Domain>,
    account: &Option<Address>,
    values: [(&str, &Option<LimitSetting>); N],
) -> String {
    let owner = account.as_ref().map(Address::to_string);
    let owner = owner.or_else(|| domain.as_ref().map(Domain::to_string));
    let values: Vec<String> = (values.into_iter())
        .filter_map(|(name, value)| value.map(|value| format!("{name} {value}")))
        .collect();
    let owner = owner.as_deref().unwrap_or("site");
    format!("{owner}: {}", values.join(", "))
}

/// Reply to a [`QuotaRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum QuotaReply {
    /// Default quotas, starting with the site-wide default.
    Defaults(Vec<DefaultQuotaInfo>),
    /// Default quota after a change.
    DefaultSet { default: DefaultQuotaInfo, changed: bool },
    /// Page of accounts with their usage. If `next` is set, it is the cursor for the next page.
    Usage { accounts: Vec<AccountWithUsage>, next: Option<Address> },
    /// Autoexpunge settings: the site's, then those of domains, then those of accounts.
    Autoexpunge(Vec<AutoexpungeInfo>),
    /// Autoexpunge setting after a change.
    AutoexpungeSet { setting: AutoexpungeInfo, changed: bool },
    /// Mail that would expire. If `next` is set, it is the cursor for the next page.
    AutoexpungePreview { expiring: ExpiringMail, next: Option<Address> },
}

/// Limit as set for an account, a domain or the site. In JSON: `"default"`, `"none"` or a number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum LimitSetting {
    /// The domain's or the site's value applies.
    #[default]
    #[serde(rename = "default")]
    Inherited,
    /// No limit, regardless of defaults.
    #[serde(rename = "none")]
    Unlimited,
    /// An explicit limit.
    #[serde(untagged)]
    Value(u64),
}

impl LimitSetting {
    /// Converts from the optional number that `account-quota` and the account directory use.
    pub fn from_stored(stored: Option<u64>) -> LimitSetting {
        match stored {
            None => LimitSetting::Inherited,
            Some(QUOTA_UNLIMITED) => LimitSetting::Unlimited,
            Some(value) => LimitSetting::Value(value),
        }
    }

    /// Converts to the optional number that `account-quota` and the account directory use.
    pub fn to_stored(self) -> Option<u64> {
        match self {
            LimitSetting::Inherited => None,
            LimitSetting::Unlimited => Some(QUOTA_UNLIMITED),
            LimitSetting::Value(value) => Some(value),
        }
    }
}

impl fmt::Display for LimitSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LimitSetting::Inherited => f.write_str("default"),
            LimitSetting::Unlimited => f.write_str("none"),
            LimitSetting::Value(value) => write!(f, "{value}"),
        }
    }
}

/// Default quota of a domain, or of the site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DefaultQuotaInfo {
    pub domain: Option<Domain>,
    pub bytes: LimitSetting,
    pub messages: LimitSetting,
}

/// Autoexpunge setting of an account, of a domain, or of the site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AutoexpungeInfo {
    pub domain: Option<Domain>,
    pub account: Option<Address>,
    pub trash_days: LimitSetting,
    pub junk_days: LimitSetting,
    /// Age limit of all other folders.
    #[serde(default)]
    pub other_days: LimitSetting,
    /// Time for which deleted mail is kept; `"none"` keeps none.
    #[serde(default)]
    pub keep_deleted_days: LimitSetting,
}

/// Mail that a new age limit would expire at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ExpiringMail {
    pub messages: u64,
    /// Size, estimated from the mean size of each folder's messages.
    pub bytes: u64,
    /// Number of accounts that have such mail.
    pub accounts: u64,
    /// Number of accounts whose shard did not answer in time.
    pub uncounted_accounts: u64,
}

/// Limits that apply to an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct EffectiveQuota {
    pub bytes: EffectiveLimit,
    pub messages: EffectiveLimit,
}

/// Limit that applies to an account, with its origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct EffectiveLimit {
    /// The limit; `None` is unlimited.
    pub limit: Option<u64>,
    /// Level at which the limit is set; `None` if it is not set at any level.
    pub source: Option<QuotaSource>,
}

/// Level at which a limit is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum QuotaSource {
    /// The account itself.
    Account,
    /// The default of the account's domain.
    Domain,
    /// The default of the site.
    Site,
}

/// An account and its usage, as an entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccountWithUsage {
    #[serde(flatten)]
    pub account: AccountInfo,
    /// Current usage; `None` if an external back end hosts the account, or after an error.
    pub usage: Option<AccountUsage>,
    /// Percentage used of the storage limit or the message limit, whichever is higher, rounded
    /// down.
    pub used_percent: Option<u64>,
    /// Reason why the account's shard did not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage_error: Option<String>,
}
