//! Index of all rules. Each rule is keyed by one of its patterns, and then by its scope.
//!
//! A mail transaction keeps the index that it began with, so a change creates a copy. The copy
//! shares all parts that the change does not touch.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::Arc,
};

use mailrook_shared_state::policies::{PolicyCache, Stored};
use mailrook_store_api::meta::{PolicyKey, PolicySubject};
use mailrook_types::Timestamp;

use crate::{
    Action, ClientPattern, HeaderPattern, MailboxPattern, Origin, Rule, cow_map::CowMap,
    header::HeaderSearch,
};

/// Rules that are indexed under the same pattern, by scope.
pub(crate) type RulesByScope = HashMap<PolicySubject, Vec<Arc<Rule>>>;

/// Number of rules for each value that any rule has.
type Counts<T> = BTreeMap<T, usize>;

/// All rules of the cluster, compiled for matching.
#[derive(Clone, Debug)]
pub struct RuleIndex {
    by_key: CowMap<PolicyKey, Rule>,
    pub(crate) by_sender: CowMap<MailboxPattern, RulesByScope>,
    pub(crate) by_recipient: CowMap<MailboxPattern, RulesByScope>,
    pub(crate) by_header: CowMap<HeaderPattern, RulesByScope>,
    by_client: CowMap<ClientPattern, RulesByScope>,
    header_patterns: Arc<Counts<HeaderPattern>>,
    pub(crate) headers: Arc<HeaderSearch>,
    /// Prefix lengths that occur in client patterns.
    prefix_lens: Counts<u8>,
    /// Expiry times of the allow rules for inbound mail, by their client pattern.
    allowed_until: CowMap<Option<ClientPattern>, Counts<Timestamp>>,
    /// Number of enforced rules for each recipient pattern.
    pub(crate) enforced_recipients: CowMap<MailboxPattern, usize>,
    /// Number of rules for each recipient pattern that is a single address.
    pub(crate) named_recipients: CowMap<MailboxPattern, usize>,
    /// Enforced rules that keep a message and can match on its header, by their recipient pattern.
    pub(crate) enforced_on_header: CowMap<Option<MailboxPattern>, Vec<Arc<Rule>>>,
    /// Number of rules that depend on the canonical address of a recipient.
    canonical_uses: usize,
}

impl RuleIndex {
    /// Compiles the rules.
    pub fn new(records: Vec<Stored<Rule>>) -> RuleIndex {
        let empty = RuleIndex {
            by_key: CowMap::default(),
            by_sender: CowMap::default(),
            by_recipient: CowMap::default(),
            by_header: CowMap::default(),
            by_client: CowMap::default(),
            header_patterns: Arc::default(),
            headers: Arc::new(HeaderSearch::new(Vec::new())),
            prefix_lens: Counts::new(),
            allowed_until: CowMap::default(),
            enforced_recipients: CowMap::default(),
            named_recipients: CowMap::default(),
            enforced_on_header: CowMap::default(),
            canonical_uses: 0,
        };
        let added = records.into_iter().map(|new| (new.key, Some(new.value)));
        empty.with_changes(added.collect())
    }

    /// Creates a cache of the cluster's rules, which reads only those that change.
    pub fn cache() -> PolicyCache<Rule, RuleIndex> {
        PolicyCache::new(RuleIndex::new).with_updates(RuleIndex::with_changes)
    }

    /// True if there is no rule.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// False if [`Destination::canonical`](crate::Destination::canonical) cannot change a result,
    /// so that the caller need not look it up.
    pub fn uses_canonical_address(&self) -> bool {
        self.canonical_uses > 0
    }

    /// True if any rule depends on a sender.
    pub fn uses_senders(&self) -> bool {
        !self.by_sender.is_empty()
    }

    /// True if any rule depends on the client's address.
    pub fn uses_client_address(&self) -> bool {
        !self.prefix_lens.is_empty()
    }

    /// True if an allow rule could apply to inbound mail from this client.
    pub fn may_allow(&self, client: IpAddr, now: Timestamp) -> bool {
        let required = self.networks_around(client).map(Some).chain([None]);
        let mut latest =
            required.filter_map(|client| self.allowed_until.get(&client)?.last_key_value());
        latest.any(|(until, _)| *until > now)
    }

    /// Rules that are indexed under a network that contains `client`.
    pub(crate) fn of_client(&self, client: IpAddr) -> impl Iterator<Item = &RulesByScope> {
        let networks = self.networks_around(client);
        networks.filter_map(move |network| self.by_client.get(&network))
    }

    fn networks_around(&self, client: IpAddr) -> impl Iterator<Item = ClientPattern> {
        let lens = self.prefix_lens.keys();
        lens.filter_map(move |len| ClientPattern::around(client, *len))
    }

    fn with_changes(&self, changes: Vec<(PolicyKey, Option<Rule>)>) -> RuleIndex {
        let mut index = self.clone();
        for (key, new) in changes {
            let new = new.map(Arc::new);
            if let Some(old) = index.by_key.replace(&key, new.clone()) {
                index.adjust(&key.owner, &old, -1);
            }
            if let Some(new) = new {
                index.adjust(&key.owner, &new, 1);
            }
        }
        let (before, after) = (&self.header_patterns, &index.header_patterns);
        if !Arc::ptr_eq(before, after) && before.keys().ne(after.keys()) {
            index.headers = Arc::new(HeaderSearch::new(after.keys().cloned().collect()));
        }
        index
    }

    /// Adds a rule if `by` is 1, and removes it if `by` is -1.
    fn adjust(&mut self, scope: &PolicySubject, rule: &Arc<Rule>, by: isize) {
        let conditions = &rule.conditions;
        if rule.action == Action::Allow && conditions.origin != Origin::Submitted {
            self.allowed_until.edit(&conditions.client, |times| {
                count(times, rule.expires.unwrap_or(Timestamp(i64::MAX)), by);
                !times.is_empty()
            });
        }
        if let Some(client) = conditions.client {
            count(&mut self.prefix_lens, client.prefix_len(), by);
        }
        if let Some(header) = &conditions.header {
            count(Arc::make_mut(&mut self.header_patterns), header.clone(), by);
        }
        if conditions.recipient.is_some() || matches!(scope, PolicySubject::Domain(_)) {
            self.canonical_uses = self.canonical_uses.saturating_add_signed(by);
        }
        let edit_list = |rules: &mut Vec<Arc<Rule>>| {
            match by > 0 {
                true => rules.push(Arc::clone(rule)),
                false => rules.retain(|other| !Arc::ptr_eq(other, rule)),
            }
            !rules.is_empty()
        };
        let edit_count = |rules: &mut usize| {
            *rules = rules.saturating_add_signed(by);
            *rules > 0
        };
        if let Some(recipient) = conditions.recipient.as_ref().filter(|_| rule.enforced) {
            self.enforced_recipients.edit(recipient, edit_count);
        }
        if let Some(recipient) = conditions.recipient.as_ref().filter(|to| to.address().is_some()) {
            self.named_recipients.edit(recipient, edit_count);
        }
        let reads_header = conditions.sender.is_some() || conditions.header.is_some();
        if rule.enforced && rule.action <= Action::Hold && reads_header {
            self.enforced_on_header.edit(&conditions.recipient, edit_list);
        }
        let edit = |by_scope: &mut RulesByScope| {
            if !edit_list(by_scope.entry(scope.clone()).or_default()) {
                by_scope.remove(scope);
            }
            !by_scope.is_empty()
        };
        if let Some(sender) = &conditions.sender {
            self.by_sender.edit(sender, edit);
        } else if let Some(client) = &conditions.client {
            self.by_client.edit(client, edit);
        } else if let Some(recipient) = &conditions.recipient {
            self.by_recipient.edit(recipient, edit);
        } else if let Some(header) = &conditions.header {
            self.by_header.edit(header, edit);
        }
    }
}

fn count<T: Ord>(counts: &mut Counts<T>, value: T, by: isize) {
    let rules = counts.remove(&value).unwrap_or(0).saturating_add_signed(by);
    if rules > 0 {
        counts.insert(value, rules);
    }
}
