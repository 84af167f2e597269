//! Sending limits, holds on the outbound mail of accounts, and relay hosts by sender.

use std::{fmt, str::FromStr};

use mailrook_types::{Address, Domain};
use serde::{Deserialize, Serialize};

use crate::{Permission, ScriptOwner, Secret, Target, operation::operations};

operations! {
    command: "sending" => Sending;
    replies: SendingReply in Sending { sending_reply } => *sending_reply;

    /// Request about sending limits, holds on outbound mail, or sender-dependent relay hosts.
    pub enum SendingRequest {
        /// Returns the limits of an account, a domain or the site, after applying any changes.
        Limits {
            owner: ScriptOwner,
            #[serde(default)]
            changes: PerLimit<Option<LimitChange>>,
        } => {
            operation: write "limits" in Sending;
            call: limits -> (ScriptOwner, Box<PerLimit<LimitInfo>>, Option<HoldInfo>, bool);
            reply: Limits { owner, limits, hold, changed } => (owner, limits, hold, changed);
            permission: Lookup;
            targets: [owner.target()];
            audit: *changes != PerLimit::default();
            subject: {
                let set = (changes.named().into_iter())
                    .filter_map(|(name, change)| change.map(|to| format!(" --{name} {to}")));
                Some(format!("{owner}{}", set.collect::<String>()))
            };
            argument_permission: (*changes != PerLimit::default())
                .then_some((Permission::Site, "changing sending limits"));
        }

        /// Lists the accounts and domains, and the site, that have limits of their own.
        LimitList => {
            operation: read "limit-list" in Sending;
            call: limit_list -> (Vec<OwnerLimits>, u64);
            reply: LimitList { owners, omitted } => (owners, omitted);
            permission: Lookup;
            targets: [];
            log_name: "sending-limits";
        }

        /// Puts an account's outbound mail on hold. Jobs that are already queued are held when they
        /// become due; `queue-change` holds them at once.
        Hold {
            address: Address,
            #[serde(default)]
            reason: String,
        } => {
            operation: write "hold" in Sending;
            call: hold -> (Address, Option<HoldInfo>, bool);
            reply: Hold { user, hold, changed } => (user, hold, changed);
            permission: Manage;
            targets: [Target::Stopped(address)];
            subject: Some(format!("{address}: {reason:?}"));
        }

        /// Returns the hold on an account's outbound mail.
        HoldShow { address: Address } => {
            operation: read "hold-show" in Sending;
            call: hold_show -> (Address, Option<HoldInfo>, bool);
            reply: Hold { user, hold, changed } => (user, hold, changed);
            permission: Lookup;
            targets: [Target::Subject(address)];
            subject: Some(address.to_string());
            log_name: "sending-holds";
        }

        /// Lists the accounts whose outbound mail is on hold.
        HoldList => {
            operation: read "hold-list" in Sending;
            call: hold_list -> (Vec<HoldInfo>, u64);
            reply: HoldList { holds, omitted } => (holds, omitted);
            permission: Lookup;
            targets: [];
            log_name: "sending-holds";
        }

        /// Ends a hold. The held jobs stay held until `queue-change` releases them: select those
        /// held as `administrator` or `sending-limit`. The domain role can end only its own holds.
        Release { address: Address } => {
            operation: write "release" in Sending;
            call: release -> (Address, Option<HoldInfo>, bool);
            reply: Hold { user, hold, changed } => (user, hold, changed);
            permission: Manage;
            targets: [Target::Stopped(address)];
            subject: Some(address.to_string());
        }

        /// Sets the relay host of a sender.
        RelaySet {
            sender: RelaySender,
            host: Domain,
            port: u16,
            /// TLS policy; defaults to `verified` if a login is given, and to `policy` otherwise.
            #[serde(default)]
            tls: Option<RelayTlsPolicy>,
            #[serde(default)]
            login: Option<RelayLogin>,
        } => {
            operation: write "relay-set" in Sending;
            call: relay_set -> (RelayInfo, bool, Option<String>);
            reply: Relay { relay, changed, warning } => (relay, changed, warning);
            subject: {
                let tls = tls.map(|tls| format!(" --tls {tls}")).unwrap_or_default();
                let user = (login.as_ref()).map(|login| format!(" --login {:?}", login.user));
                Some(format!(
                    "{sender}: {host}:{port}{tls}{}",
                    user.unwrap_or_default()
                ))
            };
        }

        /// Removes the relay host of a sender.
        RelayRemove { sender: RelaySender } => {
            operation: write "relay-remove" in Sending;
            call: relay_remove -> (RelayInfo, bool, Option<String>);
            reply: Relay { relay, changed, warning } => (relay, changed, warning);
            subject: Some(sender.to_string());
        }

        /// Lists the relay hosts.
        RelayList => {
            operation: read "relay-list" in Sending;
            call: relay_list -> (Vec<RelayInfo>, u64);
            reply: RelayList { relays, omitted } => (relays, omitted);
            permission: SiteLookup;
        }
    }
}

/// Reply to a [`SendingRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum SendingReply {
    /// Limits in effect for an account, a domain or the site.
    Limits {
        owner: ScriptOwner,
        limits: Box<PerLimit<LimitInfo>>,
        hold: Option<HoldInfo>,
        changed: bool,
    },
    /// Accounts, domains and the site, if they have their own limits. `omitted` counts the entries
    /// that do not fit in the reply.
    LimitList { owners: Vec<OwnerLimits>, omitted: u64 },
    /// The hold on an account's outbound mail; after a release, the hold that was lifted.
    Hold { user: Address, hold: Option<HoldInfo>, changed: bool },
    /// Holds on the outbound mail of accounts, oldest first.
    HoldList { holds: Vec<HoldInfo>, omitted: u64 },
    /// A relay host that was set or removed.
    Relay {
        relay: RelayInfo,
        changed: bool,
        /// Warning that the sender may be misspelled.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        warning: Option<String>,
    },
    /// Relay hosts.
    RelayList { relays: Vec<RelayInfo>, omitted: u64 },
}

/// One value for each hourly limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, schemars(rename = "PerLimit_{T}"))]
pub struct PerLimit<T> {
    /// Messages per hour above which submission is deferred.
    pub messages: T,
    /// Recipients per hour above which submission is deferred.
    pub recipients: T,
    /// Remote recipients per hour above which outbound mail is held.
    pub hold_recipients: T,
    /// Bounces per hour above which outbound mail is held.
    pub hold_bounces: T,
}

/// New setting of a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LimitChange {
    /// Inherits the limit from the domain, the site or the configuration file.
    Inherit,
    /// Sets the limit; zero is unlimited.
    PerHour(u64),
}

/// A limit in effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LimitInfo {
    /// Limit for each account; `None` if unlimited.
    pub per_hour: Option<u64>,
    /// Origin of the limit: `account`, `domain`, `site`, `default`, or the name of a site setting.
    pub set_by: String,
    /// Cluster-wide usage in the current hour; set only for the limits of an account.
    pub count: Option<u64>,
}

/// Limits that are set for an account, a domain or the site. `None` inherits a limit, and zero is
/// unlimited.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OwnerLimits {
    pub owner: ScriptOwner,
    pub limits: PerLimit<Option<u64>>,
}

/// A hold on an account's outbound mail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HoldInfo {
    pub user: Address,
    /// Cause of the hold: `spike`, `bounces` or `manual`.
    pub cause: String,
    /// The counts that caused the hold, or the administrator's reason.
    pub reason: String,
    /// Start of the hold (RFC 3339).
    pub since: String,
    /// Domain whose role placed the hold, and may end it; `None` for a hold of the site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<Domain>,
}

/// Sender whose mail is routed through a relay host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum RelaySender {
    /// Mail with this envelope sender.
    Address(Address),
    /// Mail of this account, with any envelope sender.
    Account(Address),
    /// Mail with an envelope sender in this domain.
    Domain(Domain),
}

/// TLS policy for a relay host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum RelayTlsPolicy {
    /// DANE if the host supports it, otherwise opportunistic TLS
    Policy,
    /// No TLS
    Never,
    /// TLS with any certificate
    Encrypted,
    /// TLS with a valid certificate for the host's name
    Verified,
}

/// Credentials for a relay host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RelayLogin {
    pub user: String,
    pub password: Secret,
}

/// A sender's relay host, without its password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RelayInfo {
    pub sender: RelaySender,
    /// Host name or address literal.
    pub host: Domain,
    pub port: u16,
    pub tls: RelayTlsPolicy,
    /// User name for SMTP AUTH.
    pub user: Option<String>,
}

impl<T> PerLimit<T> {
    /// Returns the values in the order of the fields, each with the name of its option.
    pub fn named(&self) -> [(&'static str, &T); 4] {
        [
            ("messages", &self.messages),
            ("recipients", &self.recipients),
            ("hold-recipients", &self.hold_recipients),
            ("hold-bounces", &self.hold_bounces),
        ]
    }
}

impl<T> From<[T; 4]> for PerLimit<T> {
    fn from([messages, recipients, hold_recipients, hold_bounces]: [T; 4]) -> PerLimit<T> {
        PerLimit { messages, recipients, hold_recipients, hold_bounces }
    }
}

impl FromStr for LimitChange {
    type Err = String;

    fn from_str(text: &str) -> Result<LimitChange, String> {
        let lower = text.trim().to_lowercase();
        match lower.strip_suffix("/h").unwrap_or(&lower) {
            "inherit" | "default" => Ok(LimitChange::Inherit),
            "none" | "unlimited" | "off" => Ok(LimitChange::PerHour(0)),
            number => match number.replace([',', '_'], "").parse() {
                Ok(0) => Err(
                    "0 is ambiguous: use `none` for no limit, or `mailrook queue hold --account \
                     ADDRESS --ongoing` to stop an account's mail"
                        .to_owned(),
                ),
                Ok(limit) => Ok(LimitChange::PerHour(limit)),
                Err(_) => Err("expected a number per hour, `none` or `inherit`".to_owned()),
            },
        }
    }
}

impl fmt::Display for LimitChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LimitChange::Inherit => f.write_str("inherit"),
            LimitChange::PerHour(0) => f.write_str("none"),
            LimitChange::PerHour(limit) => write!(f, "{limit}"),
        }
    }
}

impl fmt::Display for RelaySender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RelaySender::Address(address) => write!(f, "address {address}"),
            RelaySender::Account(address) => write!(f, "account {address}"),
            RelaySender::Domain(domain) => write!(f, "domain {domain}"),
        }
    }
}

impl fmt::Display for RelayTlsPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RelayTlsPolicy::Policy => "policy",
            RelayTlsPolicy::Never => "never",
            RelayTlsPolicy::Encrypted => "encrypted",
            RelayTlsPolicy::Verified => "verified",
        })
    }
}
