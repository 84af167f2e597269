//! MTA-STS policy, which requires remote MTAs to deliver a domain's mail over verified TLS
//! (RFC 8461 §3.2).

use std::{fmt::Write, time::Duration};

use mailrook_types::Domain;

/// Time for which senders cache an enforced policy. RFC 8461 §3.2 expects weeks, so that an
/// attacker cannot wait for it to expire.
const MAX_AGE_ENFORCED: Duration = Duration::from_secs(30 * 86_400);
/// Time for which senders cache a policy in testing mode, which may be withdrawn.
const MAX_AGE_TESTED: Duration = Duration::from_secs(86_400);

/// Prefix of the host that a domain's policy is fetched from.
pub(crate) const HOST_PREFIX: &str = "mta-sts.";

/// Mode of a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MtaStsMode {
    /// Senders deliver anyway, and report what would have failed.
    Testing,
    /// Senders deliver only to the named hosts, with a valid certificate.
    Enforce,
}

/// Policy text for a domain with these MX hosts.
pub(crate) fn policy_text(mode: MtaStsMode, hosts: &[Domain]) -> String {
    let (name, max_age) = match mode {
        MtaStsMode::Testing => ("testing", MAX_AGE_TESTED),
        MtaStsMode::Enforce => ("enforce", MAX_AGE_ENFORCED),
    };
    let mut text = format!("version: STSv1\r\nmode: {name}\r\n");
    for host in hosts {
        let _ = write!(text, "mx: {host}\r\n");
    }
    let _ = write!(text, "max_age: {}\r\n", max_age.as_secs());
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_names_every_host() {
        let host = |name| Domain::parse(name).unwrap();
        let hosts = [host("mx1.example.org"), host("mx2.example.org")];
        assert_eq!(
            policy_text(MtaStsMode::Enforce, &hosts),
            "version: STSv1\r\nmode: enforce\r\nmx: mx1.example.org\r\nmx: mx2.example.org\r\nmax_age: 2592000\r\n"
        );
        assert!(policy_text(MtaStsMode::Testing, &hosts).contains("mode: testing\r\n"));
    }
}
