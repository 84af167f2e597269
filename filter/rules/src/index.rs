//! Index of all rules. Each rule is keyed by one of its patterns, and then by its scope.

use std::{
    collections::{BTreeSet, HashMap},
    hash::Hash,
    net::IpAddr,
};

use mailrook_store_api::{meta::PolicySubject, policies::Stored};
use mailrook_types::Timestamp;

use crate::{
    Action, ClientPattern, HeaderPattern, MailboxPattern, Origin, Rule, header::HeaderSearch,
};

/// Rules that are indexed under the same pattern, by scope.
pub(crate) type RulesByScope = HashMap<PolicySubject, Vec<Rule>>;

/// All rules of the cluster, compiled for matching.
#[derive(Debug)]
pub struct RuleIndex {
    pub(crate) by_sender: HashMap<MailboxPattern, RulesByScope>,
    pub(crate) by_recipient: HashMap<MailboxPattern, RulesByScope>,
    pub(crate) by_header: HashMap<HeaderPattern, RulesByScope>,
    pub(crate) headers: HeaderSearch,
    by_client: HashMap<ClientPattern, RulesByScope>,
    /// Prefix lengths that occur in client patterns.
    prefix_lens: BTreeSet<u8>,
    /// Latest expiry of the allow rules for inbound mail, by their client pattern.
    allowed_until: HashMap<Option<ClientPattern>, Timestamp>,
    is_empty: bool,
    uses_canonical_address: bool,
}

impl RuleIndex {
    /// Compiles the rules.
    pub fn new(records: Vec<Stored<Rule>>) -> RuleIndex {
        let conditions = || records.iter().map(|record| &record.value.conditions);
        let clients = conditions().filter_map(|of| of.client);
        let headers = conditions().filter_map(|of| of.header.clone());
        let mut index = RuleIndex {
            by_sender: HashMap::new(),
            by_recipient: HashMap::new(),
            by_header: HashMap::new(),
            headers: HeaderSearch::new(headers.collect()),
            by_client: HashMap::new(),
            prefix_lens: clients.map(ClientPattern::prefix_len).collect(),
            allowed_until: HashMap::new(),
            is_empty: records.is_empty(),
            uses_canonical_address: records.iter().any(|record| {
                record.value.conditions.recipient.is_some()
                    || matches!(record.key.owner, PolicySubject::Domain(_))
            }),
        };
        for record in records {
            index.insert(record.key.owner, record.value);
        }
        index
    }

    /// True if there is no rule.
    pub fn is_empty(&self) -> bool {
        self.is_empty
    }

    /// False if [`Destination::canonical`](crate::Destination::canonical) cannot change a result,
    /// so that the caller need not look it up.
    pub fn uses_canonical_address(&self) -> bool {
        self.uses_canonical_address
    }

    /// True if an allow rule could apply to inbound mail from this client.
    pub fn may_allow(&self, client: IpAddr, now: Timestamp) -> bool {
        let mut required = self.networks_around(client).map(Some).chain([None]);
        required.any(|client| (self.allowed_until.get(&client)).is_some_and(|until| *until > now))
    }

    /// Rules that are indexed under a network that contains `client`.
    pub(crate) fn of_client(&self, client: IpAddr) -> impl Iterator<Item = &RulesByScope> {
        let networks = self.networks_around(client);
        networks.filter_map(move |network| self.by_client.get(&network))
    }

    fn networks_around(&self, client: IpAddr) -> impl Iterator<Item = ClientPattern> {
        let lens = self.prefix_lens.iter();
        lens.filter_map(move |len| ClientPattern::around(client, *len))
    }

    fn insert(&mut self, scope: PolicySubject, rule: Rule) {
        let conditions = rule.conditions.clone();
        if rule.action == Action::Allow && conditions.origin != Origin::Submitted {
            let expires = rule.expires.unwrap_or(Timestamp(i64::MAX));
            let until = self.allowed_until.entry(conditions.client).or_default();
            *until = expires.max(*until);
        }
        if let Some(sender) = conditions.sender {
            file(&mut self.by_sender, sender, scope, rule);
        } else if let Some(client) = conditions.client {
            file(&mut self.by_client, client, scope, rule);
        } else if let Some(recipient) = conditions.recipient {
            file(&mut self.by_recipient, recipient, scope, rule);
        } else if let Some(header) = conditions.header {
            file(&mut self.by_header, header, scope, rule);
        }
    }
}

fn file<P: Eq + Hash>(
    map: &mut HashMap<P, RulesByScope>,
    pattern: P,
    scope: PolicySubject,
    rule: Rule,
) {
    let by_scope = map.entry(pattern).or_default();
    by_scope.entry(scope).or_default().push(rule);
}
