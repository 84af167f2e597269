//! Hides the account key that the zone of a commercial DNS list begins with.

use crate::DnsName;

/// First labels of public zones, besides those that end in `bl` or `wl`.
const PUBLIC_LABELS: &str = "all allow allowlist auth b backscatter black blacklist block \
    blocklist bogons combined db deny dul dyna fresh grey hostkarma http ips ix list lists local \
    multi noptr rep sbl-xbl score smtp socks spam spamrbl spamsources truncate web white \
    whitelist z zen zombie zrd";

/// Length from which a label is taken for a key, wherever it stands.
const KEY_CHARS_MIN: usize = 20;

/// Returns the zone as it may be shown: `***.zen.dq.spamhaus.net`. Keys have no common form, so an
/// unfamiliar first label is masked.
pub fn masked_zone(zone: &DnsName) -> DnsName {
    let mut labels = Vec::from_iter(zone.as_str().split('.'));
    let below_domain = labels.len().saturating_sub(2);
    for (at, label) in labels.iter_mut().enumerate().take(below_domain) {
        if label.len() >= KEY_CHARS_MIN || (at == 0 && !is_public(label)) {
            *label = "***";
        }
    }
    DnsName::parse_printable(&labels.join(".")).unwrap_or_else(|_| DnsName::root())
}

fn is_public(label: &str) -> bool {
    // As in `dnsbl-1.uceprotect.net`
    let word = label.trim_end_matches(|c: char| c.is_ascii_digit() || c == '-');
    let is_list = word.len() <= 6 && (word.ends_with("bl") || word.ends_with("wl"));
    label.len() - word.len() <= 2 && (is_list || PUBLIC_LABELS.split(' ').any(|it| it == word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_masked_and_public_zones_are_not() {
        let masked = |zone: &str| masked_zone(&DnsName::parse(zone).unwrap()).to_string();
        for zone in ["zen.spamhaus.org", "dbl.spamhaus.org", "dnsbl-1.uceprotect.net", "bl.test"] {
            assert_eq!(masked(zone), zone);
        }
        assert_eq!(masked("k3y.zen.dq.spamhaus.net"), "***.zen.dq.spamhaus.net");
        assert_eq!(masked("list123456.bl.test"), "***.bl.test");
        assert_eq!(masked("zen.0123456789abcdef0123456789.bl.test"), "zen.***.bl.test");
    }
}
