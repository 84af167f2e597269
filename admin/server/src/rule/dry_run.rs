//! `rule test`: evaluates the access rules for a hypothetical message, without counting hits.

use std::collections::HashMap;

use mailrook_admin_api::{RuleReply, RuleTestDestination, RuleTestMatch, RuleTestMessage};
use mailrook_directory::former_addresses::FormerIndex;
use mailrook_directory::subaddress::{canonical_recipient, subaddress_owner, subaddress_owners};
use mailrook_rules::{
    AliasAccess, AliasPaths, AliasRestrictions, AliasSender, Destination, Envelope,
    FormerRecipients, RuleIndex, RuleMatch, RuleMatcher, SenderProof,
};
use mailrook_shared_state::policies;
use mailrook_smtp_server::header_authors;
use mailrook_store_api::meta::RecipientResolution;
use mailrook_types::{AccountId, Address, ReversePath, Timestamp};

use super::info::{ScopeNames, rule_info};
use crate::{AdminError, RequestHandler, access::DomainScope};

/// Maximum number of destinations in a reply, which keeps it readable.
const DESTINATIONS_MAX: usize = 200;

impl RequestHandler {
    /// Evaluates the rules for a test message. Lists and counts only the destinations in `scope`.
    pub(crate) async fn test_rules(
        &self,
        scope: &DomainScope,
        test: RuleTestMessage,
    ) -> Result<RuleReply, AdminError> {
        let (directory, recipient) = (&*self.directory, &test.recipient);
        let user = match &test.login {
            Some(login) => Some(self.known_account(login).await?),
            None => None,
        };
        let targets = self.test_targets(recipient, user.is_some()).await?;
        let canonical = canonical_recipient(directory, recipient).await?;
        let sender = (test.sender.clone()).map_or(ReversePath::Null, ReversePath::Address);
        let writer = match &user {
            Some(user) => AliasSender::User(user.id, &user.address),
            None => AliasSender::Remote(&sender),
        };
        let aliases = AliasRestrictions::default();
        let alias_refusal = match aliases.check(directory, recipient, writer).await? {
            AliasAccess::Denied(alias) => Some(format!("{alias} does not permit this sender")),
            AliasAccess::NeedsProof(alias) if !test.proven => {
                Some(format!("{alias} permits this sender only if SPF or DKIM authenticates it"))
            }
            AliasAccess::NeedsProof(_) | AliasAccess::Permitted => None,
        };
        let index = RuleIndex::new(policies::list(directory, None).await?);
        let envelope = Envelope {
            sender: &sender,
            login: user.as_ref().map(|user| &user.address),
            client: test.client,
            is_submitted: user.is_some(),
            now: Timestamp::now(),
        };
        let mut domains = HashMap::new();
        for (address, _) in &targets {
            domains.insert(&address.domain, address.domain.clone());
        }
        for (name, primary) in &mut domains {
            *primary = directory.canonical_domain(name).await?;
        }
        let paths = AliasPaths::find(&index, directory, recipient).await?;
        let cache = FormerIndex::cache();
        let resolved = Vec::from_iter(targets.iter().map(|(address, id)| (address, *id)));
        let former = FormerRecipients::find(&index, &cache, directory, recipient, &resolved);
        let former = Box::pin(former).await?;
        let mut all = Vec::with_capacity(targets.len());
        for (address, account) in &targets {
            all.push(Destination {
                recipient,
                canonical: &canonical,
                address,
                domain: &domains[&address.domain],
                account: *account,
                via: paths.to(address, *account),
                former: former.of(*account),
            });
        }
        let owner = match &test.sender {
            Some(sender) => subaddress_owner(directory, sender).await?,
            None => None,
        };
        let mut matcher = RuleMatcher::new(&index, envelope).with_sender_owner(owner.as_ref());
        let rejected_at_rcpt = all.iter().all(|to| matcher.early_rejection(*to).is_some());
        if !rejected_at_rcpt {
            let (header, mut authors) = test_header(&test)?;
            let owners = subaddress_owners(directory, authors.clone()).await?;
            authors.extend(owners.into_values());
            matcher = matcher.with_header(header.as_bytes(), &authors);
        }
        let proof = SenderProof {
            envelope: test.proven || user.is_some(),
            author: test.proven && user.is_none(),
        };
        all.retain(|to| scope.contains(&to.address.domain));
        let (mut names, mut destinations) = (ScopeNames::default(), Vec::new());
        for to in all.iter().take(DESTINATIONS_MAX) {
            let mut found = matcher.matches(*to);
            found.retain(|one| !rejected_at_rcpt || one.rule.conditions.header.is_none());
            let explained = self.explain_matches(to.address, &found, proof, &mut names);
            destinations.push(explained.await?);
        }
        Ok(RuleReply::Tested {
            alias_refusal,
            rejected_at_rcpt,
            omitted: all.len() - destinations.len(),
            destinations,
        })
    }

    /// Addresses and accounts that a recipient resolves to.
    async fn test_targets(
        &self,
        recipient: &Address,
        may_relay: bool,
    ) -> Result<Vec<(Address, Option<AccountId>)>, AdminError> {
        let why = match self.directory.resolve(recipient).await? {
            RecipientResolution::Local { accounts, elsewhere, external } => {
                let here = (accounts.into_iter()).map(|to| (to.address, Some(to.account)));
                let external = external.into_iter().map(|to| (to.address, to.account));
                let remote = elsewhere.into_iter().map(|to| (to, None));
                return Ok(here.chain(external).chain(remote).collect());
            }
            RecipientResolution::NotLocal if may_relay => {
                return Ok(vec![(recipient.clone(), None)]);
            }
            RecipientResolution::NotLocal => "is not local; for outbound mail, specify --account",
            RecipientResolution::NoSuchUser => "does not exist",
            RecipientResolution::TooManyTargets => "expands to too many addresses",
        };
        Err(AdminError::Refused(format!(
            "the recipient is refused before any rule applies: {recipient} {why}"
        )))
    }

    async fn explain_matches(
        &self,
        address: &Address,
        found: &[RuleMatch<'_>],
        proof: SenderProof,
        names: &mut ScopeNames,
    ) -> Result<RuleTestDestination, AdminError> {
        let deciding = found.iter().position(|one| one.holds(proof));
        let mut matches = Vec::with_capacity(found.len());
        for (at, one) in found.iter().enumerate() {
            let reason = match deciding.map(|at| found[at]) {
                _ if !one.holds(proof) => {
                    "neither SPF nor DKIM authenticates the sender".to_owned()
                }
                Some(winner) if deciding != Some(at) => {
                    format!("rule {} {}", winner.rule.id, winner.advantage_over(one))
                }
                _ if one.by_former_address => "matches a former address of the account".to_owned(),
                _ if one.by_envelope => "matches the envelope sender".to_owned(),
                _ if one.by_author => "matches the From header".to_owned(),
                _ => "matches".to_owned(),
            };
            let scope = names.of(&*self.directory, one.scope).await?;
            matches.push(RuleTestMatch {
                rule: rule_info(one.rule, scope),
                decides: deciding == Some(at),
                reason,
            });
        }
        Ok(RuleTestDestination {
            address: address.clone(),
            action: deciding.map(|at| matches[at].rule.action),
            rule_id: deciding.map(|at| found[at].rule.id.to_string()),
            matches,
        })
    }
}

/// Header of the test message, and its authors.
fn test_header(test: &RuleTestMessage) -> Result<(String, Vec<Address>), AdminError> {
    let mut header = String::new();
    for field in &test.headers {
        if !field.contains(':') {
            let text = format!("{field:?} is not a header field; use \"Subject: some text\"");
            return Err(AdminError::Invalid(text));
        }
        header += &format!("{}\r\n", field.trim());
    }
    if let (Some(sender), true) = (&test.sender, header_authors(header.as_bytes()).is_empty()) {
        header += &format!("From: {sender}\r\n");
    }
    let authors = header_authors(header.as_bytes());
    Ok((header, authors))
}
