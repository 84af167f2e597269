//! Search for the rules, settings and shared scripts that name a domain, which no rename rewrites.

use std::collections::BTreeSet;

use mailrook_policies as policies;
use mailrook_rules::{AliasSenders, Rule};
use mailrook_sender::SenderRelay;
use mailrook_store_api::meta::PolicySubject;
use mailrook_types::Domain;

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
}

/// True if `text` has the domain as a whole name, and not as a part of another.
fn names_domain(text: &str, domain: &Domain) -> bool {
    let mut names = text.split(|c: char| !c.is_alphanumeric() && !"-._".contains(c));
    names.any(|name| Domain::parse(name.trim_matches('.')).is_ok_and(|name| name == *domain))
}
