//! `alias senders`: sets and reports the senders who may send mail to an alias.

use std::collections::{HashMap, HashSet};

use mailrook_admin_api::{AliasInfo, RuleReply};
use mailrook_directory::site_domain::default_aliases;
use mailrook_rules::{AliasSenders, MailboxPattern, NestedSenders};
use mailrook_shared_state::policies::{self as policies, Policy, Stored};
use mailrook_store_api::meta::{MetaRefusal, PolicyKey, PolicySubject};
use mailrook_types::Address;

use super::{deletion, info::ScopeNames};
use crate::{AdminError, RequestHandler};

const ANYONE: &str = "anyone";
const LOCAL: &str = "local";
const MEMBERS: &str = "members";

/// Maximum number of permitted senders for one alias. Each group costs a lookup at RCPT; a longer
/// list belongs in a group.
const ENTRIES_MAX: usize = 100;

impl RequestHandler {
    pub(super) async fn alias_senders(
        &self,
        alias: &Address,
        entries: &[String],
    ) -> Result<RuleReply, AdminError> {
        let Some(alias) = self.stored_alias(alias).await? else {
            return Err(MetaRefusal::NoSuchAlias(alias.clone()).into());
        };
        let (directory, owner) = (&*self.directory, PolicySubject::Alias(alias.clone()));
        let mut records = policies::list(directory, Some(owner.clone())).await?;
        let mut nested = policies::list::<NestedSenders>(directory, Some(owner.clone())).await?;
        let mut changed = false;
        if !entries.is_empty() {
            let wanted = self.parse_alias_senders(&owner, entries).await?;
            let obsolete = records.iter().filter(|old| !wanted.contains_key(&old.key));
            let mut changes: Vec<_> = obsolete.map(deletion).collect();
            changes.extend((wanted.into_iter()).map(|(key, value)| policies::put(key, &value)));
            // No sync maintains these for an unlinked group.
            if self.ldap_link(owner.clone()).await?.is_none() {
                changes.extend(nested.drain(..).map(|old| policies::delete(old.key)));
            }
            changed = !changes.is_empty() && self.change_rule_records(changes).await?;
            records = policies::list(directory, Some(owner)).await?;
        }
        let senders = self.describe_alias_senders(&records).await?;
        let warning = self.trusted_warning().filter(|_| senders.is_some());
        let note = "the restrictions of its nested LDAP groups apply too";
        let warning = match (warning, nested.is_empty()) {
            (warning, true) => warning,
            (Some(warning), false) => Some(format!("{note}; {warning}")),
            (None, false) => Some(note.to_owned()),
        };
        Ok(RuleReply::AliasSenders {
            alias,
            senders: senders.unwrap_or_else(|| vec![ANYONE.to_owned()]),
            changed,
            warning,
        })
    }

    /// Fills in the permitted senders of each restricted alias, and marks the default aliases.
    pub(crate) async fn with_alias_senders(
        &self,
        mut aliases: Vec<AliasInfo>,
    ) -> Result<Vec<AliasInfo>, AdminError> {
        let mut by_owner: HashMap<PolicySubject, Vec<Stored<AliasSenders>>> = HashMap::new();
        for record in policies::list(&*self.directory, None).await? {
            let of_owner = by_owner.entry(record.key.owner.clone());
            of_owner.or_default().push(record);
        }
        let defaults = default_aliases(&*self.directory).await?;
        for info in &mut aliases {
            info.is_default = defaults.contains(&info.alias.to_lowercase());
            if let Some(records) = by_owner.get(&PolicySubject::Alias(info.alias.clone())) {
                info.senders = self.describe_alias_senders(records).await?;
            }
        }
        Ok(aliases)
    }

    /// Returns the policy records for a list of permitted senders; none for `anyone`.
    async fn parse_alias_senders(
        &self,
        owner: &PolicySubject,
        entries: &[String],
    ) -> Result<HashMap<PolicyKey, AliasSenders>, AdminError> {
        let words = entries.iter().flat_map(|entry| entry.split(','));
        let words = words.map(|word| word.trim().to_lowercase());
        let mut words: Vec<String> = words.filter(|word| !word.is_empty()).collect();
        words.sort();
        if words == [ANYONE] {
            return Ok(HashMap::new());
        }
        if words.is_empty() || words.len() > ENTRIES_MAX || words.iter().any(|w| w == ANYONE) {
            return Err(AdminError::Invalid(format!(
                "specify either `anyone` alone, or 1 to {ENTRIES_MAX} of `local`, `members`, \
                 addresses and domains"
            )));
        }
        let (mut senders, mut targets) = (AliasSenders::default(), HashSet::new());
        for word in &words {
            match word.as_str() {
                LOCAL => senders.local = true,
                MEMBERS => senders.members = true,
                word => {
                    let pattern = parse_provable(word)?;
                    match self.local_sender(&pattern).await? {
                        Some(target) => targets.extend([target]),
                        None if senders.patterns.contains(&pattern) => {}
                        None => senders.patterns.push(pattern),
                    }
                }
            }
        }
        let key = |target: Option<PolicySubject>| PolicyKey {
            target,
            ..PolicyKey::of(AliasSenders::KIND, owner.clone())
        };
        let grant = |target| (key(Some(target)), AliasSenders::default());
        let grants = targets.into_iter().map(grant);
        Ok(grants.chain([(key(None), senders)]).collect())
    }

    /// Returns the account or alias that a pattern names, if it is a single local address.
    async fn local_sender(
        &self,
        pattern: &MailboxPattern,
    ) -> Result<Option<PolicySubject>, AdminError> {
        let Some(address) = pattern.address() else {
            return Ok(None);
        };
        if !self.directory.has_domain(&address.domain).await? {
            return Ok(None);
        }
        let address = self.directory.canonical_address(&address).await?;
        if let Some(account) = self.directory.account_by_address(&address).await? {
            return Ok(Some(PolicySubject::Account(account.id)));
        }
        match self.stored_alias(&address).await? {
            Some(group) => Ok(Some(PolicySubject::Alias(group))),
            None => Err(AdminError::Refused(format!(
                "{address} is in a local domain, but is neither an account nor an alias"
            ))),
        }
    }

    /// Returns the alias with exactly this address, spelled as in its directory record.
    async fn stored_alias(&self, address: &Address) -> Result<Option<Address>, AdminError> {
        let address = self.directory.canonical_address(address).await?;
        let passed = self.directory.traversed_aliases(&address).await?;
        let outermost = passed.into_iter().next();
        Ok(outermost.filter(|alias| alias.to_lowercase() == address.to_lowercase()))
    }

    /// Lists an alias's permitted senders in command-line syntax; `None` if anyone may send.
    async fn describe_alias_senders(
        &self,
        records: &[Stored<AliasSenders>],
    ) -> Result<Option<Vec<String>>, AdminError> {
        let Some(main) = records.iter().find(|record| record.key.target.is_none()) else {
            return Ok(None);
        };
        let mut words: Vec<String> = Vec::new();
        words.extend(main.value.local.then(|| LOCAL.to_owned()));
        words.extend(main.value.members.then(|| MEMBERS.to_owned()));
        let mut names = ScopeNames::default();
        for record in records {
            match &record.key.target {
                Some(PolicySubject::Alias(group)) => words.push(group.to_string()),
                Some(account) => words.push(names.of(&*self.directory, account).await?.name()),
                None => {}
            }
        }
        words.extend(main.value.patterns.iter().map(ToString::to_string));
        Ok(Some(words))
    }
}

fn parse_provable(word: &str) -> Result<MailboxPattern, AdminError> {
    let pattern = MailboxPattern::parse(word).ok();
    let pattern = pattern.filter(|pattern| pattern.domain().is_some());
    pattern.ok_or_else(|| {
        AdminError::Invalid(format!(
            "{word:?} is not a sender; use anyone, local, members, an address, or a domain such as \
             @example.org"
        ))
    })
}
