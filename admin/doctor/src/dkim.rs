//! Checks that a domain's DKIM keys are published (RFC 6376).

use mailrook_admin_api::{Finding, Severity, quoted};
use mailrook_dns::{
    DnsName, Resolve,
    resolve::{LookupResult, QueryType},
};
use mailrook_mailauth::{DkimKeyState, DkimSelectorKey, DomainDkimKeys};
use mailrook_types::Domain;

use super::{SiteFacts, findings_builder::FindingsBuilder};

const OTHER_KEY: &str = "does not match the DKIM signing key";

/// A DKIM key stored in the cluster.
struct LocalKey {
    /// DNS name of the key's TXT record.
    name: DnsName,
    /// Expected value of the TXT record.
    record: String,
    /// True if the key is active.
    signs: bool,
}

pub(super) async fn examine(
    site: &SiteFacts,
    domain: &Domain,
    keys: &Result<DomainDkimKeys, String>,
) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("dkim", domain);
    let keys = match keys {
        Ok(keys) => in_use(domain, keys),
        Err(why) => {
            let advice =
                "`mailrook status` shows whether the cluster's account directory is available.";
            notes.add(
                Severity::Unknown,
                format!("The DKIM keys of {domain} cannot be read: {why}."),
                advice,
            );
            return notes.into_findings();
        }
    };
    if !keys.iter().any(|key| key.signs) {
        notes.add(
            Severity::Warning,
            format!(
                "Mail from {domain} is not DKIM-signed: large providers reject it, or treat it as spam."
            ),
            format!("Run `mailrook domain dkim create {domain}`, then publish the records that `mailrook domain \
             dns {domain}` prints."),
        );
    }
    for key in keys {
        let said = site.dns.lookup(&key.name, QueryType::Txt).await;
        judge(&mut notes, &key, &said);
    }
    notes.into_findings()
}

/// Checks the published record of one key. Returns `None` if the record is correct, or if there is
/// no such key.
pub async fn examine_key(
    site: &SiteFacts,
    keys: &DomainDkimKeys,
    selector: &str,
) -> Option<String> {
    let mut all = keys.keys().iter();
    let key = all.find(|key| key.selector.eq_ignore_ascii_case(selector))?;
    let key = LocalKey::read(keys.domain(), key)?;
    let mut notes = FindingsBuilder::new("dkim", keys.domain());
    judge(&mut notes, &key, &site.dns.lookup(&key.name, QueryType::Txt).await);
    let mut findings = notes.into_findings().into_iter();
    let trouble = findings.find(|finding| finding.severity != Severity::Good)?;
    Some(format!("{} {}", trouble.found, trouble.advice.unwrap_or_default()))
}

/// Looks up whether verifiers would find a key. `None` if that is unknown: the lookup failed, or
/// the name has other records besides the expected one.
pub async fn is_key_published(
    dns: &dyn Resolve,
    domain: &Domain,
    key: &DkimSelectorKey,
) -> Option<bool> {
    let key = LocalKey::read(domain, key)?;
    match dns.lookup(&key.name, QueryType::Txt).await {
        Ok(answer) if !answer.txt_records().any(|text| key.matches(text)) => Some(false),
        Ok(answer) => (answer.txt_records().all(|text| key.matches(text))).then_some(true),
        Err(error) => error.is_not_found().then_some(false),
    }
}

/// Describes a published record that would make the key's signatures fail: one with another key,
/// or with tags that rule this one out. `None` if none is visible.
pub async fn find_conflicting_record(
    dns: &dyn Resolve,
    domain: &Domain,
    key: &DkimSelectorKey,
) -> Option<String> {
    let key = LocalKey::read(domain, key)?;
    let answer = dns.lookup(&key.name, QueryType::Txt).await.ok()?;
    // A wildcard may answer with unrelated text.
    let mut keys = answer.txt_records().filter(|text| tag_value(text, b"p").is_some());
    keys.find(|text| !key.matches(text)).map(|text| key.describe_mismatch(text))
}

/// Returns the active and next keys, omitting retired ones.
fn in_use(domain: &Domain, keys: &DomainDkimKeys) -> Vec<LocalKey> {
    let keys = keys.keys().iter();
    let used = keys.filter(|key| key.state != DkimKeyState::Retired);
    used.filter_map(|key| LocalKey::read(domain, key)).collect()
}

impl LocalKey {
    fn read(domain: &Domain, key: &DkimSelectorKey) -> Option<LocalKey> {
        Some(LocalKey {
            name: DnsName::parse(&key.record_name(domain)).ok()?,
            record: key.record().ok()?,
            signs: key.state == DkimKeyState::Active,
        })
    }

    fn matches(&self, published: &[u8]) -> bool {
        is_same_key(self.record.as_bytes(), published)
    }

    fn describe_mismatch(&self, published: &[u8]) -> String {
        let fault = record_fault(self.record.as_bytes(), published);
        format!("The record at {} {}.", self.name, fault.unwrap_or(OTHER_KEY))
    }
}

/// True if verifiers would accept the expected record's key from the published one.
pub(super) fn is_same_key(expected: &[u8], published: &[u8]) -> bool {
    record_fault(expected, published).is_none()
}

/// Returns the reason why verifiers would not (RFC 6376 §3.6.1).
pub(super) fn record_fault(expected: &[u8], published: &[u8]) -> Option<&'static str> {
    let kind = |record| tag_value(record, b"k").unwrap_or_else(|| b"rsa".to_vec());
    let allows = |tag: &[u8], wanted: &[u8]| {
        tag_value(published, tag).is_none_or(|list| {
            list.split(|byte| *byte == b':').any(|item| item.eq_ignore_ascii_case(wanted))
        })
    };
    let is_version_first = published.trim_ascii_start().starts_with(b"v");
    if tag_value(published, b"p") != tag_value(expected, b"p") {
        Some(OTHER_KEY)
    } else if !kind(published).eq_ignore_ascii_case(&kind(expected)) {
        Some("has the wrong key type in k=")
    } else if tag_value(published, b"v").is_some_and(|of| of != b"DKIM1" || !is_version_first) {
        Some("must begin with v=DKIM1")
    } else if !allows(b"h", b"sha256") {
        Some("has an h= tag that excludes sha256")
    } else if !allows(b"s", b"email") && !allows(b"s", b"*") {
        Some("has an s= tag that excludes email")
    } else {
        None
    }
}

fn judge(notes: &mut FindingsBuilder, key: &LocalKey, said: &LookupResult) {
    let LocalKey { name, record, signs } = key;
    let advice = format!("Publish: {name}. TXT {}", quoted(record));
    let severity = if *signs { Severity::Broken } else { Severity::Advice };
    match said {
        Ok(answer) if answer.txt_records().any(|text| key.matches(text)) => {
            notes.good(format!("The key at {name} is published."));
        }
        Ok(answer) => {
            let published = answer.txt_records().next().unwrap_or_default();
            notes.add(severity, key.describe_mismatch(published), advice);
        }
        Err(error) if error.is_not_found() => {
            notes.add(severity, format!("The key {name} is not published."), advice)
        }
        Err(error) => notes.unknown(name, error),
    }
}

/// Extracts a tag's value from a record (RFC 6376 §3.6.1), with white space removed.
fn tag_value(record: &[u8], name: &[u8]) -> Option<Vec<u8>> {
    let mut record = record.to_vec();
    record.retain(|byte| !byte.is_ascii_whitespace());
    let mut tags = record.split(|byte| *byte == b';');
    tags.find_map(|tag| Some(tag.strip_prefix(name)?.strip_prefix(b"=")?.to_vec()))
}

#[cfg(test)]
mod tests {
    use mailrook_mailauth::DkimAlgorithm;
    use mailrook_types::Timestamp;

    use super::{super::testing::*, *};

    #[tokio::test]
    async fn tags_that_rule_out_the_key_are_named() {
        let (domain, test) = (Domain::parse("example.test").unwrap(), Test::new());
        let mut keys = DomainDkimKeys::from_stored(&domain, None).unwrap();
        keys.create("s1", DkimAlgorithm::Ed25519, DkimKeyState::Active, Timestamp(0)).unwrap();
        let (name, key) = ("s1._domainkey.example.test", &keys.keys()[0]);
        let record = key.record().unwrap();
        let (_, public) = record.split_once("; p=").unwrap();
        for (tags, fault) in [
            ("k=ed25519", None),
            (" v = DKIM1; h=sha1 : sha256; s=other:email; k=ed25519; t=y", None),
            ("k=ed25519; s=*", None),
            ("v=DKIM1; h=sha1; k=ed25519", Some("h=")),
            ("h=; k=ed25519", Some("h=")),
            ("s=tlsrpt; k=ed25519", Some("s=")),
            ("v=DKIM1", Some("k=")),
            ("v=DKIM2; k=ed25519", Some("v=")),
            ("k=ed25519; v=DKIM1", Some("v=")),
        ] {
            test.dns.clear(name, QueryType::Txt).add(name, txt(&format!("{tags}; p={public}")));
            let is_published = is_key_published(&*test.site.dns, &domain, key).await;
            assert_eq!(is_published, Some(fault.is_none()), "{tags}");
            let conflict = find_conflicting_record(&*test.site.dns, &domain, key).await;
            for found in [conflict, examine_key(&test.site, &keys, "s1").await] {
                assert_eq!(found.is_some(), fault.is_some(), "{tags}");
                assert!(found.unwrap_or_default().contains(fault.unwrap_or_default()), "{tags}");
            }
        }
    }

    #[tokio::test]
    async fn what_signs_is_published() {
        let domain = Domain::parse("example.test").unwrap();
        let test = Test::new();
        let mut keys = DomainDkimKeys::from_stored(&domain, None).unwrap();
        let severity = async |keys: &DomainDkimKeys| {
            let found = examine(&test.site, &domain, &Ok(keys.clone())).await;
            found.iter().map(|finding| finding.severity).collect::<Vec<_>>()
        };
        assert_eq!(severity(&keys).await, [Severity::Warning]);
        keys.create("s1", DkimAlgorithm::Ed25519, DkimKeyState::Active, Timestamp(0)).unwrap();
        assert_eq!(severity(&keys).await, [Severity::Broken]);
        let name = "s1._domainkey.example.test";
        test.dns.add(name, txt("v=DKIM1; k=ed25519; p=AAAA"));
        assert_eq!(severity(&keys).await, [Severity::Broken]);
        let record = keys.keys()[0].record().unwrap().replace("p=", "p= ");
        test.dns.clear(name, QueryType::Txt).add(name, txt(&record));
        assert_eq!(severity(&keys).await, [Severity::Good]);
        keys.create("s2", DkimAlgorithm::Ed25519, DkimKeyState::Next, Timestamp(0)).unwrap();
        assert_eq!(severity(&keys).await, [Severity::Good, Severity::Advice]);
        let trouble = async |selector| examine_key(&test.site, &keys, selector).await;
        assert_eq!(trouble("s1").await, None);
        let missing = "The key s2._domainkey.example.test is not published. Publish: ";
        assert!(trouble("S2").await.is_some_and(|text| text.starts_with(missing)));
        keys.create("s3", DkimAlgorithm::Rsa, DkimKeyState::Next, Timestamp(0)).unwrap();
        let found = examine(&test.site, &domain, &Ok(keys.clone())).await;
        // The record is split into strings of at most 255 octets, ready to paste into a zone.
        let record = quoted(&keys.keys()[2].record().unwrap());
        assert!(record.contains("\" \"") && found[2].advice.as_ref().unwrap().ends_with(&record));
        let away = examine(&test.site, &domain, &Err("no leader".to_owned())).await;
        assert_eq!(away[0].severity, Severity::Unknown);
    }
}
