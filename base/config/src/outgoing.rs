//! Table `[outgoing]`: outbound delivery and routes.

use std::{fmt, net::IpAddr, path::PathBuf, time::Duration};

use mailrook_dns::DnsName;
use mailrook_types::Domain;
use serde::{Serialize, Serializer};

use super::{
    declaration::{defaults, settings},
    reader::TableReader,
    route_shaping::{MailRouteSender, MailRouteShaping, MessageRate},
    value::{
        ByteSize, TimeSpan, boolean, choice, hostname, number, parsed_string, path, single_line,
        size, span, string_list,
    },
};

/// Default port (RFC 5321 §4.5.4.2).
const SMTP_PORT: u16 = 25;

/// Submission port with implicit TLS (RFC 8314 §3.3).
const SUBMISSIONS_PORT: u16 = 465;

/// Maximum number of routes; bounds the search for duplicates. Larger sites route through a relay
/// host.
const ROUTES_MAX: usize = 10_000;

settings! {
    /// [Outbound delivery](../guides/outbound/routing.md) to remote hosts.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct OutgoingConfig for Plain("outgoing") {
        /// Enables outbound delivery. If `false`, mail stays in the queue until delivery is enabled
        /// or the mail expires.
        send: bool = true, boolean;
        /// Makes a [new node](../guides/cluster/nodes.md) leave outbound mail to the others until
        /// SPF no longer fails it.
        wait_for_spf: bool = true, boolean, reloadable;
        // Short at first, because most failures are greylisting or a restart, then at least the 30
        // minutes of RFC 5321 §4.5.4.1.
        /// Delays between delivery attempts, each from 1s to 7d; the last one repeats.
        retry: Vec<TimeSpan> = ["1m", "5m", "10m", "15m", "30m", "1h", "2h", "3h"],
            string_list(parse_retry_delay), agree(Sending), ordered;
        // RFC 5321 §4.5.4.1: four to five days.
        /// Maximum time that a message stays in the queue before it bounces.
        expire_after: TimeSpan = "5d", span("1m", "30d"), agree(Front);
        /// Time in the queue after which the sender gets a delay DSN. With `"0s"`, only senders who
        /// request one get it.
        delay_notice_after: TimeSpan = "4h", span("0s", "30d"), agree(Front);
        /// Limit on the cluster's mail that is [held as
        /// undeliverable](../guides/outbound/queue.md). Above it, mail that passed neither SPF nor
        /// DKIM expires early, and then new mail for the failing addresses is deferred.
        undeliverable_size_max: ByteSize = "1GB", size("1MB", "1TB"), agree(Store);
        /// Limit on the cluster's [quarantine](../guides/outbound/queue.md#held-mail). Above it,
        /// mail that a rule or hook would hold is deferred. Logged-in users get twice the limit.
        quarantine_size_max: ByteSize = "1GB", size("1MB", "1TB"), agree(Store);
        /// Maximum total outbound connections from this node.
        connections_max: u64 = 200, number(1, 100_000);
        /// Maximum concurrent connections from this node to one destination. At most
        /// `connections_max`; the default is lowered to fit.
        connections_per_destination: u64 = 20, number(1, 100_000)
            => |default| default.min(connections_max);
        /// Sends over IPv4.
        ipv4: bool = true, boolean;
        /// Sends over IPv6.
        ipv6: bool = true, boolean;
        /// Source addresses of outbound connections: at most one IPv4 and one IPv6 address. Without
        /// them, the operating system chooses.
        source_addresses: Vec<IpAddr> = [], string_list(ip_address);
        /// DNS names of this site's mail servers in addition to `hostname`, used to detect MX
        /// records that would cause a mail loop. IP addresses have no effect.
        own_names: Vec<DnsName> = [], string_list(domain_name);
        /// Enforces the DANE policies of recipient domains (RFC 7672), which requires DNSSEC.
        dane: bool = true, boolean, agree(Sending);
        /// Enforces the MTA-STS policies of recipient domains (RFC 8461).
        mta_sts: bool = true, boolean, agree(Sending);
        /// Records TLS results for daily reports to the domains that request them (TLS-RPT, RFC
        /// 8460).
        tls_reports: bool = true, boolean, agree(Sending);
        /// PEM file of CA certificates for verifying remote hosts, replacing the system trust
        /// store.
        #[serde(skip_serializing_if = "Option::is_none")]
        ca_file: Option<PathBuf>, path, default_is("the system's CAs"),
            example("/etc/mailrook/ca.pem");
    }
    tables {
        /// Routes that override the MX lookup.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        route: Vec<MailRouteConfig> = read_routes;
    }
}

impl Default for OutgoingConfig {
    fn default() -> OutgoingConfig {
        defaults(OutgoingConfig::read)
    }
}

settings! {
    /// [Routes](../guides/outbound/routing.md#routes) by destination or sender.
    pub(super) struct RouteKeys for Array("outgoing.route") {
        /// Domains of the route: `"example.org"`, `"*.example.org"` (all subdomains) or `"*"` (the
        /// default route, for a relay host).
        domain: Option<MailRouteDomain>, parsed_string(MailRouteDomain::parse), agree(Sending),
            default_is("`\"*\"` with `sender`; otherwise required"), shown("*");
        /// Restricts the route to the mail of an address, account or domain.
        sender: Option<MailRouteSender>, parsed_string(MailRouteSender::parse), agree(Sending),
            default_is("all senders"), example("news@example.org");
        /// Name or IP address of the next hop. A route that sets `port` or `tls`, but neither `host`
        /// nor `mx_of`, uses the domain's MX hosts.
        host: Option<MailRouteHost>, parsed_string(host), default_is("the domain's MX hosts"),
            shown("smtp.example.net");
        /// Another domain, whose MX hosts are used as the next hop instead of `host`.
        mx_of: Option<DnsName>, parsed_string(domain_name), agree(Sending), example("example.net");
        /// Port of the next hop; 465 uses implicit TLS.
        port: u64 = (SMTP_PORT), number(1, 65_535), shown(587);
        /// User name for SMTP AUTH at the next hop.
        user: Option<String>, single_line, shown("mail.example.org");
        /// File that contains only the password for SMTP AUTH.
        password_file: Option<PathBuf>, path, shown("/etc/mailrook/smarthost-password");
        // By default, send a password only to a host with a verified certificate.
        /// TLS level: `"policy"` follows DANE and MTA-STS, and otherwise uses opportunistic TLS;
        /// `"never"` uses no TLS; `"encrypted"` requires TLS, with any certificate; `"verified"`
        /// requires a certificate that is valid for the host's name or one of `certificate_names`.
        tls: MailRouteTlsConfig = "policy", choice(TLS_LEVELS), agree(Sending),
            default_is("`\"policy\"`; with `user`, `\"verified\"`"), shown("verified")
            => |default| if user.is_some() { MailRouteTlsConfig::Verified } else { default };
        /// Names that `"verified"` accepts in the certificate instead of the host's name.
        certificate_names: Vec<DnsName>, string_list(domain_name), default_is("the host's name"),
            example(["smtp.example.net"]);
        /// Source addresses: at most one IPv4 and one IPv6 address. A missing family is inherited.
        source_addresses: Vec<IpAddr>, string_list(ip_address),
            default_is("`outgoing.source_addresses`"), example(["192.0.2.2"]);
        /// HELO name, which should match the PTR record of the source address.
        helo: Option<Domain>, parsed_string(hostname), default_is("`hostname`"),
            example("news.example.org");
        /// Maximum concurrent connections from this node to one provider.
        connections: Option<u64>, number(1, 100_000),
            default_is("`outgoing.connections_per_destination` per domain or relay host"),
            example(5);
        /// Maximum rate from the whole cluster to one provider: messages per period of 1s to 1d,
        /// evenly spaced.
        rate: Option<MessageRate>, parsed_string(MessageRate::parse), agree(Sending),
            default_is("unlimited"), example("100/1m");
        /// Maximum number of messages per SMTP session.
        messages_per_session: Option<u64>, number(1, 1_000_000), default_is("unlimited"),
            example(20);
    }
}

/// Delivery route for a set of domains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MailRouteConfig {
    /// Domains that the route applies to.
    pub domain: MailRouteDomain,
    /// Sender that the route is restricted to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sender: Option<MailRouteSender>,
    /// Next hop; `None` for the normal MX lookup.
    #[serde(flatten)]
    pub to: Option<MailRouteTargetConfig>,
    /// Port of the next hop.
    pub port: u16,
    /// TLS security level.
    pub tls: MailRouteTlsConfig,
    /// Names to match in the certificate instead of the host name; any one suffices.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub certificate_names: Vec<DnsName>,
    /// SMTP AUTH credentials for the next hop.
    #[serde(flatten)]
    pub login: Option<MailRouteCredentials>,
    /// Source address, HELO name and limits.
    #[serde(flatten)]
    pub shaping: MailRouteShaping,
}

/// Domains that a route applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MailRouteDomain {
    /// `example.org`
    Exactly(DnsName),
    /// `*.example.org`: all subdomains.
    Below(DnsName),
    /// `*`: all domains without another route.
    All,
}

/// Next hop of a route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum MailRouteTargetConfig {
    /// One host.
    Host(MailRouteHost),
    /// MX hosts of a domain.
    MxOf(DnsName),
}

/// Host by name or by address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum MailRouteHost {
    /// Host name, resolved at delivery.
    Name(DnsName),
    /// IP address.
    Address(IpAddr),
}

impl fmt::Display for MailRouteTargetConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MailRouteTargetConfig::Host(MailRouteHost::Name(name)) => name.fmt(f),
            MailRouteTargetConfig::Host(MailRouteHost::Address(address)) => address.fmt(f),
            MailRouteTargetConfig::MxOf(domain) => write!(f, "the mail servers of {domain}"),
        }
    }
}

/// TLS security level of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum MailRouteTlsConfig {
    /// Follows DANE and MTA-STS; otherwise opportunistic TLS.
    Policy,
    /// No TLS.
    Never,
    /// TLS with any certificate.
    Encrypted,
    /// TLS with a valid certificate.
    Verified,
}

/// Credentials for a relay host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MailRouteCredentials {
    /// User name.
    pub user: String,
    /// File containing only the password.
    pub password_file: PathBuf,
}

impl OutgoingConfig {
    /// Returns the relay host (the next hop of the default route), if any.
    pub fn smart_host(&self) -> Option<&MailRouteTargetConfig> {
        let mut routes = self.route.iter();
        routes
            .find(|route| route.domain == MailRouteDomain::All && route.sender.is_none())?
            .to
            .as_ref()
    }
}

impl MailRouteConfig {
    /// Returns the unique name of the route: `*`, or `* from example.org`.
    pub fn name(&self) -> String {
        match &self.sender {
            Some(sender) => format!("{} from {sender}", self.domain),
            None => self.domain.to_string(),
        }
    }

    /// False if the route only shapes traffic, and leaves the next hop to less specific routes.
    pub fn sets_next_hop(&self) -> bool {
        self.to.is_some()
            || self.port != SMTP_PORT
            || self.tls != MailRouteTlsConfig::Policy
            || self.shaping == MailRouteShaping::default()
    }

    /// True if the route uses implicit TLS.
    pub fn implicit_tls(&self) -> bool {
        self.port == SUBMISSIONS_PORT
    }
}

impl MailRouteDomain {
    fn parse(text: &str) -> Result<MailRouteDomain, String> {
        let name = |name: &str| {
            domain_name(name).map_err(|_| {
                format!(
                    "{text:?} is not a domain pattern; use \"example.org\", \"*.example.org\" for \
                     its subdomains, or \"*\" for the default route"
                )
            })
        };
        match text.strip_prefix("*.") {
            _ if text == "*" => Ok(MailRouteDomain::All),
            Some(below) => name(below).map(MailRouteDomain::Below),
            None => name(text).map(MailRouteDomain::Exactly),
        }
    }
}

impl fmt::Display for MailRouteDomain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MailRouteDomain::Exactly(name) => name.fmt(f),
            MailRouteDomain::Below(name) => write!(f, "*.{name}"),
            MailRouteDomain::All => f.write_str("*"),
        }
    }
}

impl Serialize for MailRouteDomain {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

fn domain_name(text: &str) -> Result<DnsName, String> {
    DnsName::parse(text).map_err(|_| format!("{text:?} is not a valid DNS name"))
}

fn host(text: &str) -> Result<MailRouteHost, String> {
    if let Ok(address) = text.parse() {
        return Ok(MailRouteHost::Address(address));
    }
    let name = domain_name(text).map_err(|_| {
        format!(
            "{text:?} is not a host name or IP address; set the port separately, such as port = 587"
        )
    });
    name.map(MailRouteHost::Name)
}

fn ip_address(text: &str) -> Result<IpAddr, String> {
    text.parse()
        .map_err(|_| format!("{text:?} is not an IP address; use \"192.0.2.1\" or \"2001:db8::1\""))
}

pub(super) fn read(section: &TableReader<'_, '_>) -> OutgoingConfig {
    let outgoing = OutgoingConfig::read(section);
    check(&outgoing, section);
    outgoing
}

fn parse_retry_delay(text: &str) -> Result<TimeSpan, String> {
    let span = TimeSpan::parse(text)?;
    let bounds = Duration::from_secs(1)..=Duration::from_secs(7 * 86_400);
    match bounds.contains(&span.0) {
        true => Ok(span),
        false => Err(format!("{text:?}: expected a duration from 1s to 7d")),
    }
}

fn check(outgoing: &OutgoingConfig, section: &TableReader<'_, '_>) {
    let report = |name: &str, text: String| {
        let text = format!("{}: {text}", section.full_key(name));
        section.reader.report(section.line_of(name), text);
    };
    if outgoing.retry.is_empty() {
        report("retry", "expected at least one duration".to_owned());
    }
    if !outgoing.ipv4 && !outgoing.ipv6 {
        let text = "no mail can be sent with both IPv4 and IPv6 disabled; to hold mail in the queue, set send = false";
        report("ipv6", text.to_owned());
    }
    if outgoing.connections_per_destination > outgoing.connections_max {
        let text = format!(
            "{} exceeds connections_max = {}",
            outgoing.connections_per_destination, outgoing.connections_max
        );
        report("connections_per_destination", text);
    }
    if has_two_of_a_family(&outgoing.source_addresses) {
        report("source_addresses", ONE_SOURCE_PER_FAMILY.to_owned());
    }
}

const ONE_SOURCE_PER_FAMILY: &str = "at most one IPv4 and one IPv6 address are allowed; give each \
    further address to a sender, in an [[outgoing.route]] of its own";

fn has_two_of_a_family(addresses: &[IpAddr]) -> bool {
    let ipv4 = addresses.iter().filter(|ip| ip.is_ipv4()).count();
    ipv4 > 1 || addresses.len() - ipv4 > 1
}

fn read_routes(section: &TableReader<'_, '_>) -> Vec<MailRouteConfig> {
    let mut routes: Vec<MailRouteConfig> = Vec::new();
    for (entry, line) in section.tables("route") {
        let report = |text: String| {
            let text = format!("{}: {text}", entry.path);
            entry.reader.report(Some(line), text);
        };
        let Some(route) = read_route(&entry, &report) else {
            continue;
        };
        if routes.iter().any(|known| known.domain == route.domain && known.sender == route.sender) {
            report(format!("duplicate route for {}", route.name()));
        } else if routes.len() == ROUTES_MAX {
            report(format!("at most {ROUTES_MAX} routes are allowed"));
            break;
        } else {
            routes.push(route);
        }
    }
    routes
}

const TLS_LEVELS: &[(&str, MailRouteTlsConfig)] = &[
    ("policy", MailRouteTlsConfig::Policy),
    ("never", MailRouteTlsConfig::Never),
    ("encrypted", MailRouteTlsConfig::Encrypted),
    ("verified", MailRouteTlsConfig::Verified),
];

fn read_route(entry: &TableReader<'_, '_>, report: &dyn Fn(String)) -> Option<MailRouteConfig> {
    let RouteKeys {
        domain,
        host,
        mx_of,
        port,
        user,
        password_file,
        tls,
        certificate_names,
        sender,
        source_addresses,
        helo,
        connections,
        rate,
        messages_per_session,
    } = RouteKeys::read(entry);
    if entry.line_of("domain").is_none() && entry.line_of("sender").is_none() {
        report("`domain` is missing; set domain = \"*\" for a relay host".to_owned());
    }
    let to = match (host, mx_of) {
        (Some(_), Some(_)) => {
            report("`host` and `mx_of` are mutually exclusive".to_owned());
            return None;
        }
        (Some(host), None) => Some(MailRouteTargetConfig::Host(host)),
        (None, Some(domain)) => Some(MailRouteTargetConfig::MxOf(domain)),
        (None, None) => None,
    };
    let login = match (user, password_file) {
        (Some(user), Some(password_file)) => Some(MailRouteCredentials { user, password_file }),
        (None, None) => None,
        _ => {
            report("`user` and `password_file` must be set together".to_owned());
            return None;
        }
    };
    let route = MailRouteConfig {
        domain: domain.or(sender.as_ref().map(|_| MailRouteDomain::All))?,
        sender,
        to,
        port: u16::try_from(port).unwrap_or(SMTP_PORT),
        tls,
        certificate_names,
        login,
        shaping: MailRouteShaping {
            source_addresses,
            helo,
            connections,
            rate,
            messages_per_session,
        },
    };
    check_route(&route, report);
    Some(route)
}

fn check_route(route: &MailRouteConfig, report: &dyn Fn(String)) {
    if has_two_of_a_family(&route.shaping.source_addresses) {
        report(format!("source_addresses: {ONE_SOURCE_PER_FAMILY}"));
    }
    let by_address =
        matches!(route.to, Some(MailRouteTargetConfig::Host(MailRouteHost::Address(_))));
    let is_named = !route.certificate_names.is_empty();
    if route.login.is_some()
        && matches!(route.tls, MailRouteTlsConfig::Never | MailRouteTlsConfig::Policy)
    {
        let text = "a password requires TLS: set tls = \"verified\", or \"encrypted\" if the network path is trusted";
        report(text.to_owned());
    }
    if route.login.is_some() && route.to.is_none() {
        report("`user` requires a relay host: also set `host` or `mx_of`".to_owned());
    }
    if route.implicit_tls() && route.tls == MailRouteTlsConfig::Never {
        report("port 465 uses implicit TLS, which conflicts with tls = \"never\"".to_owned());
    }
    if route.tls == MailRouteTlsConfig::Verified && by_address && !is_named {
        let text = "an IP address has no name to verify the certificate against: set certificate_names, or \
         tls = \"encrypted\"";
        report(text.to_owned());
    }
    if route.tls != MailRouteTlsConfig::Verified && is_named {
        report("certificate_names requires tls = \"verified\"".to_owned());
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::Config;

    const LEAST: &str = "hostname = \"mail.example.org\"\n[[tls.certificate]]\nchain = \"a.pem\"\nkey = \"a.key\"\n";

    #[test]
    fn mistakes_are_named() {
        for (text, said) in [
            ("retry = []", "outgoing.retry: expected at least one duration"),
            ("retry = [\"1ms\"]", "from 1s to 7d"),
            ("ipv4 = false\nipv6 = false", "set send = false"),
            ("connections_max = 5\nconnections_per_destination = 6", "exceeds connections_max = 5"),
            ("source_addresses = [\"192.0.2.1\", \"192.0.2.2\"]", "one IPv4 and one IPv6 address"),
            ("[[outgoing.route]]\nhost = \"a.test\"", "`domain` is missing"),
            ("[[outgoing.route]]\ndomain = \"*x\"", "is not a domain pattern"),
            (
                "[[outgoing.route]]\ndomain = \"*\"\nhost = \"a.test:587\"",
                "separately, such as port = 587",
            ),
            (
                "[[outgoing.route]]\ndomain = \"*\"\nhost = \"a.test\"\nmx_of = \"b.test\"",
                "mutually exclusive",
            ),
            (
                "[[outgoing.route]]\ndomain = \"*\"\nhost = \"a.test\"\nuser = \"u\"",
                "`user` and `password_file` must be set together",
            ),
            (
                "[[outgoing.route]]\ndomain = \"*\"\nhost = \"a.test\"\nuser = \"u\"\npassword_file = \"p\"\ntls = \"policy\"",
                "a password requires TLS",
            ),
            (
                "[[outgoing.route]]\ndomain = \"*\"\nuser = \"u\"\npassword_file = \"p\"",
                "`user` requires a relay host",
            ),
            (
                "[[outgoing.route]]\ndomain = \"*\"\nhost = \"192.0.2.1\"\ntls = \"verified\"",
                "an IP address has no name",
            ),
            (
                "[[outgoing.route]]\ndomain = \"a.test\"\n[[outgoing.route]]\ndomain = \"A.test\"",
                "duplicate route for a.test",
            ),
            (
                "[dns]\nservers = [\"ns.test\"]",
                "dns.servers: \"ns.test\" is not a DNS server address",
            ),
            ("[dns]\ndnssec = \"off\"\ntrust_anchor = \"a\"", "remove one of them"),
        ] {
            let text = format!("{LEAST}[outgoing]\n{text}\n");
            let problems = Config::parse(&text, Path::new("/etc/m.toml"));
            let problems = problems.expect_err(&text).to_string();
            assert!(problems.contains(said), "{text}\n{problems}");
        }
    }
}
