//! Warnings about forwarders that hide the addresses of clients, on port 25 or over HTTP.

use std::{
    fs::File,
    io::{Read, read_to_string},
    net::IpAddr,
};

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_config::Config;

/// Maximum read from a routing table. A container has a few routes, but a router may have a million.
const ROUTES_BYTES_MAX: u64 = 64 * 1_024;

/// Reports the first suspect that the configuration does not list as an SMTP client.
pub fn forwarder_problem(config: &Config, suspects: &[IpAddr]) -> Option<Finding> {
    let ip = suspects.iter().find(|ip| !is_listed(config, **ip))?;
    let found = format!(
        "Port 25 seems to see only a forwarder's address, {ip}, so SPF, block lists and rate \
         limits check the wrong address."
    );
    let advice = "Preserve client addresses: use host networking, or the PROXY protocol with \
                  connections.proxies. If this is a mail gateway or an application, add it to \
                  [[smtp_client]]. The warning ends after a restart, or a day without such mail.";
    let finding = Finding::new(Severity::Warning, "node", &config.hostname, found);
    Some(finding.with_advice(advice).in_subsystem(Subsystem::Filter))
}

/// Reports a loopback client whose mail the filter has stopped, unless it is listed by now.
/// `is_table_stored` is true if the cluster stores the client table, which a file would override.
pub fn loopback_client_problem(
    config: &Config,
    ip: IpAddr,
    is_table_stored: bool,
) -> Option<Finding> {
    if is_listed(config, ip) {
        return None;
    }
    let found = format!(
        "Mail from the unlisted local client {ip} is filtered, and was deferred or marked as spam."
    );
    let step = match is_table_stored {
        true => {
            "to a file with all the entries that `mailrook config show` prints, and run \
                 `mailrook config set --file FILE`"
        }
        false => "to the configuration file, and run `mailrook reload`",
    };
    let advice = format!(
        "If it is a mail gateway or an application, add the entry `[[smtp_client]]` \
         `preset = \"gateway\"` `networks = [\"{ip}\"]` {step}. Its mail then skips the spam \
         filter, unless you add `spam_filter = true`. A proxy or tunnel must send the PROXY \
         protocol instead. The warning ends after an hour without such mail."
    );
    let finding = Finding::new(Severity::Warning, "node", &config.hostname, found);
    Some(finding.with_advice(advice).in_subsystem(Subsystem::Filter))
}

/// Reports a listed reverse proxy that does not name its clients.
pub fn reverse_proxy_problem(config: &Config, proxy: &str) -> Finding {
    let found = format!(
        "The reverse proxy at {proxy} sends requests without X-Forwarded-For, so its clients share \
         one address in login delays, limits and logs."
    );
    let advice = "Make it set that header and preserve Host: see \
                  docs/guides/operations/reverse-proxy.md. The warning ends ten minutes later.";
    let finding = Finding::new(Severity::Warning, "node", &config.hostname, found);
    finding.with_advice(advice).in_subsystem(Subsystem::Configuration)
}

/// Returns this host's default gateways; in a container, the addresses of the bridge.
pub fn default_gateways() -> Vec<IpAddr> {
    let read = |path: &str| {
        File::open(path)
            .and_then(|file| read_to_string(file.take(ROUTES_BYTES_MAX)))
            .unwrap_or_default()
    };
    let routes = read("/proc/net/route") + "\n" + &read("/proc/net/ipv6_route");
    routes.lines().filter_map(default_gateway).collect()
}

/// Parses a line of either routing table. The kernel prints IPv4 addresses in host byte order.
fn default_gateway(route: &str) -> Option<IpAddr> {
    let fields: Vec<&str> = route.split_whitespace().collect();
    match fields[..] {
        [_, "00000000", hop, ..] => {
            Some(IpAddr::from(u32::from_str_radix(hop, 16).ok()?.to_ne_bytes()))
        }
        [_, "00", _, _, hop, ..] => {
            Some(IpAddr::from(u128::from_str_radix(hop, 16).ok()?.to_be_bytes()))
        }
        _ => None,
    }
}

/// True if the administrator has listed the address.
fn is_listed(config: &Config, ip: IpAddr) -> bool {
    config.smtp_client.iter().flat_map(|entry| &entry.networks).any(|it| it.0.contains(ip))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_entry_goes_where_the_client_table_is() {
        let text = "hostname = 'm.test'\n[[tls.certificate]]\nchain = 'a'\nkey = 'b'\n";
        let config = Config::parse(text, std::path::Path::new("/m.toml")).unwrap();
        for (is_stored, command) in [(false, "mailrook reload"), (true, "config set --file")] {
            let problem = loopback_client_problem(&config, [127, 0, 0, 1].into(), is_stored);
            assert!(problem.unwrap().advice.unwrap().contains(command));
        }
    }

    #[test]
    fn default_gateways_are_read_from_both_routing_tables() {
        let hop = u32::from_ne_bytes([172, 17, 0, 1]);
        let zero = "0".repeat(32);
        let routes = format!(
            "Iface\tDestination\tGateway\neth0\t00000000\t{hop:08X}\t0003\neth0\t000011AC\t00000000\t0001\n\
             {zero} 00 {zero} 00 fd000000000000000000000000000001 00000400 eth0\n"
        );
        let found = routes.lines().filter_map(default_gateway);
        let found: Vec<String> = found.map(|ip| ip.to_string()).collect();
        assert_eq!(found, ["172.17.0.1", "fd00::1"]);
    }
}
