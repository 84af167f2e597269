//! MTA-STS policy, which requires remote MTAs to deliver a domain's mail over verified TLS
//! (RFC 8461 §3.2).

use std::{fmt::Write, time::Duration};

use mailrook_config::MtaStsConfig;
use mailrook_types::Domain;

/// Time for which senders cache an enforced policy. RFC 8461 §3.2 expects weeks, so that an
/// attacker cannot wait for it to expire.
const MAX_AGE_ENFORCED: Duration = Duration::from_secs(30 * 86_400);
/// Time for which senders cache a policy in testing mode, which may be withdrawn.
const MAX_AGE_TESTED: Duration = Duration::from_secs(86_400);

/// Prefix of the host that a domain's policy is fetched from.
pub(crate) const HOST_PREFIX: &str = "mta-sts.";

/// Policy that the site publishes for each of its domains.
pub(crate) struct Policy {
    mode: &'static str,
    max_age: Duration,
}

impl Policy {
    /// Returns the configured policy; `None` if the site publishes none.
    pub(crate) fn from_config(config: MtaStsConfig) -> Option<Policy> {
        let (mode, max_age) = match config {
            MtaStsConfig::Off => return None,
            MtaStsConfig::Testing => ("testing", MAX_AGE_TESTED),
            MtaStsConfig::Enforce => ("enforce", MAX_AGE_ENFORCED),
        };
        Some(Policy { mode, max_age })
    }

    /// Policy text for a domain with these MX hosts.
    pub(crate) fn text(&self, hosts: &[Domain]) -> String {
        let mut text = format!("version: STSv1\r\nmode: {}\r\n", self.mode);
        for host in hosts {
            let _ = write!(text, "mx: {host}\r\n");
        }
        let _ = write!(text, "max_age: {}\r\n", self.max_age.as_secs());
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_names_every_host() {
        let host = |name| Domain::parse(name).unwrap();
        let hosts = [host("mx1.example.org"), host("mx2.example.org")];
        let text = |config| Policy::from_config(config).unwrap().text(&hosts);
        assert_eq!(
            text(MtaStsConfig::Enforce),
            "version: STSv1\r\nmode: enforce\r\nmx: mx1.example.org\r\nmx: mx2.example.org\r\nmax_age: 2592000\r\n"
        );
        assert!(text(MtaStsConfig::Testing).contains("mode: testing\r\n"));
    }
}
