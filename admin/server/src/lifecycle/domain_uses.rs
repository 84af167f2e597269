//! Search for the rules, settings and shared scripts that name a domain, which no rename rewrites.

use std::collections::BTreeSet;

use mailrook_directory::former_addresses::FormerIndex;
use mailrook_rules::{AliasSenders, MailboxPattern, Rule};
use mailrook_sender::SenderRelay;
use mailrook_shared_state::policies;
use mailrook_store_api::meta::PolicySubject;
use mailrook_types::{Address, Domain, Timestamp};

use crate::request_handler::{AdminError, RequestHandler};

/// Maximum number of uses that are described.
const DESCRIBED_MAX: usize = 50;

impl RequestHandler {
    /// Describes what names `domain`, one line each.
    pub(super) async fn describe_domain_uses(
        &self,
        domain: &Domain,
    ) -> Result<Vec<String>, AdminError> {
        let (directory, holds) = (&*self.directory, self.address_holds());
        let mut users = BTreeSet::new();
        let mut check = |text: &str, user: String| {
            if names_domain(text, domain) {
                users.insert(user);
            }
        };
        for rule in policies::list::<Rule>(directory, None).await? {
            check(&rule.value.conditions.to_string(), format!("the rule {}", rule.value.id));
        }
        for senders in policies::list::<AliasSenders>(directory, None).await? {
            if let PolicySubject::Alias(alias) = &senders.key.owner {
                for pattern in &senders.value.patterns {
                    check(&pattern.to_string(), format!("the sender restriction of {alias}"));
                }
            }
        }
        for relay in policies::list::<SenderRelay>(directory, None).await? {
            check(&relay.key.name, format!("the relay host of {}", relay.key.name));
        }
        for (name, address) in holds.in_configuration().await? {
            check(address.domain.as_str(), format!("the setting {name}"));
        }
        for rule in &holds.node.rewrites {
            check(&rule.to.to_string(), "the setting rewrite".to_owned());
        }
        if let Some(default) = &holds.login_domain {
            check(default.as_str(), "the setting login.default_domain".to_owned());
        }
        for (owner, user) in holds.shared_script_owners().await? {
            for script in self.sieve.shared_scripts(owner.as_ref()).await? {
                check(&String::from_utf8_lossy(&script.text), user.clone());
            }
        }
        let mut lines = Vec::from_iter(users.iter().map(|user| format!("{user} names {domain}")));
        if lines.len() > DESCRIBED_MAX {
            let more = lines.split_off(DESCRIBED_MAX).len();
            lines.push(format!("and {more} more"));
        }
        Ok(lines)
    }

    /// Describes the rules that cover accounts through addresses that they had in the alias domain
    /// `alias`. Its removal would end them, even those that name the primary domain.
    pub(super) async fn describe_inherited_rules(
        &self,
        alias: &Domain,
    ) -> Result<Vec<String>, AdminError> {
        let directory = &*self.directory;
        let mut records = self.address_holds().former_addresses().await?;
        records.retain(|record| record.value.address.domain == *alias);
        let (mut lines, now) = (BTreeSet::new(), Timestamp::now());
        if records.is_empty() {
            return Ok(Vec::new());
        }
        let index = FormerIndex::cache().get(directory).await?;
        let delimiters = directory.recipient_delimiters().await?;
        for stored in policies::list::<Rule>(directory, None).await? {
            let rule = stored.value;
            let named = rule.conditions.recipient.as_ref().and_then(MailboxPattern::address);
            let Some(named) = named.filter(|_| !rule.has_expired(now)) else { continue };
            let mut users = delimiters.users(&named);
            users.push(named);
            let is_named = |name: &Address| users.contains(name);
            for record in &records {
                if users.iter().any(|user| user.local == record.value.address.local)
                    && let PolicySubject::Account(id) = record.key.owner
                    && let Some(account) = directory.account_by_id(id).await?
                {
                    let to = &account.address;
                    for name in index.of_account(directory, id, to, to, &is_named).await? {
                        if rule.created <= name.until {
                            let former = name.address;
                            lines.insert(format!("the rule {} covers {to} as {former}", rule.id));
                        }
                    }
                }
            }
        }
        Ok(Vec::from_iter(lines.into_iter().take(DESCRIBED_MAX)))
    }
}

/// True if `text` has the domain as a whole name, and not as a part of another.
fn names_domain(text: &str, domain: &Domain) -> bool {
    let mut names = text.split(|c: char| !c.is_alphanumeric() && !"-._".contains(c));
    names.any(|name| Domain::parse(name.trim_matches('.')).is_ok_and(|name| name == *domain))
}
