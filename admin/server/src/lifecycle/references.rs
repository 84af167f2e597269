//! Descriptions of the settings that depend on an account, an alias or a domain.

use std::collections::HashSet;

use mailrook_auth::{AccountBindings, BoundSetting};
use mailrook_directory::restored::linked_ids;
use mailrook_rules::{AliasSenders, MailboxPattern, Rule};
use mailrook_sender::{RelayedSender, SenderRelay};
use mailrook_shared_state::policies;
use mailrook_sharing::delegation::address_of;
use mailrook_store_api::{
    meta::{PolicyKey, PolicyKind, PolicySelection, PolicySubject},
    shard::QueuedRecipient,
};
use mailrook_types::{Address, Domain, RecipientDelimiters};

use super::forwardings::Forwardings;
use crate::{
    access::{
        Dependents, Reference,
        ReferenceKind::{self, Forwarding, Journal, Other, QueuedMail, Setting},
    },
    request_handler::{AdminError, RequestHandler},
};

/// Maximum number of records of each kind that are described individually.
const DESCRIBED_MAX: usize = 100;

impl RequestHandler {
    pub(super) async fn address_settings(
        &self,
        addresses: &[Address],
        with_forwardings: bool,
    ) -> Result<Dependents, AdminError> {
        let (mut attached, mut kept, mut has_account) = (Vec::new(), Vec::new(), false);
        for address in addresses {
            let subject = self.party(address).await?.subject;
            let is_alias = matches!(subject, PolicySubject::Alias(_));
            has_account |= !is_alias;
            let settings = self.attached_settings(subject).await?;
            // An alias that is listed after an account only loses its last target.
            match is_alias && has_account {
                true => kept.extend(settings),
                false => attached.extend(settings),
            }
        }
        attached.sort_by(|a, b| a.text.cmp(&b.text));
        attached.dedup();
        let mut found = self.mentions(addresses, with_forwardings).await?;
        kept.retain(|setting| !attached.contains(setting));
        found.mentions.extend(kept);
        found.attached = attached;
        if with_forwardings {
            self.add_queued_mail(addresses, &mut found).await?;
        }
        Ok(found)
    }

    pub(super) async fn domain_settings(&self, domain: &Domain) -> Result<Dependents, AdminError> {
        let subject = PolicySubject::Domain(domain.clone());
        let is_in_domain = |target: &Address| target.domain == *domain;
        let mut found = Dependents {
            attached: self.attached_settings(subject).await?,
            ..Dependents::default()
        };
        self.add_forwardings(&is_in_domain, &mut found).await?;
        let queued = self.find_queued_mail(Some(domain), &|_| true).await;
        let described = queued.describe(domain.as_str(), &|_| true);
        let lines = described.into_iter().chain(queued.warning());
        found.mentions.extend(lines.map(|text| QueuedMail.with(text)));
        Ok(found)
    }

    /// Describes the rules, relay hosts, forwardings and scripts that contain one of these
    /// addresses.
    pub(super) async fn mentions(
        &self,
        addresses: &[Address],
        with_forwardings: bool,
    ) -> Result<Dependents, AdminError> {
        let mut names = HashSet::new();
        for address in addresses {
            names.extend(self.address_in_all_domains(address).await?);
        }
        let delimiters = self.directory.recipient_delimiters().await?;
        let is_named = |address: &Address| is_among(&names, address, delimiters);
        let mut found = Vec::new();
        for rule in policies::list::<Rule>(&*self.directory, None).await? {
            let (id, conditions) = (&rule.value.id, &rule.value.conditions);
            let patterns = conditions.sender.iter().chain(&conditions.recipient);
            if patterns.filter_map(MailboxPattern::address).any(|address| is_named(&address)) {
                found.push(ReferenceKind::Rule.with(format!("rule {id}: {conditions}")));
            }
        }
        for relay in policies::list::<SenderRelay>(&*self.directory, None).await? {
            if let Some(RelayedSender::Address(address)) = RelayedSender::from_key(&relay.key)
                && is_named(&address)
            {
                found.push(Setting.with(format!("the relay host of the sender {address}")));
            }
        }
        shorten(&mut found);
        let settings = self.naming_settings(addresses).await?;
        found.extend(settings.into_iter().map(|text| Other.with(text)));
        let mut found = Dependents { mentions: found, ..Dependents::default() };
        if with_forwardings {
            self.add_forwardings(&is_named, &mut found).await?;
        }
        Ok(found)
    }

    /// Describes the settings in the configuration files that name one of these addresses, or are
    /// bound to its account.
    pub(super) async fn naming_settings(
        &self,
        addresses: &[Address],
    ) -> Result<Vec<String>, AdminError> {
        let mut names = HashSet::new();
        for address in addresses {
            names.extend(self.address_in_all_domains(address).await?);
        }
        let delimiters = self.directory.recipient_delimiters().await?;
        let mut named = self.address_holds().in_configuration().await?;
        named.retain(|(_, address)| is_among(&names, address, delimiters));
        let directory = &*self.directory;
        for name in &names {
            let Some(record) = directory.account_by_address(name).await? else {
                continue;
            };
            // These name the account by an earlier address.
            for setting in BoundSetting::ALL {
                let bindings = AccountBindings::read(setting, directory).await?;
                let entries = bindings.entries_of(record.id, directory).await?;
                named.extend(entries.into_iter().map(|entry| (setting.name().to_owned(), entry)));
            }
        }
        let mut found = Vec::from_iter(named.iter().map(|(name, _)| format!("the setting {name}")));
        found.dedup();
        Ok(found)
    }

    async fn add_forwardings(
        &self,
        selects: &(dyn Fn(&Address) -> bool + Sync),
        found: &mut Dependents,
    ) -> Result<(), AdminError> {
        let search = Forwardings::find(&*self.directory, &self.sieve, selects).await?;
        let (mut by_address, mut by_id) = (Vec::new(), Vec::new());
        for (record, onward) in &search.found {
            for target in onward.forwarding.targets.iter().filter(|to| selects(to)) {
                let line = Forwarding.with(format!("{} forwards to {target}", record.address));
                match onward.unbound.contains(target) {
                    true => by_address.push(line),
                    false => by_id.push(line),
                }
            }
            let redirects = onward.describe_redirects(&record.address, selects);
            by_address.extend(redirects.into_iter().map(|text| Forwarding.with(text)));
        }
        shorten(&mut by_address);
        shorten(&mut by_id);
        found.following.extend(by_id.clone());
        let failure = search.failure.map(|text| Forwarding.with(text));
        found.mentions.extend(by_id.into_iter().chain(by_address).chain(failure));
        Ok(())
    }

    /// Describes the queued and held mail for these accounts and aliases.
    async fn add_queued_mail(
        &self,
        addresses: &[Address],
        found: &mut Dependents,
    ) -> Result<(), AdminError> {
        let (mut names, mut accounts) = (HashSet::new(), Vec::new());
        for address in addresses {
            names.extend(self.address_in_all_domains(address).await?);
            let canonical = self.directory.canonical_address(address).await?;
            let record = self.directory.account_by_address(&canonical).await?;
            if let Some(record) = record {
                accounts.push((linked_ids(&*self.directory, record.id).await?, address));
            }
        }
        let delimiters = self.directory.recipient_delimiters().await?;
        let account_of = |to: &QueuedRecipient| to.target.as_ref().map(|target| target.account);
        let selects = |to: &QueuedRecipient| match account_of(to) {
            Some(account) => accounts.iter().any(|(ids, _)| ids.contains(&account)),
            None => is_among(&names, &to.address, delimiters),
        };
        let queued = self.find_queued_mail(None, &selects).await;
        for (ids, address) in &accounts {
            let is_own = |to: &QueuedRecipient| account_of(to).is_some_and(|id| ids.contains(&id));
            let line =
                queued.describe(&address.to_string(), &is_own).map(|text| QueuedMail.with(text));
            found.following.extend(line.clone());
            found.mentions.extend(line);
        }
        let by_address = queued.describe("the address", &|to| to.target.is_none());
        let lines = by_address.into_iter().chain(queued.warning());
        found.mentions.extend(lines.map(|text| QueuedMail.with(text)));
        Ok(())
    }

    /// Describes the records that are deleted together with `subject`.
    async fn attached_settings(
        &self,
        subject: PolicySubject,
    ) -> Result<Vec<Reference>, AdminError> {
        let name = self.subject_name(&subject).await?;
        let selection = PolicySelection::Referring(subject.clone());
        let records = policies::records(&*self.directory, selection).await?;
        // A hold keeps its record after the release, and the disabled state is no setting.
        let keys = records.into_iter().map(|record| record.key);
        let (rules, others): (Vec<_>, Vec<_>) = keys
            .filter(|key| key.kind != PolicyKind::SENDING_HOLD)
            .filter(|key| key.kind != PolicyKind::DISABLEMENT)
            .filter(|key| key.kind != PolicyKind::DEFAULT_ALIAS)
            .filter(|key| key.kind != PolicyKind::FORMER_ADDRESS)
            .filter(|key| key.kind != PolicyKind::PASSWORD_SETTERS)
            // Even a note about hidden settings would reveal it to a lesser role.
            .filter(|key| key.kind != PolicyKind::LEGAL_HOLD)
            .partition(|key| key.kind == PolicyKind::RULE);
        let mut found = Vec::new();
        match rules.len() {
            0 => {}
            1 => found.push(Setting.with(format!("1 rule of {name}"))),
            count => found.push(Setting.with(format!("{count} rules of {name}"))),
        }
        for key in others.iter().take(DESCRIBED_MAX) {
            let mut reference = self.describe_policy(key).await?;
            if key.target.as_ref() == Some(&subject) && self.is_only_sender(key).await? {
                reference.text += ", as its only permitted sender";
            }
            found.push(reference);
        }
        if others.len() > DESCRIBED_MAX {
            let more = others.len() - DESCRIBED_MAX;
            found.push(Setting.with(format!("{more} more of {name}")));
        }
        Ok(found)
    }

    /// True if the record permits the only sender of a restricted alias.
    async fn is_only_sender(&self, key: &PolicyKey) -> Result<bool, AdminError> {
        if key.kind != PolicyKind::ALIAS_SENDERS {
            return Ok(false);
        }
        let records = policies::list::<AliasSenders>(&*self.directory, Some(key.owner.clone()));
        Ok(records.await?.iter().all(|record| {
            let senders = &record.value;
            let has_others = senders.local || senders.members || !senders.patterns.is_empty();
            record.key == *key || (record.key.target.is_none() && !has_others)
        }))
    }

    /// Describes one record, without its value.
    pub(super) async fn describe_policy(&self, key: &PolicyKey) -> Result<Reference, AdminError> {
        let owner = self.subject_name(&key.owner).await?;
        let Some(target) = &key.target else {
            let setting = match key.kind {
                PolicyKind::JOURNAL => {
                    return Ok(
                        Journal.with(format!("{} receives the journal of {owner}", key.name))
                    );
                }
                PolicyKind::REPORT_MAILBOX => {
                    return Ok(Setting.with(format!("{owner} receives DMARC and TLS reports")));
                }
                PolicyKind::ALIAS_SENDERS | PolicyKind::NESTED_SENDERS => {
                    "the restriction on the senders"
                }
                PolicyKind::SENDER_RELAY => "a relay host",
                PolicyKind::DEFAULT_QUOTA => "the default quota",
                PolicyKind::DOMAIN_LIMITS => "the limits",
                PolicyKind::DOMAIN_SUSPENSION => "the suspension",
                PolicyKind::AUTOEXPUNGE => "the autoexpunge setting",
                PolicyKind::SENDING_LIMITS => "the sending limits",
                PolicyKind::DKIM_ROTATION => "the DKIM key rotation",
                PolicyKind::LDAP_LINK => "the LDAP link",
                PolicyKind::NAMESPACES => "the IMAP namespaces",
                PolicyKind::SCRIPT_NAMES => "the shared folder names in the scripts",
                PolicyKind::DISPLAY_NAME => "the display name",
                PolicyKind::SSO_SUBJECT => "the single sign-on binding",
                PolicyKind::ADMIN_ROLE => "the administrator role",
                _ => return Ok(Other.with(format!("a setting of {owner}"))),
            };
            return Ok(Setting.with(format!("{setting} of {owner}")));
        };
        let target = self.subject_name(target).await?;
        let text = match key.kind {
            PolicyKind::ADMIN_ROLE => format!("{owner} has an administrator role for {target}"),
            PolicyKind::ADMIN_TOKEN => format!("the token {} has a role for {target}", key.name),
            PolicyKind::NAMESPACES => format!("{target} holds the public folders of {owner}"),
            PolicyKind::SEND_AS => format!("{target} may send as {owner}"),
            _ if is_acl_group(key) => format!("the shares of {owner} with the group {target}"),
            PolicyKind::ACCOUNT_SHARE => format!("{target} has access to all mailboxes of {owner}"),
            PolicyKind::JOURNAL => {
                return Ok(Journal.with(format!("{target} receives the journal of {owner}")));
            }
            PolicyKind::ALIAS_SENDERS => format!("{target} may send mail to {owner}"),
            _ => return Ok(Other.with(format!("a setting of {owner} refers to {target}"))),
        };
        Ok(Setting.with(text))
    }

    async fn subject_name(&self, subject: &PolicySubject) -> Result<String, AdminError> {
        Ok(match subject {
            PolicySubject::Site => "the site".to_owned(),
            PolicySubject::Domain(domain) => domain.to_string(),
            _ => match address_of(&*self.directory, subject).await? {
                Some(address) => address.to_string(),
                None => "a removed account".to_owned(),
            },
        })
    }
}

/// True for the record that stands for a group in the ACLs of an account.
pub(super) fn is_acl_group(key: &PolicyKey) -> bool {
    key.kind == PolicyKind::ACCOUNT_SHARE && !key.name.is_empty()
}

/// True for one of the lower-case `names`, with or without a subaddress.
fn is_among(names: &HashSet<Address>, address: &Address, delimiters: RecipientDelimiters) -> bool {
    let address = address.to_lowercase();
    names.contains(&address) || delimiters.users(&address).iter().any(|user| names.contains(user))
}

fn shorten(lines: &mut Vec<Reference>) {
    if lines.len() > DESCRIBED_MAX {
        let more = lines.split_off(DESCRIBED_MAX).len();
        lines.push(Other.with(format!("and {more} more")));
    }
}
