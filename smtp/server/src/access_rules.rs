//! The site's access rules and alias restrictions, and their check at RCPT.
//!
//! A transaction reads the rules at its first recipient, so that an unavailable directory cannot
//! hold up a message whose recipients were accepted. `delivery::rules` applies them to the message.

use std::{collections::HashMap, net::IpAddr, sync::Arc, time::Duration};

use mailrook_config::ClientPreset;
use mailrook_directory::former_addresses::{FormerAddress, FormerIndex};
use mailrook_directory::subaddress::{canonical_recipient, subaddress_owner};
use mailrook_rules::{
    AliasAccess, AliasPaths, AliasRestrictions, AliasSender, Destination, Envelope,
    FormerRecipients, HitCounter, Rule, RuleIndex, RuleMatcher,
};
use mailrook_shared_state::policies::PolicyCache;
use mailrook_sieve_delivery::SieveDelivery;
use mailrook_smtp_proto::{EnhancedCode, MailCommand, ReplyCode, SmtpReply};
use mailrook_store_api::{StoreError, meta::LoginAccount};
use mailrook_types::{AccountId, Address, Domain, ReversePath, Timestamp};
use tokio::time::timeout;

use crate::{
    OutgoingMailDependencies,
    delivery::check_quarantine,
    policy::{self, recipient::RecipientRoute},
    server::SmtpServerState,
    transaction::MailTransaction,
};

/// Maximum time that the SMTP greeting waits for the access rules, normally a local read.
const GREETING_LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum number of addresses in `From` that are matched. RFC 5322 §3.6.2 sets no limit, and
/// nearly all mail has one.
const AUTHORS_MAX: usize = 32;

/// Access rule caches and counters that all SMTP sessions share.
pub(crate) struct AccessRules {
    rules: Arc<PolicyCache<Rule, RuleIndex>>,
    aliases: AliasRestrictions,
    former: PolicyCache<FormerAddress, FormerIndex>,
    hits: Option<Arc<HitCounter>>,
}

/// State of the rules for one transaction.
#[derive(Default)]
pub(crate) struct TransactionRules {
    /// Account or alias of which the sender is a subaddress.
    pub(crate) sender_owner: Option<Address>,
    /// Index of the site's access rules; `None` if the site has none.
    pub(crate) index: Option<Arc<RuleIndex>>,
    /// Maps each recipient in an alias domain to its canonical address.
    canonical: HashMap<Address, Address>,
    /// Aliases between each recipient and its destinations.
    paths: HashMap<Address, AliasPaths>,
    /// Former addresses of the accounts that each recipient resolves to.
    former: HashMap<Address, FormerRecipients>,
    /// Primary domain of each destination account, which differs during a rename.
    domains: HashMap<Domain, Domain>,
    /// Recipients that require an authenticated envelope sender, each with the alias that requires
    /// it.
    pub(crate) needs_proof: HashMap<Address, Address>,
}

/// Properties of a session's client that access rules are matched against.
#[derive(Clone, Copy)]
pub(crate) struct RuleClient<'a> {
    /// Logged-in user.
    pub(crate) user: Option<&'a LoginAccount>,
    /// True for a client with a relay permission; `user` is then its pseudo account.
    pub(crate) is_device: bool,
    pub(crate) ip: Option<IpAddr>,
}

impl AccessRules {
    pub(crate) fn new(
        outgoing: Option<&OutgoingMailDependencies>,
        sieve: Option<&SieveDelivery>,
    ) -> Arc<AccessRules> {
        Arc::new(AccessRules {
            rules: sieve.map_or_else(|| Arc::new(RuleIndex::cache()), SieveDelivery::rule_cache),
            aliases: AliasRestrictions::default(),
            former: FormerIndex::cache(),
            hits: outgoing.map(|outgoing| HitCounter::new(Arc::clone(&outgoing.tables))),
        })
    }

    /// Counts and traces the decisions of rules, once for each rule.
    pub(crate) fn record(&self, mut rules: Vec<&Rule>) {
        rules.sort_by(|a, b| a.id.cmp(&b.id));
        rules.dedup_by(|a, b| a.id == b.id);
        for rule in rules {
            let (id, cited) = (&rule.id, mailrook_trace::cite_rule(&rule.id, &rule.conditions));
            mailrook_trace::note("rule", format_args!("{cited}: {}", rule.action));
            if let Some(hits) = &self.hits {
                hits.count(id, Timestamp::now());
            }
        }
    }
}

impl TransactionRules {
    /// Accounts and addresses that a recipient resolves to, in the order of
    /// [`RecipientRoute::destinations`].
    pub(crate) fn destinations<'a>(&'a self, route: &'a RecipientRoute) -> Vec<Destination<'a>> {
        let recipient = &route.address;
        let canonical = self.canonical.get(recipient).unwrap_or(recipient);
        let (paths, former) = (self.paths.get(recipient), self.former.get(recipient));
        let destination = |(address, account): (&'a Address, Option<AccountId>)| Destination {
            recipient,
            canonical,
            address,
            domain: self.domains.get(&address.domain).unwrap_or(&address.domain),
            account,
            via: paths.map_or(&[], |paths| paths.to(address, account)),
            former: former.map_or(&[], |former| former.of(account)),
        };
        route.destinations().map(destination).collect()
    }
}

impl<'a> RuleClient<'a> {
    pub(crate) fn envelope(self, sender: &'a ReversePath) -> Envelope<'a> {
        let login = self.user.filter(|_| !self.is_device);
        Envelope {
            sender,
            login: login.map(|user| &user.record.address),
            client: self.ip,
            is_submitted: self.user.is_some(),
            now: Timestamp::now(),
        }
    }

    fn alias_sender(self, sender: &'a ReversePath) -> AliasSender<'a> {
        match self.user {
            _ if self.is_device => AliasSender::Device,
            Some(user) => AliasSender::User(user.record.id, &user.record.address),
            None => AliasSender::Remote(sender),
        }
    }
}

/// True if an allow rule could apply to this client's mail, or if the rules cannot be read.
pub(crate) async fn may_allow(shared: &SmtpServerState, client: IpAddr) -> bool {
    let index = shared.rules.rules.get(&*shared.dependencies.directory);
    match timeout(GREETING_LOOKUP_TIMEOUT, Box::pin(index)).await {
        Ok(Ok(index)) => index.may_allow(client, Timestamp::now()),
        Ok(Err(_)) | Err(_) => true,
    }
}

/// Rejects a recipient if the sender may not send to it, or if the envelope shows that rules reject
/// all of its destinations.
pub(crate) async fn check_recipient(
    shared: &SmtpServerState,
    client: RuleClient<'_>,
    transaction: &mut MailTransaction,
    route: &RecipientRoute,
) -> Result<(), SmtpReply> {
    let directory = &*shared.dependencies.directory;
    let defer = |error: StoreError| policy::store_unreachable(&error);
    let (mail, state) = (&transaction.mail, &mut transaction.rules);
    let access = alias_access(shared, client, mail, &route.address).await;
    match access.map_err(defer)? {
        AliasAccess::Permitted => {}
        AliasAccess::NeedsProof(alias) => {
            state.needs_proof.insert(route.address.clone(), alias);
        }
        AliasAccess::Denied(alias) => {
            mailrook_trace::note("rule", format_args!("{alias} does not permit this sender"));
            let text = format!("you are not permitted to send to {}", route.address);
            return Err(rejection(text));
        }
    }
    if transaction.recipients.is_empty() {
        let index = shared.rules.rules.get(directory).await.map_err(defer)?;
        state.index = Some(index).filter(|index| !index.is_empty());
        if let (Some(_), ReversePath::Address(sender)) = (&state.index, &mail.reverse_path) {
            state.sender_owner = subaddress_owner(directory, sender).await.map_err(defer)?;
        }
    }
    let Some(index) = state.index.clone() else {
        return Ok(());
    };
    if index.uses_canonical_address() {
        let canonical = canonical_recipient(directory, &route.address).await;
        let canonical = canonical.map_err(defer)?;
        if canonical != route.address {
            state.canonical.insert(route.address.clone(), canonical);
        }
        let paths = AliasPaths::find(&index, directory, &route.address).await;
        state.paths.insert(route.address.clone(), paths.map_err(defer)?);
        let destinations = Vec::from_iter(route.destinations());
        let cache = &shared.rules.former;
        let find = FormerRecipients::find(&index, cache, directory, &route.address, &destinations);
        state.former.insert(route.address.clone(), Box::pin(find).await.map_err(defer)?);
        for (address, account) in destinations {
            if account.is_some() && !state.domains.contains_key(&address.domain) {
                let primary = directory.canonical_domain(&address.domain).await;
                state.domains.insert(address.domain.clone(), primary.map_err(defer)?);
            }
        }
    }
    // Behind a gateway, only the header names the client.
    if index.uses_client_address()
        && let Some(entry) = shared.settings.client_by_address(client.ip)
        && entry.gateway()
    {
        return Ok(());
    }
    let matcher = RuleMatcher::new(&index, client.envelope(&mail.reverse_path))
        .with_sender_owner(state.sender_owner.as_ref());
    let destinations = state.destinations(route).into_iter();
    let rules: Option<Vec<&Rule>> = destinations.map(|to| matcher.early_rejection(to)).collect();
    let rules = rules.unwrap_or_default();
    let reply = rules.first().copied().map(rule_rejection);
    shared.rules.record(rules);
    if let Some(reply) = reply {
        return Err(reply);
    }
    // After the data, a full quarantine would defer the other recipients too.
    let is_held = (state.destinations(route).into_iter()).any(|to| matcher.is_held_early(to));
    if is_held && client.user.is_none() {
        check_quarantine(shared, false).await?;
    }
    Ok(())
}

async fn alias_access(
    shared: &SmtpServerState,
    client: RuleClient<'_>,
    mail: &MailCommand,
    recipient: &Address,
) -> Result<AliasAccess, StoreError> {
    let directory = &*shared.dependencies.directory;
    let sender = client.alias_sender(&mail.reverse_path);
    let aliases = &shared.rules.aliases;
    let access = aliases.check(directory, recipient, sender).await?;
    // Unlike a device, an MTA of the site has authenticated the senders of its own domains.
    if matches!(access, AliasAccess::Denied(_))
        && client.is_device
        && let Some(entry) = shared.settings.client_by_address(client.ip)
        && entry.preset == Some(ClientPreset::Mta)
        && !entry.gateway()
    {
        let sender = AliasSender::Remote(&mail.reverse_path);
        return aliases.check(directory, recipient, sender).await;
    }
    // A bounce to an SRS address does not reach the catch-all that the directory finds for it.
    if let (AliasAccess::Denied(_), ReversePath::Null, Some(outgoing)) =
        (&access, &mail.reverse_path, &shared.outgoing)
    {
        let srs = &outgoing.srs_rewriter;
        let original = srs.original_sender(recipient, Timestamp::now()).await?;
        if original.is_some() {
            return Ok(AliasAccess::Permitted);
        }
    }
    Ok(access)
}

/// Builds the reply for a reject rule. It includes the rule's id, so that a complaint can be traced
/// to the rule.
pub(crate) fn rule_rejection(rule: &Rule) -> SmtpReply {
    let text = rule.message.as_deref().unwrap_or("access denied");
    rejection(format!("{text} (rule {})", rule.id))
}

/// Builds the reply "delivery not authorised, message refused" (RFC 3463 §3.8).
pub(crate) fn rejection(text: String) -> SmtpReply {
    SmtpReply::new(ReplyCode::MailboxUnavailable550, EnhancedCode::NOT_AUTHORISED, text)
}

/// Addresses in the `From` fields of a message, as access rules match them.
pub fn header_authors(message: &[u8]) -> Vec<Address> {
    mailrook_mime::parse_header_fields(message)
        .filter(|field| field.has_name("From"))
        .take(AUTHORS_MAX)
        .flat_map(|field| mailrook_mime::parse_address_list(field.value))
        .filter_map(|author| policy::author::envelope_address(&author))
        .take(AUTHORS_MAX)
        .collect()
}
