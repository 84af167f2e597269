//! Access rules, and the senders who may send mail to an alias.

use std::net::IpAddr;

use mailrook_types::{Address, Domain};
use serde::{Deserialize, Serialize};

use crate::{Permission, Target, operation::operations};

operations! {
    command: "rule" => Rule;
    replies: RuleReply in Rule { rule_reply } => *rule_reply;

    /// Request about access rules. Patterns are sent unparsed, as the administrator typed them.
    pub enum RuleRequest {
        /// Adds a rule, or updates the existing rule with the same scope and conditions.
        Add { rule: Box<NewRule> } => {
            operation: write "add" in Rules;
            call: add -> (RuleChange, Box<RuleInfo>, Option<String>);
            reply: Added { change, rule, warning } => (change, rule, warning);
            permission: Manage;
            targets: match rule.scope == RuleScope::default() {
                true => vec![Target::Site],
                false => rule.scope.targets(),
            };
            subject: Some(rule.subject());
        }

        /// Lists rules in ID order: all rules, or those of a given domain or account.
        List {
            #[serde(default)]
            scope: RuleScope,
            #[serde(default)]
            after: Option<String>,
        } => {
            operation: read "list" in Rules;
            call: list -> Vec<RuleInfo>;
            reply: Rules { rules } => rules;
            permission: Lookup;
            targets: scope.targets();
            next_page: Rules { rules } => *after = Some(rules.last()?.id.clone());
        }

        /// Removes the given rules. If any ID is unknown, no rule is removed.
        Remove { ids: Vec<String> } => {
            operation: write "remove" in Rules;
            call: remove -> Vec<RuleInfo>;
            reply: Removed { removed } => removed;
            permission: Manage;
            targets: [Target::Rules(ids)];
            subject: Some(format!("{ids:?}"));
        }

        /// Reports which rules would apply to a message.
        Test { message: Box<RuleTestMessage> } => {
            operation: read "test" in Rules;
            call: test -> (Option<String>, bool, Vec<RuleTestDestination>, usize);
            reply: Tested { alias_refusal, rejected_at_rcpt, destinations, omitted } =>
                (alias_refusal, rejected_at_rcpt, destinations, omitted);
            permission: Lookup;
            targets:
                Target::Subject(&message.recipient).and(message.login.iter().map(Target::Subject));
        }

        /// Replaces the senders who may send mail to an alias; if the list is empty, only returns the
        /// current ones.
        AliasSenders {
            alias: Address,
            #[serde(default)]
            senders: Vec<String>,
        } => {
            operation: write "alias-senders" in Rules;
            call: alias_senders -> (Address, Vec<String>, bool, Option<String>);
            reply: AliasSenders { alias, senders, changed, warning } => (alias, senders, changed, warning);
            permission: Lookup;
            targets: Target::Subject(alias).and(senders.iter().map(|entry| Target::Senders(entry)));
            audit: !senders.is_empty();
            subject: Some(format!("{alias}: {senders:?}"));
            log_name: "alias-senders";
            argument_permission: (!senders.is_empty())
                .then_some((Permission::Manage, "changing the senders of an alias"));
        }
    }
}

/// Recipients that a rule applies to; the whole site if neither field is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RuleScope {
    pub domain: Option<Domain>,
    pub account: Option<Address>,
}

/// Conditions of a rule, all of which must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct RuleConditions {
    pub sender: Option<String>,
    pub client: Option<String>,
    pub recipient: Option<String>,
    pub header: Option<String>,
    pub origin: RuleOrigin,
}

/// Source of the mail that a rule applies to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum RuleOrigin {
    /// Mail from other servers
    #[default]
    Inbound,
    /// Mail from users, devices and local programs
    Submitted,
    /// All mail
    Any,
}

/// Treatment of the mail that a rule matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum RuleAction {
    /// Refuse the mail in the SMTP session
    Reject,
    /// Bypass greylisting, block lists and the spam score
    Allow,
    /// Deliver to Junk
    Junk,
    /// Accept the mail and drop it
    Discard,
    /// Keep the mail in the queue until it is released
    Hold,
}

/// Rule to add.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewRule {
    #[serde(default)]
    pub scope: RuleScope,
    pub conditions: RuleConditions,
    pub action: RuleAction,
    pub expires_in_seconds: Option<u64>,
    pub comment: Option<String>,
    /// SMTP reply text for a reject rule.
    pub message: Option<String>,
    /// True for a rule of the site that the rules of domains and accounts cannot override.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub enforced: bool,
}

/// Message to test the rules against.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RuleTestMessage {
    /// Envelope sender; `None` for the null sender.
    pub sender: Option<Address>,
    pub recipient: Address,
    pub client: Option<IpAddr>,
    /// Header fields. If `From` is missing, it defaults to the envelope sender.
    #[serde(default)]
    pub headers: Vec<String>,
    /// True if SPF or DKIM authenticates the envelope sender and the `From` address.
    #[serde(default)]
    pub proven: bool,
    /// Account that submits the message; `None` for inbound mail.
    pub login: Option<Address>,
}

/// Reply to a [`RuleRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum RuleReply {
    /// Result of adding a rule.
    Added { change: RuleChange, rule: Box<RuleInfo>, warning: Option<String> },
    /// Page of rules.
    Rules { rules: Vec<RuleInfo> },
    /// Rules that were removed.
    Removed { removed: Vec<RuleInfo> },
    /// Result of testing the rules against a message.
    Tested {
        /// Reason why an alias refuses the sender, whatever the rules say.
        alias_refusal: Option<String>,
        /// True if the rules reject the recipient before the message data.
        rejected_at_rcpt: bool,
        destinations: Vec<RuleTestDestination>,
        /// Number of additional destinations that are not listed.
        omitted: usize,
    },
    /// Senders who may send mail to an alias.
    AliasSenders {
        alias: Address,
        senders: Vec<String>,
        changed: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        warning: Option<String>,
    },
}

/// Effect of adding a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum RuleChange {
    Added,
    Changed,
    Unchanged,
}

/// An access rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RuleInfo {
    pub id: String,
    #[serde(deserialize_with = "crate::known_fields::deserialize")]
    pub scope: RuleScope,
    #[serde(deserialize_with = "crate::known_fields::deserialize")]
    pub conditions: RuleConditions,
    /// One-line description of the rule's conditions.
    pub description: String,
    pub action: RuleAction,
    pub expires: Option<String>,
    pub expired: bool,
    /// True if the rule takes precedence over all rules that are not enforced.
    #[serde(default)]
    pub enforced: bool,
    pub comment: Option<String>,
    pub message: Option<String>,
    pub created: String,
    /// Number of times that the rule was applied. Set only in listings, and only if the counts can
    /// be read.
    pub hits: Option<u64>,
    pub last_hit: Option<String>,
}

/// Result of a rule test for one destination: an account or a remote address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RuleTestDestination {
    pub address: Address,
    /// Action of the deciding rule; `None` if no rule applies.
    pub action: Option<RuleAction>,
    /// ID of the deciding rule, even if the caller's role may not see that rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule_id: Option<String>,
    /// Matching rules, in order of precedence.
    pub matches: Vec<RuleTestMatch>,
}

/// Rule that matches the test message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RuleTestMatch {
    pub rule: RuleInfo,
    pub decides: bool,
    /// Reason why the rule takes effect, or why it does not.
    pub reason: String,
}

impl RuleAction {
    /// Name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            RuleAction::Reject => "reject",
            RuleAction::Allow => "allow",
            RuleAction::Junk => "junk",
            RuleAction::Discard => "discard",
            RuleAction::Hold => "hold",
        }
    }
}

impl RuleScope {
    /// Returns the name of the scope: the account's address, the domain, or `site`.
    pub fn name(&self) -> String {
        match (&self.account, &self.domain) {
            (Some(account), _) => account.to_string(),
            (None, Some(domain)) => domain.to_string(),
            (None, None) => "site".to_owned(),
        }
    }
}

impl RuleScope {
    fn targets(&self) -> Vec<Target<'_>> {
        let account = self.account.iter().map(Target::Subject);
        self.domain.iter().map(Target::Domain).chain(account).collect()
    }
}

impl NewRule {
    fn subject(&self) -> String {
        let of = &self.conditions;
        let mut text = format!("{}: {}", self.scope.name(), self.action.name());
        for (name, pattern) in [
            ("sender", &of.sender),
            ("client", &of.client),
            ("recipient", &of.recipient),
            ("header", &of.header),
        ] {
            text.extend(pattern.iter().map(|pattern| format!(" {name} {pattern:?}")));
        }
        text += match of.origin {
            RuleOrigin::Inbound => "",
            RuleOrigin::Submitted => " origin submitted",
            RuleOrigin::Any => " origin any",
        };
        text.extend((self.expires_in_seconds).map(|seconds| format!(" expires {seconds}s")));
        text.extend(self.enforced.then_some(" enforced"));
        text
    }
}
