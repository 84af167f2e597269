//! Checks that outgoing DMARC and TLS reports are DKIM-signed, which TLS reports must be
//! (RFC 8460 §3).

use mailrook_admin_api::{Finding, Severity};
use mailrook_mailauth::{DkimKeyState, DomainDkimKeys};

use super::findings_builder::FindingsBuilder;

/// Checks that the reporting domain has an active DKIM key.
pub(super) fn judge(keys: &DomainDkimKeys) -> Vec<Finding> {
    let domain = keys.domain();
    let mut notes = FindingsBuilder::new("reports", domain);
    let mut all = keys.keys().iter();
    match all.any(|key| key.state == DkimKeyState::Active) {
        true => notes.good(format!(
            "Outgoing DMARC and TLS reports are DKIM-signed for {domain}."
        )),
        false => notes.add(
            Severity::Warning,
            format!(
                "Outgoing reports are sent from {domain}, which has no active DKIM key: receivers \
             discard unsigned TLS reports."
            ),
            format!(
                "Run `mailrook domain dkim create {domain}`, then publish the records that `mailrook \
                 domain dns {domain}` prints. Or set `from` in [reports] to an address in a \
                 domain that has keys."
            ),
        ),
    }
    notes.into_findings()
}

#[cfg(test)]
mod tests {
    use mailrook_mailauth::DkimAlgorithm;
    use mailrook_types::{Domain, Timestamp};

    use super::*;

    #[test]
    fn reports_need_a_key() {
        let domain = Domain::parse("example.test").unwrap();
        let mut keys = DomainDkimKeys::from_stored(&domain, None).unwrap();
        assert_eq!(judge(&keys)[0].severity, Severity::Warning);
        keys.create("s", DkimAlgorithm::Ed25519, DkimKeyState::Active, Timestamp(0)).unwrap();
        assert_eq!(judge(&keys)[0].severity, Severity::Good);
    }
}
