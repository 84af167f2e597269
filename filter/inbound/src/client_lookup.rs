//! Lookups at connection time: the client's reverse DNS, DNS list entries and network reputation.

use std::{net::IpAddr, time::Duration};

use futures::future::join_all;
use mailrook_config::{DnsListConfig, DnsListSubjectConfig, SpamFilterConfig};
use mailrook_dns::{
    DnsName, Resolve,
    dns_list::{
        DnsList, DnsListError, DnsListStatus, ReverseDnsStatus, check_address, check_domain,
        check_reverse_dns, masked_zone,
    },
    resolve::LookupError,
};
use mailrook_net::is_public_address;
use tokio::time::timeout;
use tracing::warn;

use crate::{
    ReputationRecord, ReputationStore, ReputationSubject, SpamScore,
    rule::authentication::NamedDomain,
};

/// Results of the connection-time lookups for a client.
#[derive(Clone, Debug)]
pub(crate) struct ClientLookup {
    pub(crate) name: ReverseDnsStatus,
    pub(crate) lists: Vec<DnsListResult>,
    /// Reputation of the client's network. `None` if it cannot be read now.
    pub(crate) reputation: Option<ReputationRecord>,
}

/// Result of one DNS list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DnsListResult {
    /// Zone of the list, with its key masked.
    pub(crate) zone: DnsName,
    /// True if listed clients are rejected.
    pub(crate) refuses: bool,
    pub(crate) answer: DnsListScore,
}

/// Outcome of a DNS list lookup, with its score.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DnsListScore {
    Listed(SpamScore),
    NotListed,
    Unknown,
}

impl ClientLookup {
    /// Runs all lookups concurrently.
    pub(crate) async fn look_up(
        address: IpAddr,
        settings: &SpamFilterConfig,
        dns: &dyn Resolve,
        time_limit: Duration,
        reputation: &ReputationStore,
    ) -> ClientLookup {
        let network = ReputationSubject::network_of(address);
        let (name, lists, record) = futures::join!(
            timeout(time_limit, check_reverse_dns(dns, address)),
            query_dns_lists(settings, dns, time_limit, DnsListQuery::Address(address)),
            reputation.lookup(&network),
        );
        ClientLookup {
            name: name.unwrap_or(ReverseDnsStatus::LookupFailed(LookupError::Timeout)),
            lists,
            reputation: record.ok(),
        }
    }

    /// Returns a DNS blocklist whose listing rejects this client, unless the client is also on an
    /// allowlist.
    pub(crate) fn refusing_list(&self) -> Option<&DnsName> {
        let listed = self.lists.iter().filter_map(|found| match found.answer {
            DnsListScore::Listed(points) => Some((found, points)),
            _ => None,
        });
        let is_good = listed.clone().any(|(_, points)| points < SpamScore::ZERO);
        let mut refusing =
            listed.filter(|(found, points)| found.refuses && *points > SpamScore::ZERO);
        refusing.next().filter(|_| !is_good).map(|(found, _)| &found.zone)
    }

    /// True if the greeting should be delayed.
    pub(crate) fn is_suspicious(&self) -> bool {
        let listed: SpamScore = self.lists.iter().map(|found| found.points()).sum();
        let is_bad = self.reputation.is_some_and(ReputationRecord::is_bad);
        listed > SpamScore::ZERO || is_bad || self.name == ReverseDnsStatus::NoName
    }
}

impl DnsListResult {
    /// Returns the spam score for this DNS list result.
    pub(crate) fn points(&self) -> SpamScore {
        match self.answer {
            DnsListScore::Listed(points) => points,
            DnsListScore::NotListed | DnsListScore::Unknown => SpamScore::ZERO,
        }
    }
}

/// Address or domains to look up in DNS lists.
#[derive(Clone, Copy)]
pub(crate) enum DnsListQuery<'a> {
    /// Client address. Private addresses are not looked up, because no list has them and they
    /// should not be disclosed.
    Address(IpAddr),
    /// Domains of a message. All are looked up, and the highest score is used.
    Domains(&'a [NamedDomain]),
}

/// Queries all DNS lists for this kind of subject concurrently. A list that does not answer does not affect the others.
pub(crate) async fn query_dns_lists(
    settings: &SpamFilterConfig,
    dns: &dyn Resolve,
    time_limit: Duration,
    subject: DnsListQuery<'_>,
) -> Vec<DnsListResult> {
    let of = match subject {
        DnsListQuery::Address(_) => DnsListSubjectConfig::Address,
        DnsListQuery::Domains(_) => DnsListSubjectConfig::Domain,
    };
    let is_known_outside = match subject {
        DnsListQuery::Address(address) => is_public_address(address),
        DnsListQuery::Domains(_) => true,
    };
    let lists = settings.list.iter();
    let concerned = lists.filter(|list| list.of == of && is_known_outside);
    let asked = concerned.map(async |list| {
        let (zone, dns_list) = (&masked_zone(&list.zone), &to_dns_list(list));
        let read = |answer: Result<_, _>| {
            to_score(zone, answer.unwrap_or(Err(DnsListError::LookupFailed(LookupError::Timeout))))
        };
        let answer = match subject {
            DnsListQuery::Address(address) => {
                read(timeout(time_limit, check_address(dns, dns_list, address)).await)
            }
            DnsListQuery::Domains(domains) => {
                let ask = |named: &NamedDomain| {
                    let (domain, vouches) = (named.domain.clone(), named.vouches);
                    async move {
                        let asked = check_domain(dns, dns_list, &domain);
                        match read(timeout(time_limit, asked).await) {
                            // An allowlist entry applies only to an authenticated domain.
                            DnsListScore::Listed(points)
                                if points < SpamScore::ZERO && !vouches =>
                            {
                                DnsListScore::NotListed
                            }
                            answer => answer,
                        }
                    }
                };
                let answers = join_all(domains.iter().map(ask)).await;
                let worst = answers.into_iter().max_by_key(status_rank);
                worst.unwrap_or(DnsListScore::NotListed)
            }
        };
        DnsListResult { zone: zone.clone(), refuses: list.refuse, answer }
    });
    join_all(asked).await
}

fn to_dns_list(list: &DnsListConfig) -> DnsList {
    let codes = list.codes.iter();
    DnsList {
        zone: list.zone.clone(),
        weights: codes.map(|(code, score)| (*code, score.0)).collect(),
        default_weight: list.points.map(|score| score.0),
    }
}

fn status_rank(answer: &DnsListScore) -> (bool, SpamScore) {
    match answer {
        DnsListScore::Listed(points) => (true, *points),
        DnsListScore::NotListed => (false, SpamScore::ZERO),
        DnsListScore::Unknown => (false, SpamScore(1)),
    }
}

fn to_score(zone: &DnsName, answer: Result<DnsListStatus, DnsListError>) -> DnsListScore {
    match answer {
        Ok(DnsListStatus::Listed { weight, .. }) => DnsListScore::Listed(SpamScore(weight)),
        Ok(DnsListStatus::NotListed) => DnsListScore::NotListed,
        Err(error) => {
            // The list refuses queries or no longer exists, so the operator must change the
            // settings.
            if !matches!(error, DnsListError::LookupFailed(_)) {
                warn!(%zone, %error, "cannot use a DNS list: check its settings");
            }
            DnsListScore::Unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc};

    use mailrook_config::SpamScoreConfig;
    use mailrook_dns::resolve::{QueryType, RecordData};
    use mailrook_store_memory::MemoryCluster;
    use mailrook_test_dns::FakeResolver;

    use super::*;
    use crate::{monitored_resolver::LOOKUP_TIMEOUT, tests::rig::Quiet};

    fn list(zone: &str, points: i32) -> DnsListConfig {
        DnsListConfig {
            zone: DnsName::parse(zone).unwrap(),
            codes: BTreeMap::new(),
            points: Some(SpamScoreConfig(points)),
            of: DnsListSubjectConfig::Address,
            refuse: points > 0,
        }
    }

    async fn look(dns: &dyn Resolve) -> ClientLookup {
        let settings = SpamFilterConfig {
            list: vec![list("bl.test", 30), list("ok.test", -20)],
            ..SpamFilterConfig::default()
        };
        let reputation = ReputationStore::new(Arc::new(MemoryCluster::new()));
        let address = Ipv4Addr::new(192, 0, 2, 7).into();
        ClientLookup::look_up(address, &settings, dns, LOOKUP_TIMEOUT, &reputation).await
    }

    #[tokio::test]
    async fn a_good_list_outweighs_a_refusing_one() {
        let dns = FakeResolver::new();
        assert!(look(&dns).await.refusing_list().is_none());
        let listed = || RecordData::A([127, 0, 0, 2].into());
        dns.add("7.2.0.192.bl.test", listed());
        let found = look(&dns).await;
        assert_eq!(found.refusing_list().unwrap().as_str(), "bl.test");
        assert!(found.is_suspicious());
        dns.add("7.2.0.192.ok.test", listed());
        assert!(look(&dns).await.refusing_list().is_none());
    }

    #[tokio::test]
    async fn key_of_a_list_is_queried_but_not_shown() {
        let dns = FakeResolver::new();
        dns.add("7.2.0.192.k3y.bl.test", RecordData::A([127, 0, 0, 2].into()));
        let settings =
            SpamFilterConfig { list: vec![list("k3y.bl.test", 30)], ..SpamFilterConfig::default() };
        let subject = DnsListQuery::Address([192, 0, 2, 7].into());
        let found = query_dns_lists(&settings, &dns, LOOKUP_TIMEOUT, subject).await;
        assert_eq!((found[0].zone.as_str(), found[0].points()), ("***.bl.test", SpamScore(30)));
    }

    #[tokio::test]
    async fn lists_that_are_down_say_nothing() {
        let dns = FakeResolver::new();
        dns.fail("7.2.0.192.bl.test", QueryType::A, LookupError::Timeout).fail(
            "7.2.0.192.in-addr.arpa",
            QueryType::Ptr,
            LookupError::Timeout,
        );
        let found = look(&dns).await;
        assert_eq!(found.lists[0].answer, DnsListScore::Unknown);
        assert!(found.refusing_list().is_none() && !found.is_suspicious());
    }

    #[tokio::test]
    async fn a_good_name_helps_only_who_has_it() {
        let dns = FakeResolver::new();
        dns.add("bank.test.ok.test", RecordData::A([127, 0, 0, 2].into()));
        let mut good = list("ok.test", -20);
        good.of = DnsListSubjectConfig::Domain;
        let settings = SpamFilterConfig { list: vec![good], ..SpamFilterConfig::default() };
        for (vouches, expected) in
            [(true, DnsListScore::Listed(SpamScore(-20))), (false, DnsListScore::NotListed)]
        {
            let domain = DnsName::parse("bank.test").unwrap();
            let named = [NamedDomain { domain, vouches }];
            let found =
                query_dns_lists(&settings, &dns, LOOKUP_TIMEOUT, DnsListQuery::Domains(&named))
                    .await;
            assert_eq!(found[0].answer, expected);
        }
    }

    #[tokio::test]
    async fn nobody_outside_is_asked_for_an_address_behind_this_network() {
        let dns = FakeResolver::new();
        let settings =
            SpamFilterConfig { list: vec![list("bl.test", 30)], ..SpamFilterConfig::default() };
        for (address, asked) in [("10.0.0.7", 0), ("fd00::7", 0), ("192.0.2.7", 1)] {
            let subject = DnsListQuery::Address(address.parse().unwrap());
            let found = query_dns_lists(&settings, &dns, LOOKUP_TIMEOUT, subject).await;
            assert_eq!(found.len(), asked, "{address}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_that_does_not_answer_hides_no_other() {
        let dns = Arc::new(FakeResolver::new());
        dns.add("7.2.0.192.bl.test", RecordData::A([127, 0, 0, 2].into()));
        let quiet = Quiet::new(dns);
        *quiet.silent.lock() = Some("ok.test");
        let found = look(&*quiet).await;
        assert_eq!(found.refusing_list().unwrap().as_str(), "bl.test");
        assert_eq!(found.lists[1].answer, DnsListScore::Unknown);
    }
}
