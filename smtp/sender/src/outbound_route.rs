//! The route of a job, combined from `[[outgoing.route]]` and the senders' relay hosts.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use mailrook_config::{MailRouteConfig, MailRouteDomain, MailRouteSender, MessageRate};
use mailrook_dns::DnsName;
use mailrook_routing::route::MailRouteTable;
use mailrook_types::Domain;

use crate::{RelayedSender, SenderRelay};

/// Route of a job. Jobs share a connection only if their routes are equal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct OutboundRoute {
    /// Next hop.
    pub next_hop: NextHop,
    /// Source addresses, of which the first of a family applies. `outgoing.source_addresses` follow.
    pub source_addresses: Vec<IpAddr>,
    /// HELO name, if it is not the host name.
    pub helo: Option<Domain>,
    /// Connection limit, with the name of the configured route whose mail shares it.
    pub connections: Option<(u64, Arc<str>)>,
    /// Rate limit, with the name of the configured route whose mail shares it.
    pub rate: Option<(MessageRate, Arc<str>)>,
    /// Maximum number of messages per SMTP session.
    pub messages_per_session: Option<u64>,
}

/// Next hop of a route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum NextHop {
    /// The destination's configured next hop, or else its MX hosts.
    #[default]
    ByDestination,
    /// Relay host from `mailrook sending relay`.
    Relay(Arc<SenderRelay>),
    /// Next hop of the sender's route with this index in `outgoing.route`.
    BySender(usize),
}

/// Name under which a message's sender may have a route, with the relay host of that name.
pub(crate) type SenderMatch = (RelayedSender, Option<Arc<SenderRelay>>);

/// Index of the configured routes.
#[derive(Default)]
pub(crate) struct RouteSelector {
    by_destination: MailRouteTable<Entry>,
    by_sender: HashMap<RelayedSender, MailRouteTable<Entry>>,
}

struct Entry {
    index: usize,
    name: Arc<str>,
    config: MailRouteConfig,
}

impl RouteSelector {
    pub(crate) fn new(routes: &[MailRouteConfig]) -> RouteSelector {
        let mut selector = RouteSelector::default();
        for (index, config) in routes.iter().enumerate() {
            let sender = config.sender.clone().map(|sender| match sender {
                MailRouteSender::Address(address) => RelayedSender::Address(address),
                MailRouteSender::Domain(domain) => RelayedSender::Domain(domain),
            });
            let table = match sender {
                Some(sender) => selector.by_sender.entry(sender).or_default(),
                None => &mut selector.by_destination,
            };
            let entry = Entry { index, name: config.name().into(), config: config.clone() };
            match &config.domain {
                MailRouteDomain::Exactly(name) => _ = table.domains.insert(name.clone(), entry),
                MailRouteDomain::Below(name) => _ = table.subdomains.insert(name.clone(), entry),
                MailRouteDomain::All => table.default = Some(entry),
            }
        }
        selector
    }

    /// True if any route names a sender.
    pub(crate) fn depends_on_sender(&self) -> bool {
        !self.by_sender.is_empty()
    }

    /// Combines the matching routes: those for sender and destination, for the destination, for the
    /// sender, and for all mail. `senders` begins with the most specific. `allows_relay` is false if
    /// the destination has a next hop of its own.
    pub(crate) fn select(
        &self,
        destination: &Domain,
        senders: &[SenderMatch],
        allows_relay: bool,
    ) -> OutboundRoute {
        let name = DnsName::parse(destination.as_str()).ok();
        let mut route = OutboundRoute::default();
        let mut next_hop = None;
        for table in senders.iter().filter_map(|(sender, _)| self.by_sender.get(sender)) {
            for entry in entries_naming(table, name.as_ref()) {
                entry.fill(&mut route);
                next_hop = next_hop.or(entry.next_hop());
            }
        }
        for entry in entries_naming(&self.by_destination, name.as_ref()) {
            entry.fill(&mut route);
        }
        if !allows_relay {
            next_hop = next_hop.or(Some(NextHop::ByDestination));
        }
        for (sender, relay) in senders {
            next_hop = next_hop.or(relay.clone().map(NextHop::Relay));
            if let Some(entry) = self.by_sender.get(sender).and_then(|table| table.default.as_ref())
            {
                entry.fill(&mut route);
                next_hop = next_hop.or(entry.next_hop());
            }
        }
        if let Some(entry) = &self.by_destination.default {
            entry.fill(&mut route);
        }
        route.next_hop = next_hop.unwrap_or_default();
        route
    }
}

/// Lists the routes that name a domain or one of its parents, nearest first.
fn entries_naming<'a>(table: &'a MailRouteTable<Entry>, name: Option<&DnsName>) -> Vec<&'a Entry> {
    let mut entries = Vec::from_iter(name.and_then(|name| table.domains.get(name)));
    if !table.subdomains.is_empty() {
        let parents = std::iter::successors(name.and_then(DnsName::parent), DnsName::parent);
        entries.extend(parents.filter_map(|parent| table.subdomains.get(&parent)));
    }
    entries
}

impl Entry {
    fn next_hop(&self) -> Option<NextHop> {
        self.config.sets_next_hop().then_some(NextHop::BySender(self.index))
    }

    /// Supplies the settings that no more specific route has set.
    fn fill(&self, route: &mut OutboundRoute) {
        let own = &self.config.shaping;
        route.source_addresses.extend(&own.source_addresses);
        route.messages_per_session = route.messages_per_session.or(own.messages_per_session);
        if route.helo.is_none() {
            route.helo.clone_from(&own.helo);
        }
        if route.connections.is_none() {
            route.connections = own.connections.map(|limit| (limit, Arc::clone(&self.name)));
        }
        if route.rate.is_none() {
            route.rate = own.rate.map(|rate| (rate, Arc::clone(&self.name)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{domain, routes};

    #[test]
    fn each_setting_comes_from_the_most_specific_route() {
        let selector = RouteSelector::new(&routes(&[
            "domain = '*'\nhelo = 'all.test'\nmessages_per_session = 7",
            "sender = 'a.test'\nhost = 'gate.test'\nhelo = 'a.test'\nrate = '1/s'",
            "domain = '*.big.test'\nrate = '2/s'",
            "sender = 'a.test'\ndomain = 'partner.test'\nhost = 'other.test'",
        ]));
        let senders = [(RelayedSender::Domain(domain("a.test")), None)];
        let route = selector.select(&domain("x.big.test"), &senders, true);
        assert_eq!(route.next_hop, NextHop::BySender(1));
        assert_eq!(route.helo, Some(domain("a.test")));
        assert_eq!(route.messages_per_session, Some(7));
        assert_eq!(route.rate.unwrap().0.to_string(), "2/1s");
        let next_hop = |to: &str| selector.select(&domain(to), &senders, false).next_hop;
        assert_eq!(next_hop("partner.test"), NextHop::BySender(3));
        assert_eq!(next_hop("routed.test"), NextHop::ByDestination);
        let other = selector.select(&domain("partner.test"), &[], true);
        assert_eq!((other.helo, other.rate), (Some(domain("all.test")), None));
    }
}
