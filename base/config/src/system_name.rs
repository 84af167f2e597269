//! The fully qualified name of this machine, found without DNS.

use std::fs;

use mailrook_types::Domain;

use crate::value;

/// Returns the system's host name if it is fully qualified, or else its full form in `/etc/hosts`.
pub fn system_name() -> Option<Domain> {
    let uname = rustix::system::uname();
    let own = uname.nodename().to_str().ok()?;
    if own.contains('.') {
        return value::hostname(own).ok();
    }
    let hosts = fs::read("/etc/hosts").ok()?;
    let hosts = String::from_utf8_lossy(&hosts);
    hosts.lines().find_map(|line| full_name(own, line))
}

/// Returns the full form of `own` on a line of hosts(5) that lists it: a name that extends it, or
/// else the canonical name.
fn full_name(own: &str, line: &str) -> Option<Domain> {
    let (own, line) = (own.to_lowercase(), line.split('#').next()?.to_lowercase());
    let names: Vec<&str> = line.split_whitespace().skip(1).collect();
    let prefix = format!("{own}.");
    let extended = names.iter().find(|name| name.starts_with(&prefix));
    let name = extended.or(names.first())?;
    let is_loopback = name.starts_with("localhost") || name.ends_with(".localhost");
    if !names.contains(&own.as_str()) || !name.contains('.') || is_loopback {
        return None;
    }
    value::hostname(name).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_has_the_full_name() {
        for (line, expected) in [
            ("10.1.0.5\tm0.mail.svc.test\tm0", Some("m0.mail.svc.test")),
            ("127.0.1.1 M0 m0.example.org # me", Some("m0.example.org")),
            ("::2 mail.example.org m0", Some("mail.example.org")),
            ("127.0.0.1 localhost.localdomain m0", None),
            ("10.1.0.6 m1.example.org m1", None),
            ("10.1.0.5 m0", None),
            ("# 10.1.0.5 m0.example.org m0", None),
        ] {
            let found = full_name("m0", line);
            assert_eq!(found.as_ref().map(Domain::as_str), expected, "{line}");
        }
    }
}
