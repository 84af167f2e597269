//! Table of TLS decisions.

use super::*;

use MessageTlsPreference::{NotRequired, Required, Unspecified};
use mailrook_dns::tlsa::{TlsaMatchingType, TlsaSelector, TlsaUsage};

const NO_POLICY: MtaStsStatus = MtaStsStatus::NoPolicy;
const ENFORCE: MtaStsStatus = MtaStsStatus::Enforce { matches: true };
const ENFORCE_OTHERS: MtaStsStatus = MtaStsStatus::Enforce { matches: false };
const TESTING: MtaStsStatus = MtaStsStatus::Testing { matches: true };
const TESTING_OTHERS: MtaStsStatus = MtaStsStatus::Testing { matches: false };

fn name(text: &str) -> DnsName {
    DnsName::parse(text).unwrap()
}

fn records() -> DaneStatus {
    DaneStatus::Records {
        records: vec![TlsaRecord {
            usage: TlsaUsage::DaneTa,
            selector: TlsaSelector::PublicKey,
            matching_type: TlsaMatchingType::Sha256,
            data: vec![7; 32].into(),
        }],
        base_domain: name("base.test"),
    }
}

/// Decision as a short text, with its names.
fn outcome(input: &TlsDecisionInput<'_>) -> String {
    let join = |names: &[DnsName]| {
        let names: Vec<&str> = names.iter().map(DnsName::as_str).collect();
        names.join(" ")
    };
    match decide_tls(input) {
        Ok(TlsDecision { tls, requiretls }) => {
            let tls = match tls {
                TlsRequirement::Never => "never".to_owned(),
                TlsRequirement::Opportunistic => "opportunistic".to_owned(),
                TlsRequirement::Encrypted => "encrypted".to_owned(),
                TlsRequirement::Pkix { names } => format!("pkix {}", join(&names)),
                TlsRequirement::Dane { names, .. } => format!("dane {}", join(&names)),
            };
            format!("{tls}{}", if requiretls { " +requiretls" } else { "" })
        }
        Err(refusal) => {
            let when = if refusal.is_temporary { "defer" } else { "fail" };
            format!("{when} {:?} {}", refusal.reason, refusal.enhanced_status())
        }
    }
}

fn check(
    table: &[(DaneStatus, MtaStsStatus, MessageTlsPreference, MailRouteTls, DnssecStatus, &str)],
) {
    let (host, next_hop) = (name("mx.test"), name("example.test"));
    for (dane, sts, message, route, mx, expected) in table {
        let input = TlsDecisionInput {
            host: Some(&host),
            next_hop: Some(&next_hop),
            mx_dnssec: *mx,
            dane,
            mta_sts: *sts,
            message: *message,
            route,
        };
        assert_eq!(outcome(&input), *expected, "{input:?}");
    }
}

#[test]
fn by_policy() {
    use DaneStatus::{LookupFailed, NoUsableRecords, NotApplicable};
    use DnssecStatus::{Insecure, Secure};
    use MailRouteTls::ByPolicy;
    let bogus = || LookupFailed(LookupError::Bogus);
    let waits = "defer DaneLookupFailed(Bogus) 4.7.5";
    check(&[
        (NotApplicable, NO_POLICY, Unspecified, ByPolicy, Insecure, "opportunistic"),
        (NotApplicable, TESTING, Unspecified, ByPolicy, Insecure, "opportunistic"),
        (NotApplicable, TESTING_OTHERS, Unspecified, ByPolicy, Insecure, "opportunistic"),
        (NotApplicable, ENFORCE, Unspecified, ByPolicy, Insecure, "pkix mx.test"),
        (
            NotApplicable,
            ENFORCE_OTHERS,
            Unspecified,
            ByPolicy,
            Insecure,
            "defer NotInMtaStsPolicy 4.7.5",
        ),
        // DANE takes precedence over MTA-STS, even if it fails.
        (
            records(),
            NO_POLICY,
            Unspecified,
            ByPolicy,
            Secure,
            "dane base.test mx.test example.test",
        ),
        (records(), ENFORCE, Unspecified, ByPolicy, Secure, "dane base.test mx.test example.test"),
        (
            records(),
            ENFORCE_OTHERS,
            Unspecified,
            ByPolicy,
            Secure,
            "dane base.test mx.test example.test",
        ),
        (bogus(), NO_POLICY, Unspecified, ByPolicy, Secure, waits),
        (bogus(), ENFORCE, Unspecified, ByPolicy, Secure, waits),
        (NoUsableRecords, NO_POLICY, Unspecified, ByPolicy, Secure, "encrypted"),
        (NoUsableRecords, TESTING, Unspecified, ByPolicy, Secure, "encrypted"),
        (NoUsableRecords, ENFORCE, Unspecified, ByPolicy, Secure, "pkix mx.test"),
        // RFC 8689 §3: the sender prefers delivery.
        (records(), ENFORCE, NotRequired, ByPolicy, Secure, "opportunistic"),
        (bogus(), ENFORCE_OTHERS, NotRequired, ByPolicy, Secure, "opportunistic"),
    ]);
}

#[test]
fn by_the_operator() {
    use DaneStatus::{LookupFailed, NotApplicable};
    use DnssecStatus::{Insecure, Secure};
    use MailRouteTls::{Encrypted, Never};
    let verified = |names: &[&str]| MailRouteTls::Verified {
        names: names.iter().map(|text| name(text)).collect(),
    };
    let timeout = || LookupFailed(LookupError::Timeout);
    check(&[
        (records(), ENFORCE, Unspecified, Never, Secure, "never"),
        (NotApplicable, NO_POLICY, Unspecified, Encrypted, Insecure, "encrypted"),
        (NotApplicable, NO_POLICY, NotRequired, Encrypted, Insecure, "encrypted"),
        (NotApplicable, ENFORCE, Unspecified, Encrypted, Insecure, "pkix mx.test"),
        (
            records(),
            NO_POLICY,
            Unspecified,
            Encrypted,
            Secure,
            "dane base.test mx.test example.test",
        ),
        (NotApplicable, NO_POLICY, Unspecified, verified(&[]), Insecure, "pkix mx.test"),
        (NotApplicable, NO_POLICY, NotRequired, verified(&[]), Insecure, "pkix mx.test"),
        (
            records(),
            NO_POLICY,
            Unspecified,
            verified(&[]),
            Secure,
            "dane base.test mx.test example.test",
        ),
        (records(), NO_POLICY, Unspecified, verified(&["x.test"]), Secure, "pkix x.test"),
        (
            timeout(),
            NO_POLICY,
            Unspecified,
            verified(&[]),
            Secure,
            "defer DaneLookupFailed(Timeout) 4.7.5",
        ),
    ]);
}

#[test]
fn with_requiretls() {
    use DaneStatus::{LookupFailed, NoUsableRecords, NotApplicable};
    use DnssecStatus::{Indeterminate, Insecure, Secure};
    use MailRouteTls::{ByPolicy, Never};
    let verified = MailRouteTls::Verified { names: vec![name("x.test")] };
    let dane = "dane base.test mx.test example.test +requiretls";
    let unproven = "fail HostUnproven 5.7.30";
    check(&[
        (records(), NO_POLICY, Required, ByPolicy, Secure, dane),
        (NotApplicable, NO_POLICY, Required, ByPolicy, Secure, "pkix mx.test +requiretls"),
        (NoUsableRecords, NO_POLICY, Required, ByPolicy, Secure, "pkix mx.test +requiretls"),
        (NotApplicable, ENFORCE, Required, ByPolicy, Insecure, "pkix mx.test +requiretls"),
        (NotApplicable, TESTING, Required, ByPolicy, Insecure, "pkix mx.test +requiretls"),
        (NotApplicable, TESTING_OTHERS, Required, ByPolicy, Insecure, unproven),
        (NotApplicable, NO_POLICY, Required, ByPolicy, Insecure, unproven),
        (NotApplicable, NO_POLICY, Required, ByPolicy, Indeterminate, unproven),
        (
            LookupFailed(LookupError::Bogus),
            ENFORCE,
            Required,
            ByPolicy,
            Secure,
            "defer DaneLookupFailed(Bogus) 4.7.5",
        ),
        (NotApplicable, NO_POLICY, Required, Never, Secure, "fail RouteWithoutTls 5.7.30"),
        (NotApplicable, NO_POLICY, Required, verified, Insecure, "pkix x.test +requiretls"),
    ]);
}

#[test]
fn a_host_without_a_name() {
    let verified = MailRouteTls::Verified { names: Vec::new() };
    for (message, route, expected) in [
        (Unspecified, MailRouteTls::ByPolicy, "opportunistic"),
        (Unspecified, verified.clone(), "fail NoName 5.3.5"),
        (Required, MailRouteTls::ByPolicy, "fail NothingToVerify 5.7.30"),
    ] {
        let input = TlsDecisionInput {
            host: None,
            next_hop: None,
            mx_dnssec: DnssecStatus::Indeterminate,
            dane: &DaneStatus::NotApplicable,
            mta_sts: NO_POLICY,
            message,
            route: &route,
        };
        assert_eq!(outcome(&input), expected);
    }
}
