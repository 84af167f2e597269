//! `check_host()` function (RFC 7208 §4).

use std::{net::IpAddr, sync::Arc};

use futures::future::{BoxFuture, join_all};
use mailrook_dns::{
    DnsName,
    dns_list::reverse_query_name,
    resolve::{DnsAnswer, QueryType},
};

use super::{
    SpfResult,
    macro_string::{MacroString, MacroValues},
    record::{Directive, Mechanism, PrefixLengths, SpfRecord},
};
use crate::{
    limits::{SPF_HOSTS_MAX, SPF_NAMES_TIMEOUT, SPF_TERMS_MAX, SPF_VOID_LOOKUPS_MAX},
    timed_resolver::TimedResolver,
};

/// Arguments of `check_host()`, unparsed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CheckHostArguments<'a> {
    pub(crate) client: IpAddr,
    pub(crate) helo: &'a str,
    pub(crate) local_part: &'a str,
    pub(crate) domain: &'a str,
}

/// Result of `check_host()`.
#[derive(Debug)]
pub(crate) struct CheckHostResult {
    pub(crate) result: SpfResult,
    pub(crate) problem: Option<Box<str>>,
}

/// Error that ends the evaluation.
enum CheckHostError {
    /// A lookup failed; a later attempt may succeed.
    Temporary(String),
    /// The record is invalid (`permerror`).
    Permanent(String),
}

/// State of an evaluation in progress, including its lookup counts.
struct HostCheck<'a> {
    arguments: CheckHostArguments<'a>,
    resolver: TimedResolver<'a>,
    terms: u32,
    /// Number of terms with void lookups, and the index of the last such term.
    void_lookups: u32,
    last_void_term: u32,
    /// Validated PTR names of the client, once they have been looked up.
    validated_names: Option<Vec<DnsName>>,
}

/// Evaluates whether the client is authorised to send for the domain.
pub(crate) async fn check_host(
    arguments: CheckHostArguments<'_>,
    resolver: TimedResolver<'_>,
) -> CheckHostResult {
    let arguments = CheckHostArguments { client: arguments.client.to_canonical(), ..arguments };
    let mut evaluation = HostCheck {
        arguments,
        resolver,
        terms: 0,
        void_lookups: 0,
        last_void_term: 0,
        validated_names: None,
    };
    // Macros may expand to any name, but the sender's domain or the HELO name must be a host name,
    // not a literal such as `[192.0.2.1]`.
    if DnsName::parse(arguments.domain).is_err() {
        return CheckHostResult { result: SpfResult::None, problem: None };
    }
    let (result, problem) = match evaluation.evaluate_domain(arguments.domain.to_owned()).await {
        Ok(result) => (result, None),
        Err(CheckHostError::Temporary(why)) => (SpfResult::TempError, Some(why.into())),
        Err(CheckHostError::Permanent(why)) => (SpfResult::PermError, Some(why.into())),
    };
    CheckHostResult { result, problem }
}

impl HostCheck<'_> {
    fn evaluate_domain(
        &mut self,
        domain: String,
    ) -> BoxFuture<'_, Result<SpfResult, CheckHostError>> {
        Box::pin(async move {
            // RFC 7208 §4.3: a malformed or single-label name has no result.
            let name = DnsName::parse_printable(&domain).ok();
            let Some(name) = name.filter(|name| name.parent().is_some()) else {
                return Ok(SpfResult::None);
            };
            let Some(record) = self.look_up_record(&name).await? else {
                return Ok(SpfResult::None);
            };
            for Directive { result, mechanism } in &record.directives {
                if self.matches(mechanism, &domain).await? {
                    return Ok(*result);
                }
            }
            let Some(redirect) = &record.redirect else {
                return Ok(SpfResult::Neutral);
            };
            self.count_term()?;
            let target = self.expand(redirect, &domain).await;
            match self.evaluate_domain(target.clone()).await? {
                SpfResult::None => Err(missing_record(&target)),
                result => Ok(result),
            }
        })
    }

    /// Looks up and selects the record (RFC 7208 §4.4, §4.5).
    async fn look_up_record(&self, name: &DnsName) -> Result<Option<SpfRecord>, CheckHostError> {
        let answer = match self.resolver.lookup(name, QueryType::Txt).await {
            Ok(answer) => answer,
            Err(error) if error.is_not_found() => return Ok(None),
            Err(error) => return Err(CheckHostError::Temporary(format!("{name}: {error}"))),
        };
        let mut records = answer.txt_records().filter(|text| SpfRecord::is_spf_record(text));
        let Some(record) = records.next() else {
            return Ok(None);
        };
        if records.next().is_some() {
            return Err(CheckHostError::Permanent(format!("{name} has multiple SPF records")));
        }
        let bad = |term: super::record::InvalidTerm| {
            CheckHostError::Permanent(format!("{name}: cannot parse {}", term.0))
        };
        SpfRecord::parse(record).map(Some).map_err(bad)
    }

    async fn matches(
        &mut self,
        mechanism: &Mechanism,
        domain: &str,
    ) -> Result<bool, CheckHostError> {
        let client = self.arguments.client;
        Ok(match mechanism {
            Mechanism::All => true,
            Mechanism::Ip4(network, bits) => is_in_network(client, IpAddr::V4(*network), *bits),
            Mechanism::Ip6(network, bits) => is_in_network(client, IpAddr::V6(*network), *bits),
            Mechanism::Include(target) => {
                self.count_term()?;
                let target = self.expand(target, domain).await;
                match self.evaluate_domain(target.clone()).await? {
                    SpfResult::Pass => true,
                    SpfResult::None => return Err(missing_record(&target)),
                    _ => false,
                }
            }
            Mechanism::A(target, bits) => {
                let target = self.target_name(target.as_ref(), domain).await?;
                let answer = self.look_up(target, self.address_query_type()).await?;
                answer.is_some_and(|answer| bits.contain_client(&answer, client))
            }
            Mechanism::Mx(target, bits) => {
                let target = self.target_name(target.as_ref(), domain).await?;
                self.matches_mx(target, *bits).await?
            }
            Mechanism::Exists(target) => {
                let target = self.target_name(Some(target), domain).await?;
                self.look_up(target, QueryType::A).await?.is_some()
            }
            Mechanism::Ptr(target) => {
                let target = self.target_name(target.as_ref(), domain).await?;
                let names = self.validated_names().await;
                target.is_some_and(|target| names.iter().any(|name| name.is_within(&target)))
            }
        })
    }

    async fn matches_mx(
        &mut self,
        target: Option<DnsName>,
        bits: PrefixLengths,
    ) -> Result<bool, CheckHostError> {
        let Some(answer) = self.look_up(target, QueryType::Mx).await? else {
            return Ok(false);
        };
        if answer.mx_records().count() > SPF_HOSTS_MAX {
            return Err(CheckHostError::Permanent("too many MX records".into()));
        }
        for host in answer.mx_records().filter(|host| !host.exchange.is_root()) {
            let found =
                self.look_up(Some(host.exchange.clone()), self.address_query_type()).await?;
            if found.is_some_and(|found| bits.contain_client(&found, self.arguments.client)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Validated PTR names of the client (RFC 7208 §5.5); a failed lookup counts as "no name". The
    /// client's operator controls these names and must not be able to exhaust the time for the
    /// domain's own record, so all these lookups share [`SPF_NAMES_TIMEOUT`].
    async fn validated_names(&mut self) -> Vec<DnsName> {
        if let Some(names) = &self.validated_names {
            return names.clone();
        }
        let names =
            self.look_up_validated_names(self.resolver.with_time_limit(SPF_NAMES_TIMEOUT)).await;
        self.validated_names.insert(names).clone()
    }

    async fn look_up_validated_names(&self, resolver: TimedResolver<'_>) -> Vec<DnsName> {
        let client = self.arguments.client;
        let zone = match client {
            IpAddr::V4(_) => "in-addr.arpa",
            IpAddr::V6(_) => "ip6.arpa",
        };
        let Ok(query) = DnsName::parse(&reverse_query_name(client, zone)) else {
            return Vec::new();
        };
        let Ok(answer) = resolver.lookup(&query, QueryType::Ptr).await else {
            return Vec::new();
        };
        let names = answer.names().take(SPF_HOSTS_MAX).map(async |name| {
            let found = resolver.lookup(name, self.address_query_type()).await;
            let is_its = found.is_ok_and(|found| found.addresses().any(|ip| ip == client));
            is_its.then(|| name.clone())
        });
        join_all(names).await.into_iter().flatten().collect()
    }

    /// Target domain of a term: its argument, or the record's own domain. Counts the term against
    /// the lookup limit.
    async fn target_name(
        &mut self,
        macro_string: Option<&MacroString>,
        domain: &str,
    ) -> Result<Option<DnsName>, CheckHostError> {
        self.count_term()?;
        let name = match macro_string {
            Some(macro_string) => self.expand(macro_string, domain).await,
            None => domain.to_owned(),
        };
        Ok(DnsName::parse_printable(&name).ok())
    }

    async fn expand(&mut self, macro_string: &MacroString, domain: &str) -> String {
        let name = self.macro_client_name(macro_string, domain).await;
        macro_string.expand_domain(&self.macro_values(domain, &name))
    }

    /// Client's name for `%{p}`: the domain itself, else a subdomain, else any (RFC 7208 §7.3).
    async fn macro_client_name(&mut self, macro_string: &MacroString, domain: &str) -> String {
        let names = match macro_string.uses_client_name() {
            true => self.validated_names().await,
            false => Vec::new(),
        };
        let domain = DnsName::parse_printable(domain).ok();
        let is_domain = |name: &&DnsName| Some(*name) == domain.as_ref();
        let is_below = |name: &&DnsName| domain.as_ref().is_some_and(|top| name.is_within(top));
        let found = names.iter().find(is_domain);
        let found = found.or_else(|| names.iter().find(is_below));
        let found = found.or(names.first());
        found.map_or("unknown", DnsName::as_str).to_owned()
    }

    fn macro_values<'v>(&'v self, domain: &'v str, name: &'v str) -> MacroValues<'v> {
        MacroValues {
            client: self.arguments.client,
            local_part: self.arguments.local_part,
            sender_domain: self.arguments.domain,
            domain,
            helo: self.arguments.helo,
            name,
        }
    }

    /// Looks up the records for a term, enforcing the void lookup limit (RFC 7208 §4.6.4). `mx`
    /// counts once, however many of its hosts have no address in the client's address family.
    async fn look_up(
        &mut self,
        name: Option<DnsName>,
        kind: QueryType,
    ) -> Result<Option<Arc<DnsAnswer>>, CheckHostError> {
        let Some(name) = name else {
            return Ok(None);
        };
        match self.resolver.lookup(&name, kind).await {
            Ok(answer) if !answer.records.is_empty() => return Ok(Some(answer)),
            Err(error) if !error.is_not_found() => {
                return Err(CheckHostError::Temporary(format!("{name}: {error}")));
            }
            _ => {}
        }
        if self.last_void_term != self.terms {
            self.last_void_term = self.terms;
            self.void_lookups += 1;
        }
        match self.void_lookups {
            ..=SPF_VOID_LOOKUPS_MAX => Ok(None),
            _ => Err(CheckHostError::Permanent("too many void DNS lookups".into())),
        }
    }

    fn count_term(&mut self) -> Result<(), CheckHostError> {
        self.terms += 1;
        match self.terms {
            ..=SPF_TERMS_MAX => Ok(()),
            _ => Err(CheckHostError::Permanent("too many DNS lookups".into())),
        }
    }

    fn address_query_type(&self) -> QueryType {
        match self.arguments.client {
            IpAddr::V4(_) => QueryType::A,
            IpAddr::V6(_) => QueryType::Aaaa,
        }
    }
}

fn missing_record(target: &str) -> CheckHostError {
    let target: String = target.chars().take(80).collect();
    CheckHostError::Permanent(format!("{target:?} has no SPF record"))
}

impl PrefixLengths {
    fn contain_client(self, answer: &DnsAnswer, client: IpAddr) -> bool {
        let bits = match client {
            IpAddr::V4(_) => self.v4,
            IpAddr::V6(_) => self.v6,
        };
        answer.addresses().any(|ip| is_in_network(client, ip, bits))
    }
}

/// True if the first `bits` bits are equal. Addresses of different families never match.
fn is_in_network(client: IpAddr, network: IpAddr, bits: u8) -> bool {
    let differing = match (client, network) {
        (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        _ => return false,
    };
    differing >= u32::from(bits)
}

#[cfg(test)]
mod tests {
    use std::{future::pending, time::Duration};

    use mailrook_dns::{
        Resolve,
        resolve::{LookupResult, MxRecord, RecordData},
    };
    use mailrook_test_dns::FakeResolver;
    use tokio::time::Instant;

    use super::*;

    /// Never answers for names below `slow.test`.
    struct Slow(FakeResolver);

    impl Resolve for Slow {
        fn lookup<'a>(&'a self, name: &'a DnsName, kind: QueryType) -> BoxFuture<'a, LookupResult> {
            match name.as_str().ends_with(".slow.test") {
                true => Box::pin(pending()),
                false => self.0.lookup(name, kind),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_clients_slow_names_do_not_keep_it_from_failing() {
        let dns = Slow(FakeResolver::new());
        let record = b"v=spf1 ptr exists:%{p}.a.test ptr a -all".as_slice();
        dns.0
            .add("bank.test", RecordData::Txt(record.into()))
            .add("bank.test", RecordData::A([192, 0, 2, 1].into()));
        for n in 0..SPF_HOSTS_MAX {
            let name = DnsName::parse(&format!("n{n}.slow.test")).unwrap();
            dns.0.add("7.2.0.192.in-addr.arpa", RecordData::Ptr(name));
        }
        let arguments = CheckHostArguments {
            client: [192, 0, 2, 7].into(),
            helo: "n1.slow.test",
            local_part: "a",
            domain: "bank.test",
        };
        let resolver = TimedResolver::new(&dns, Instant::now() + Duration::from_secs(3));
        assert_eq!(check_host(arguments, resolver).await.result, SpfResult::Fail);
    }

    /// Macros may produce names that no host has: here from the HELO `[192.0.2.9]`, and from an address with `+` and
    /// `=`.
    #[tokio::test]
    async fn names_by_macros_may_have_any_character() {
        let dns = FakeResolver::new();
        let texts = [
            ("a.test", "v=spf1 include:%{i}._ip.%{h}._ehlo.%{d}._spf.b.test -all"),
            ("192.0.2.9._ip.[192.0.2.9]._ehlo.a.test._spf.b.test", "v=spf1 +all"),
            ("c.test", "v=spf1 exists:%{l}._users.%{d} -all"),
        ];
        for (name, text) in texts {
            dns.add(name, RecordData::Txt(text.as_bytes().into()));
        }
        dns.add("ann+x=1._users.c.test", RecordData::A([127, 0, 0, 2].into()));
        for (local, domain, result) in [
            ("ann", "a.test", SpfResult::Pass),
            ("ann+x=1", "c.test", SpfResult::Pass),
            ("ann+x=2", "c.test", SpfResult::Fail),
        ] {
            let arguments = CheckHostArguments {
                client: [192, 0, 2, 9].into(),
                helo: "[192.0.2.9]",
                local_part: local,
                domain,
            };
            let resolver = TimedResolver::new(&dns, Instant::now() + Duration::from_secs(3));
            assert_eq!(check_host(arguments, resolver).await.result, result, "{local} {domain}");
        }
    }

    /// RFC 7208 §6.2: explanations do not change the result.
    #[tokio::test(start_paused = true)]
    async fn an_explanation_that_cannot_be_asked_for_costs_nothing() {
        let dns = Slow(FakeResolver::new());
        let record = b"v=spf1 -all exp=why.slow.test".as_slice();
        dns.0.add("bank.test", RecordData::Txt(record.into()));
        let arguments = CheckHostArguments {
            client: [192, 0, 2, 7].into(),
            helo: "mx.test",
            local_part: "a",
            domain: "bank.test",
        };
        let began = Instant::now();
        let resolver = TimedResolver::new(&dns, began + Duration::from_secs(3));
        assert_eq!(check_host(arguments, resolver).await.result, SpfResult::Fail);
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    /// RFC 7208 §4.6.4 counts terms: `mx` is one.
    #[tokio::test]
    async fn mail_hosts_without_ipv6_are_one_void_term() {
        let dns = FakeResolver::new();
        let record = b"v=spf1 mx ip6:2001:db8::/32 -all".as_slice();
        dns.add("bank.test", RecordData::Txt(record.into()));
        for n in 0..SPF_HOSTS_MAX {
            let name = format!("mx{n}.test");
            let exchange = DnsName::parse(&name).unwrap();
            dns.add(&name, RecordData::A([192, 0, 2, 1].into()))
                .add("bank.test", RecordData::Mx(MxRecord { preference: 10, exchange }));
        }
        let arguments = CheckHostArguments {
            client: "2001:db8::1".parse().unwrap(),
            helo: "mx.test",
            local_part: "a",
            domain: "bank.test",
        };
        let resolver = TimedResolver::new(&dns, Instant::now() + Duration::from_secs(3));
        assert_eq!(check_host(arguments, resolver).await.result, SpfResult::Pass);
    }
}
