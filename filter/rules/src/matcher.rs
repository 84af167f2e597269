//! Finds the rules that match one message, in their order of precedence.
//!
//! An enforced rule wins; then the narrowest scope; then the rule with more patterns; then the
//! narrower pattern for the recipient, the sender, the client and the header, in this order; then
//! the stricter action.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashSet},
    net::IpAddr,
    ptr,
};

use mailrook_directory::former_addresses::FormerName;
use mailrook_store_api::meta::PolicySubject;
use mailrook_types::{AccountId, Address, Domain, ReversePath, Timestamp};

use crate::{
    Action, ClientPattern, HeaderPattern, MailboxPattern, Origin, Rule, RuleIndex,
    index::RulesByScope,
};

/// Envelope and client of a message, as known before DATA.
#[derive(Clone, Copy, Debug)]
pub struct Envelope<'a> {
    /// Sender in MAIL.
    pub sender: &'a ReversePath,
    /// Address of the logged-in user, which counts as a sender too.
    pub login: Option<&'a Address>,
    /// Address of the SMTP client; `None` on a Unix socket.
    pub client: Option<IpAddr>,
    /// True for mail from a user, a device or a local program.
    pub is_submitted: bool,
    /// Current time, for the expiry of rules.
    pub now: Timestamp,
}

/// Account or address that a recipient resolves to.
#[derive(Clone, Copy, Debug)]
pub struct Destination<'a> {
    /// Address in RCPT.
    pub recipient: &'a Address,
    /// Same address, with an alias domain replaced by the domain that it stands for.
    pub canonical: &'a Address,
    /// Address of the account, or the remote address.
    pub address: &'a Address,
    /// Domain of that address, or its new name if a rename has yet to move the account.
    pub domain: &'a Domain,
    /// The account, if there is one.
    pub account: Option<AccountId>,
    /// Aliases on the way, which only enforced rules match. See [`AliasPaths`](crate::AliasPaths).
    pub via: &'a [Address],
    /// Former addresses of the account. See [`FormerRecipients`](crate::FormerRecipients).
    pub former: &'a [FormerName],
}

/// Sender addresses of a message that are authenticated by SPF, DKIM or a login.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SenderProof {
    /// True if the envelope sender is authenticated.
    pub envelope: bool,
    /// True if `From` has a single address, which is authenticated.
    pub author: bool,
}

impl SenderProof {
    /// Both the envelope sender and the `From` address are authenticated.
    pub const ALL: SenderProof = SenderProof { envelope: true, author: true };
}

/// Rule whose patterns match.
#[derive(Clone, Copy, Debug)]
pub struct RuleMatch<'a> {
    /// The rule.
    pub rule: &'a Rule,
    /// Owner of the rule.
    pub scope: &'a PolicySubject,
    /// True if the rule's sender pattern matches the envelope sender or the login.
    pub by_envelope: bool,
    /// True if the rule's sender pattern matches an address in `From`.
    pub by_author: bool,
    /// True if the rule's recipient pattern matches only a former address of the account.
    pub by_former_address: bool,
}

impl RuleMatch<'_> {
    /// False for an allow rule whose sender is not authenticated.
    pub fn holds(&self, proof: SenderProof) -> bool {
        self.rule.action != Action::Allow
            || self.rule.conditions.sender.is_none()
            || (self.by_envelope && proof.envelope)
            || (self.by_author && proof.author)
    }

    /// Explains why this rule takes precedence over a weaker one. The text is shown after "rule
    /// ID".
    pub fn advantage_over(&self, weaker: &RuleMatch<'_>) -> &'static str {
        let (own, other) = (precedence(*self), precedence(*weaker));
        if self.rule.enforced != weaker.rule.enforced {
            "is enforced"
        } else if own.0 != other.0 {
            "has a narrower scope"
        } else if own.1 != other.1 {
            "has more conditions"
        } else if own.2 != other.2 {
            "has a more specific condition"
        } else {
            "is at least as strict"
        }
    }
}

/// Rules that may apply to one message.
#[derive(Debug)]
pub struct RuleMatcher<'a> {
    index: &'a RuleIndex,
    client: Option<IpAddr>,
    /// Addresses that an unknown client may have.
    possible_clients: Vec<IpAddr>,
    origin: Origin,
    now: Timestamp,
    senders: BTreeSet<MailboxPattern>,
    authors: BTreeSet<MailboxPattern>,
    /// Header patterns that match; `None` before the message data.
    headers: Option<HashSet<&'a HeaderPattern>>,
    /// Rules that are indexed under the message's senders, client or header patterns.
    pub(crate) candidates: Vec<&'a RulesByScope>,
}

impl<'a> RuleMatcher<'a> {
    /// Looks up the candidate rules for an envelope.
    pub fn new(index: &'a RuleIndex, envelope: Envelope<'_>) -> RuleMatcher<'a> {
        let of_sender = match envelope.sender {
            ReversePath::Address(sender) => MailboxPattern::matching(sender),
            ReversePath::Null => vec![MailboxPattern::null_sender()],
        };
        let of_login = envelope.login.map(MailboxPattern::matching);
        let senders = of_sender.into_iter().chain(of_login.into_iter().flatten());
        let senders: BTreeSet<MailboxPattern> = senders.collect();
        let by_sender = senders.iter().filter_map(|one| index.by_sender.get(one));
        let by_client = (envelope.client.into_iter()).flat_map(|client| index.of_client(client));
        let candidates = by_sender.chain(by_client).collect();
        RuleMatcher {
            index,
            client: envelope.client,
            possible_clients: Vec::new(),
            origin: match envelope.is_submitted {
                true => Origin::Submitted,
                false => Origin::Inbound,
            },
            now: envelope.now,
            senders,
            authors: BTreeSet::new(),
            headers: None,
            candidates,
        }
    }

    /// Adds the candidate rules for the local address of which the sender is a subaddress. Patterns
    /// alone know only `+`, because `ann-marie` may be somebody else.
    #[must_use]
    pub fn with_sender_owner(mut self, owner: Option<&Address>) -> RuleMatcher<'a> {
        let index = self.index;
        for pattern in owner.into_iter().flat_map(MailboxPattern::matching) {
            if self.senders.insert(pattern.clone()) {
                self.candidates.extend(index.by_sender.get(&pattern));
            }
        }
        self
    }

    /// Adds the candidate rules for the addresses that an unknown client may have. Its sender may
    /// have made some up, so they can only make [the decision](Self::decide) stricter.
    #[must_use]
    pub fn with_possible_clients(mut self, clients: Vec<IpAddr>) -> RuleMatcher<'a> {
        let index = self.index;
        for rules in clients.iter().flat_map(|client| index.of_client(*client)) {
            if !self.candidates.iter().any(|known| ptr::eq(*known, rules)) {
                self.candidates.push(rules);
            }
        }
        self.possible_clients = clients;
        self
    }

    /// Adds the candidate rules for the header of `message`. `authors` are its `From` addresses,
    /// and the local addresses of which they are subaddresses.
    #[must_use]
    pub fn with_header(mut self, message: &[u8], authors: &[Address]) -> RuleMatcher<'a> {
        let index = self.index;
        self.authors = authors.iter().flat_map(MailboxPattern::matching).collect();
        let headers = index.headers.find(message);
        let authors = self.authors.difference(&self.senders);
        let by_author = authors.filter_map(|one| index.by_sender.get(one));
        let by_header = headers.iter().filter_map(|one| index.by_header.get(one));
        self.candidates.extend(by_author.chain(by_header));
        self.headers = Some(headers);
        self
    }

    /// Returns the rule that applies to a destination.
    pub fn decide(&self, to: Destination<'_>, proof: SenderProof) -> Option<RuleMatch<'a>> {
        let matches = self.matches(to);
        let decision = |client: Option<IpAddr>| {
            let has_client = |network: ClientPattern| client.is_some_and(|ip| network.contains(ip));
            let mut rules = matches.iter().copied();
            rules.find(|one| one.holds(proof) && one.rule.conditions.client.is_none_or(has_client))
        };
        let strictness = |found: &Option<RuleMatch<'_>>| {
            let action = found.map(|one| one.rule.action);
            (action != Some(Action::Allow), action, found.is_some_and(|one| one.rule.enforced))
        };
        let possible = self.possible_clients.iter().copied().map(Some);
        possible.chain([self.client]).map(decision).max_by_key(strictness).flatten()
    }

    /// Returns the rule that rejects a destination based on the envelope alone. Returns `None` if a
    /// higher-precedence rule matches the envelope but depends on sender authentication or the
    /// header, or if an ordinary rule could still lose to an enforced one that keeps the message.
    pub fn early_rejection(&self, to: Destination<'_>) -> Option<&'a Rule> {
        let mut rules = self.matches(to).into_iter().map(|one| one.rule);
        let first =
            rules.find(|rule| rule.action != Action::Reject || rule.conditions.header.is_none());
        let rejection = first.filter(|rule| rule.action == Action::Reject);
        rejection.filter(|rule| rule.enforced || !self.awaits_enforced_rule(to))
    }

    /// True if some header would make an enforced rule keep the message for this destination.
    fn awaits_enforced_rule(&self, to: Destination<'_>) -> bool {
        let recipients = RecipientPatterns::of(to);
        let keys = recipients.all().cloned().map(Some).chain([None]);
        let lists = keys.filter_map(|key| self.index.enforced_on_header.get(&key));
        lists.flatten().any(|rule| {
            self.applies_to_session(rule)
                && (recipients.is_present(rule) || recipients.is_former(rule))
        })
    }

    /// True if the envelope alone shows that the copy for a destination will be held.
    pub fn is_held_early(&self, to: Destination<'_>) -> bool {
        let first = self.matches(to).first().map(|one| one.rule);
        first.is_some_and(|rule| rule.action == Action::Hold && rule.conditions.header.is_none())
    }

    /// Returns the rules whose patterns match a destination, the strongest first. Before the
    /// message data, the header pattern of a rule that has other patterns counts as matching.
    pub fn matches(&self, to: Destination<'_>) -> Vec<RuleMatch<'a>> {
        let index = self.index;
        if self.candidates.is_empty() && index.by_recipient.is_empty() {
            return Vec::new();
        }
        let recipients = RecipientPatterns::of(to);
        let by_recipient = recipients.all().filter_map(|one| index.by_recipient.get(one));
        let mut scopes = vec![
            PolicySubject::Site,
            PolicySubject::Domain(to.canonical.domain.clone()),
            PolicySubject::Domain(to.domain.clone()),
        ];
        scopes.extend(to.account.map(PolicySubject::Account));
        scopes.dedup();
        let mut found = Vec::new();
        for by_scope in self.candidates.iter().copied().chain(by_recipient) {
            for (scope, rules) in scopes.iter().filter_map(|one| by_scope.get_key_value(one)) {
                let rules = rules.iter();
                found.extend(rules.filter_map(|rule| self.check(rule, scope, &recipients)));
            }
        }
        found.sort_by_cached_key(|one| Reverse(precedence(*one)));
        found
    }

    fn check(
        &self,
        rule: &'a Rule,
        scope: &'a PolicySubject,
        recipients: &RecipientPatterns,
    ) -> Option<RuleMatch<'a>> {
        let of = &rule.conditions;
        let sender = of.sender.as_ref();
        let by_envelope = sender.is_some_and(|one| self.senders.contains(one));
        let by_author = sender.is_some_and(|one| self.authors.contains(one));
        let by_former_address = !recipients.is_present(rule);
        let has_header = |pattern: &HeaderPattern| {
            (self.headers.as_ref()).is_none_or(|found| found.contains(pattern))
        };
        let is_match = self.applies_to_session(rule)
            && (sender.is_none() || by_envelope || by_author)
            && (!by_former_address || recipients.is_former(rule))
            && of.header.as_ref().is_none_or(has_header);
        is_match.then_some(RuleMatch { rule, scope, by_envelope, by_author, by_former_address })
    }

    /// True if the rule is in force, and its origin and client match.
    fn applies_to_session(&self, rule: &Rule) -> bool {
        let of = &rule.conditions;
        let has_client = |network: ClientPattern| {
            self.client.iter().chain(&self.possible_clients).any(|client| network.contains(*client))
        };
        !rule.has_expired(self.now)
            && (of.origin == self.origin || [of.origin, self.origin].contains(&Origin::Any))
            && of.client.is_none_or(has_client)
    }
}

/// Patterns that match a destination.
struct RecipientPatterns {
    own: BTreeSet<MailboxPattern>,
    /// Patterns of [`Destination::via`].
    via: BTreeSet<MailboxPattern>,
    /// Patterns of [`Destination::former`], each with the time of the rename.
    former: BTreeMap<MailboxPattern, Timestamp>,
}

impl RecipientPatterns {
    fn of(to: Destination<'_>) -> RecipientPatterns {
        let mut names = vec![to.recipient, to.canonical, to.address];
        names.dedup();
        let former = |name: &FormerName| (MailboxPattern::exactly(&name.address), name.until);
        RecipientPatterns {
            own: names.into_iter().flat_map(MailboxPattern::matching).collect(),
            via: to.via.iter().flat_map(MailboxPattern::matching).collect(),
            former: to.former.iter().map(former).collect(),
        }
    }

    /// Lists each pattern once.
    fn all(&self) -> impl Iterator<Item = &MailboxPattern> {
        let is_new = |one: &&MailboxPattern| !self.own.contains(*one) && !self.via.contains(*one);
        self.own.union(&self.via).chain(self.former.keys().filter(is_new))
    }

    /// True if the rule has no recipient, or one that matches without a former address.
    fn is_present(&self, rule: &Rule) -> bool {
        let recipient = rule.conditions.recipient.as_ref();
        recipient
            .is_none_or(|one| self.own.contains(one) || (rule.enforced && self.via.contains(one)))
    }

    /// True if the rule named the account before a rename. A later rule, such as one that discards
    /// mail for the old address, is not meant for the new one.
    fn is_former(&self, rule: &Rule) -> bool {
        let until = rule.conditions.recipient.as_ref().and_then(|one| self.former.get(one));
        until.is_some_and(|until| rule.created <= *until)
    }
}

impl RuleIndex {
    /// Returns the enforced rule that stops a forward to the remote address `target`.
    ///
    /// A forward is inbound mail that the site also sends, so rules for either origin apply. The
    /// forwarding address is the `login` of the envelope.
    pub fn forwarding_block(
        &self,
        envelope: Envelope<'_>,
        header: &[u8],
        target: &Address,
    ) -> Option<&Rule> {
        let to = Destination {
            recipient: target,
            canonical: target,
            address: target,
            domain: &target.domain,
            account: None,
            via: &[],
            former: &[],
        };
        let mut matcher = RuleMatcher::new(self, envelope);
        if !envelope.is_submitted {
            matcher.origin = Origin::Any;
        }
        let forwarder = envelope.login.map(MailboxPattern::matching).unwrap_or_default();
        let applies = |rule: &&Rule| {
            let of = &rule.conditions;
            // A stranger could forge the sender that an exception names.
            let is_proven = envelope.is_submitted
                || of.sender.as_ref().is_none_or(|one| forwarder.contains(one));
            rule.enforced && of.recipient.is_some() && (rule.action != Action::Allow || is_proven)
        };
        let matches = matcher.matches(to);
        let mut rule = matches.into_iter().map(|one| one.rule).find(applies)?;
        if rule.conditions.header.is_some() {
            let matches = matcher.with_header(header, &[]).matches(to);
            rule = matches.into_iter().map(|one| one.rule).find(applies)?;
        }
        (rule.action >= Action::Hold).then_some(rule)
    }
}

/// Sort key of a match. The rule id breaks ties, so that all nodes choose the same rule.
fn precedence(of: RuleMatch<'_>) -> (u8, usize, [usize; 4], Action, &str) {
    let scope = match of.scope {
        _ if of.rule.enforced => 3,
        PolicySubject::Account(_) => 2,
        PolicySubject::Domain(_) => 1,
        _ => 0,
    };
    let (rule, conditions) = (of.rule, &of.rule.conditions);
    let (count, mut specificity) = (conditions.count(), conditions.specificity());
    if of.by_former_address {
        // Below the present address, and still above any domain.
        specificity[0] /= 2;
    }
    (scope, count, specificity, rule.action, &rule.id)
}
