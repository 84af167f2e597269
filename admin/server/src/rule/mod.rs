//! Handlers for access rules.

mod alias_senders;
mod dry_run;
mod info;

use std::{collections::HashSet, time::Duration};

use futures::future::BoxFuture;
use mailrook_admin_api::{
    AdminReply, NewRule, RuleChange, RuleInfo, RuleReply, RuleRequest, RuleScope,
};
use mailrook_rules::{Action, Origin, Rule, forget_hits, read_hits};
use mailrook_shared_state::policies::{self as policies, Stored};
use mailrook_store_api::meta::{MetaRefusal, POLICY_CHANGES_MAX, PolicyChange, PolicySubject};
use mailrook_types::Timestamp;

use self::info::{ScopeNames, parse_conditions, rule_info, stored_action};
use super::{
    access::DomainScope,
    request_handler::{AdminError, AdminResult, PAGE, RequestHandler},
};

/// Characters of a rule id: digits and letters, without `i`, `l`, `o` and `u`, which are misread.
const ID_ALPHABET: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";

/// Length of an id. With 40 random bits, the probability of a collision among 10,000 rules is 1 in
/// 20,000.
const ID_LEN: usize = 8;

/// Longest lifetime of a rule that expires, which keeps its date printable.
const LIFETIME_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);

impl RequestHandler {
    pub(super) async fn handle_rule(&self, request: RuleRequest) -> AdminResult {
        let reply = match request {
            RuleRequest::Add { rule } => self.add_rule(*rule).await?,
            RuleRequest::List { scope, after } => {
                RuleReply::Rules { rules: self.list_rules(&scope, after).await? }
            }
            RuleRequest::Remove { ids } => self.remove_rules(&ids).await?,
            RuleRequest::Test { message } => self.test_rules(&DomainScope::SITE, *message).await?,
            RuleRequest::AliasSenders { alias, senders } => {
                self.alias_senders(&alias, &senders).await?
            }
        };
        Ok(AdminReply::Rule { rule_reply: Box::new(reply) })
    }

    /// Deletes the rules that have expired.
    pub fn remove_expired_rules(&self) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move {
            let mut rules = policies::list::<Rule>(&*self.directory, None).await?;
            let now = Timestamp::now();
            rules.retain(|rule| rule.value.has_expired(now));
            for batch in rules.chunks(POLICY_CHANGES_MAX) {
                self.delete_rules(batch).await?;
            }
            Ok(())
        })
    }

    async fn add_rule(&self, new: NewRule) -> Result<RuleReply, AdminError> {
        let mut rule = checked_rule(&new)?;
        let owner = self.rule_owner(&new.scope).await?;
        let (key, directory) = (rule.key(owner.clone()), &*self.directory);
        let before = policies::get::<Rule>(directory, key.clone()).await?;
        if let Some(before) = &before {
            rule.id.clone_from(&before.value.id);
            // Only a rule from before a rename follows the account, and a new action is a new decision.
            if before.value.action == rule.action && !before.value.has_expired(rule.created) {
                rule.created = before.value.created;
            }
        }
        let was_enforced = before.as_ref().is_some_and(|of| of.value.enforced);
        let lapse = (was_enforced && !rule.enforced).then(|| {
            "the rule is no longer enforced, so domains and accounts can override it; to enforce \
             it, add it again with --enforced"
                .to_owned()
        });
        let warnings = lapse.into_iter().chain(self.rule_warning(&rule).await?);
        let warnings = warnings.chain(self.alias_warning(&rule).await?);
        let of = &rule.conditions;
        let needs_checks = of.origin != Origin::Submitted
            && (of.client.is_some() || (rule.action == Action::Allow && of.sender.is_some()));
        let warnings = warnings.chain(self.trusted_warning().filter(|_| needs_checks));
        let warning = warnings.reduce(|first, second| format!("{first}. Also, {second}"));
        let scope = ScopeNames::default().of(directory, &owner).await?;
        let change = PolicyChange {
            version_before: Some(before.as_ref().map_or(0, |before| before.version)),
            ..policies::put(key, &rule)
        };
        let changed = self.change_rule_records(vec![change]).await?;
        Ok(RuleReply::Added {
            change: match (before, changed) {
                (None, _) => RuleChange::Added,
                (Some(_), true) => RuleChange::Changed,
                (Some(_), false) => RuleChange::Unchanged,
            },
            rule: Box::new(rule_info(&rule, scope)),
            warning,
        })
    }

    /// Warns that some mail has neither an authenticated sender nor an original client.
    fn trusted_warning(&self) -> Option<String> {
        let text = "mail from an unfiltered [[smtp_client]] has no authenticated sender or \
                    original client to match; for a gateway, set gateway = true";
        self.host.has_trusted_hosts().then(|| text.to_owned())
    }

    /// Warns that an enforced rule against an alias leaves its targets reachable.
    async fn alias_warning(&self, rule: &Rule) -> Result<Option<String>, AdminError> {
        let named = rule.conditions.recipient.as_ref().and_then(|one| one.address());
        let Some(address) = named.filter(|_| rule.enforced && rule.action != Action::Allow) else {
            return Ok(None);
        };
        let is_alias = !self.directory.traversed_aliases(&address).await?.is_empty();
        Ok(is_alias.then(|| {
            format!(
                "{address} leads to other addresses, whose own mail this rule does not cover; to \
                 cover all mail for an account, name the account"
            )
        }))
    }

    /// Warns of a rule that probably does not match the mail that it was meant for.
    async fn rule_warning(&self, rule: &Rule) -> Result<Option<String>, AdminError> {
        let of = &rule.conditions;
        if of.origin != Origin::Inbound {
            return Ok(None);
        }
        let hint = "this rule does not apply to mail that users send; for that, add it with \
                    --origin submitted or --origin any";
        if let Some(domain) = of.recipient.as_ref().and_then(|one| one.domain())
            && !self.directory.has_domain(&domain).await?
        {
            return Ok(Some(format!("{domain} is not a local domain, and {hint}")));
        }
        if let Some(domain) = of.sender.as_ref().and_then(|one| one.domain())
            && self.directory.has_domain(&domain).await?
        {
            return Ok(Some(format!("{domain} is a local domain, and {hint}")));
        }
        Ok(None)
    }

    pub(super) async fn list_rules(
        &self,
        scope: &RuleScope,
        after: Option<String>,
    ) -> Result<Vec<RuleInfo>, AdminError> {
        let owner = Some(self.rule_owner(scope).await?);
        let owner = owner.filter(|owner| *owner != PolicySubject::Site);
        let mut found = policies::list::<Rule>(&*self.directory, owner).await?;
        found.retain(|rule| after.as_ref().is_none_or(|after| rule.value.id > *after));
        found.sort_by(|a, b| a.value.id.cmp(&b.value.id));
        found.truncate(PAGE as usize);
        let mut rules = self.describe_rules(&found).await?;
        // The rules matter more than their counts.
        if !rules.is_empty()
            && let Ok(all) = read_hits(&*self.tables).await
        {
            for rule in &mut rules {
                let hits = all.get(&rule.id).copied().unwrap_or_default();
                (rule.hits, rule.last_hit) = (Some(hits.count), hits.last.map(Timestamp::rfc3339));
            }
        }
        Ok(rules)
    }

    async fn remove_rules(&self, ids: &[String]) -> Result<RuleReply, AdminError> {
        let ids: HashSet<String> = ids.iter().map(|id| id.trim().to_lowercase()).collect();
        let mut found = policies::list::<Rule>(&*self.directory, None).await?;
        found.retain(|rule| ids.contains(&rule.value.id));
        let is_known = |id: &&String| found.iter().any(|rule| rule.value.id == **id);
        if let Some(unknown) = ids.iter().find(|id| !is_known(id)) {
            return Err(AdminError::Refused(format!(
                "there is no rule {unknown:?}, so nothing was removed; `mailrook rule list` shows the ids"
            )));
        }
        let removed = self.describe_rules(&found).await?;
        self.delete_rules(&found).await?;
        Ok(RuleReply::Removed { removed })
    }

    async fn delete_rules(&self, rules: &[Stored<Rule>]) -> Result<(), AdminError> {
        self.change_rule_records(rules.iter().map(deletion).collect()).await?;
        let ids: Vec<String> = rules.iter().map(|rule| rule.value.id.clone()).collect();
        // Leftover counts expire by themselves.
        let _ = forget_hits(&*self.tables, &ids).await;
        Ok(())
    }

    /// Applies all changes or none, and returns true if any had an effect.
    async fn change_rule_records(&self, changes: Vec<PolicyChange>) -> Result<bool, AdminError> {
        match policies::change(&*self.directory, changes).await? {
            Ok(changed) => Ok(changed.contains(&true)),
            Err(MetaRefusal::EpochChanged { .. }) => Err(AdminError::Unavailable(
                "another command made a change at the same time; try again".to_owned(),
            )),
            Err(refusal) => Err(refusal.into()),
        }
    }

    async fn describe_rules(&self, rules: &[Stored<Rule>]) -> Result<Vec<RuleInfo>, AdminError> {
        let (mut names, mut described) = (ScopeNames::default(), Vec::new());
        for rule in rules {
            let scope = names.of(&*self.directory, &rule.key.owner).await?;
            described.push(rule_info(&rule.value, scope));
        }
        Ok(described)
    }

    async fn rule_owner(&self, scope: &RuleScope) -> Result<PolicySubject, AdminError> {
        match (&scope.domain, &scope.account) {
            (None, None) => Ok(PolicySubject::Site),
            (Some(domain), None) if self.directory.has_domain(domain).await? => {
                let domain = self.directory.canonical_domain(domain).await?;
                Ok(PolicySubject::Domain(domain))
            }
            (Some(domain), None) => Err(AdminError::Refused(format!(
                "{domain} is not a local domain; for mail from it, use --sender {domain}"
            ))),
            (None, Some(account)) => {
                let account = self.directory.canonical_address(account).await?;
                let record = self.known_account(&account).await?;
                Ok(PolicySubject::Account(record.id))
            }
            (Some(_), Some(_)) => Err(AdminError::Invalid(
                "a rule belongs to a domain or to an account, not to both".to_owned(),
            )),
        }
    }
}

/// Converts a new rule to its stored form, with the checks that need no directory.
pub(crate) fn checked_rule(new: &NewRule) -> Result<Rule, AdminError> {
    let now = Timestamp::now();
    let lifetime = new.expires_in_seconds.map(Duration::from_secs);
    if lifetime.is_some_and(|lifetime| lifetime.is_zero() || lifetime > LIFETIME_MAX) {
        let text =
            "a rule's lifetime must be between one second and 100 years; omit it for no expiry";
        return Err(AdminError::Invalid(text.to_owned()));
    }
    let given = |text: Option<String>| text.filter(|text| !text.trim().is_empty());
    let rule = Rule {
        id: new_id()?,
        conditions: parse_conditions(&new.conditions).map_err(AdminError::Invalid)?,
        action: stored_action(new.action),
        expires: lifetime.map(|lifetime| now.saturating_add(lifetime)),
        comment: given(new.comment.clone()),
        message: given(new.message.clone()),
        created: now,
        enforced: new.enforced,
    };
    rule.check().map_err(AdminError::Invalid)?;
    if rule.enforced && new.scope != RuleScope::default() {
        let text = "only a rule of the site can be enforced; to limit it to a domain or an \
                    account, use a recipient condition";
        return Err(AdminError::Invalid(text.to_owned()));
    }
    Ok(rule)
}

/// Deletes a record unless it has changed since it was read.
fn deletion<P>(record: &Stored<P>) -> PolicyChange {
    PolicyChange { version_before: Some(record.version), ..policies::delete(record.key.clone()) }
}

fn new_id() -> Result<String, AdminError> {
    let mut bytes = [0; ID_LEN];
    getrandom::fill(&mut bytes).map_err(|error| AdminError::Internal(error.to_string()))?;
    let character = |byte: u8| char::from(ID_ALPHABET[usize::from(byte) % ID_ALPHABET.len()]);
    Ok(bytes.into_iter().map(character).collect())
}
