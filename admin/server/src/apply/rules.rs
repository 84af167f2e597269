//! Plans the changes of access rules.

use mailrook_admin_api::{NewRule, RuleRequest, RuleScope};
use mailrook_rules::{ClientPattern, HeaderPattern, MailboxPattern, Rule};
use mailrook_shared_state::policies;
use mailrook_store_api::meta::{MetaRefusal, PolicySubject};
use mailrook_types::{Address, Domain};

use super::planner::{Planner, Refusal};
use crate::rule::checked_rule;

impl Planner {
    pub(super) fn plan_rule(&mut self, new: &NewRule) -> Result<(), Refusal> {
        let (owner, scope) = self.rule_owner(&new.scope)?;
        let of = &new.conditions;
        self.check_pattern("sender", of.sender.as_deref(), MailboxPattern::parse)?;
        self.check_pattern("client", of.client.as_deref(), ClientPattern::parse)?;
        self.check_pattern("recipient", of.recipient.as_deref(), MailboxPattern::parse)?;
        self.check_pattern("header", of.header.as_deref(), HeaderPattern::parse)?;
        self.key = None;
        let rule = checked_rule(new)?;
        let name = format!("the rule of {scope} for {}", rule.conditions);
        self.claim(&name)?;
        let key = rule.key(owner);
        let verb = match self.policy::<Rule>(&key)? {
            Some(present) if has_same_settings(&present, &rule) => return Ok(()),
            Some(_) => "change",
            None => "add",
        };
        self.change_policy(policies::put(key, &rule))?;
        let call = RuleRequest::add(Box::new(new.clone()));
        self.add_step(format!("{verb} {name}: {}", rule.action), &call.request)
    }

    /// Reports an invalid pattern at its own key.
    fn check_pattern<T>(
        &mut self,
        key: &'static str,
        text: Option<&str>,
        parse: fn(&str) -> Result<T, String>,
    ) -> Result<(), Refusal> {
        self.key = Some(key);
        text.map(parse).transpose()?;
        Ok(())
    }

    /// Returns the owner of a rule, and its name.
    fn rule_owner(&mut self, scope: &RuleScope) -> Result<(PolicySubject, String), Refusal> {
        match (&scope.domain, &scope.account) {
            (None, None) => Ok((PolicySubject::Site, "the site".to_owned())),
            (Some(domain), None) => {
                self.key = Some("domain");
                let domain = self.primary_domain(domain)?;
                Ok((PolicySubject::Domain(domain.clone()), domain.to_string()))
            }
            (None, Some(address)) => {
                self.key = Some("account");
                let (local, domain) =
                    (address.local.clone(), self.primary_domain(&address.domain)?);
                let record = self.known_account(&Address { local, domain })?;
                Ok((PolicySubject::Account(record.id), record.address.to_string()))
            }
            _ => Err("a rule belongs to a domain or to an account, not to both".into()),
        }
    }

    fn primary_domain(&self, name: &Domain) -> Result<Domain, Refusal> {
        let record = self.draft.domain(name)?;
        let record = record.ok_or_else(|| MetaRefusal::NoSuchDomain(name.clone()))?;
        Ok(record.alias_of.unwrap_or(record.domain))
    }
}

fn has_same_settings(a: &Rule, b: &Rule) -> bool {
    (a.action, a.enforced, a.expires) == (b.action, b.enforced, b.expires)
        && (&a.comment, &a.message) == (&b.comment, &b.message)
}
