//! Scheduling of renewals and retries.

use std::time::Duration;

use mailrook_pacing::Backoff;
use mailrook_types::{Domain, Timestamp};

use crate::record::{CertificateRecord, IssuedFacts};

/// Renewal jitter as a fraction of the certificate's lifetime, so that certificates issued together
/// are not all due at once.
const SPREAD: f64 = 1.0 / 24.0;

/// Tolerated clock skew between nodes, in seconds.
const CLOCK_SKEW_MAX_S: i64 = 3_600;

/// Renewal time of a certificate: at two thirds of its lifetime, minus jitter. `random` is between
/// 0 and 1.
pub(crate) fn renewal_time(valid_from: Duration, expires: Duration, random: f64) -> Duration {
    let life = expires.saturating_sub(valid_from);
    valid_from + life.mul_f64(2.0 / 3.0 - SPREAD * random)
}

/// Exponential backoff after `attempts` consecutive failures (at least one), capped at `max`.
/// `random`, between 0 and 1, adds up to 25% jitter.
pub(crate) fn pause(attempts: u32, first: Duration, max: Duration, random: f64) -> Duration {
    let delay = Backoff::new(first, max).delay(attempts.saturating_sub(1));
    delay.mul_f64(1.0 + random / 4.0)
}

/// True if a certificate with these names has to be ordered now.
pub(crate) fn is_due(
    record: Option<&CertificateRecord>,
    names: &[Domain],
    directory: &str,
    now: Timestamp,
) -> bool {
    let Some(record) = record else {
        return true;
    };
    // A failure dated in the future was recorded by a wrong clock, so its backoff is ignored.
    let is_waiting = (record.failure_at(directory)).is_some_and(|failure| {
        (failure.at.saturating_sub(CLOCK_SKEW_MAX_S)..failure.retry_at()).contains(&now.as_secs())
    });
    !is_waiting && needs_order(record, names, directory, now)
}

/// True if a node that uses this CA needs to order the certificate, ignoring backoff.
///
/// A different issuing CA does not trigger an order, because nodes configured differently would
/// take turns ordering forever.
pub(crate) fn needs_order(
    record: &CertificateRecord,
    names: &[Domain],
    directory: &str,
    now: Timestamp,
) -> bool {
    let Some(issued) = &record.issued else {
        return true;
    };
    let has = |name: &Domain| issued.names.iter().any(|known| known == name.as_str());
    let is_needed = now.as_secs() >= issued.renewal
        || !names.iter().all(has)
        || record.request_at(directory).is_some()
        || is_staging(&issued.directory) && !is_staging(directory);
    is_needed && !is_protected(record, directory, now)
}

/// True if an order at this CA would replace a trusted certificate by a test certificate.
pub(crate) fn is_protected(record: &CertificateRecord, directory: &str, now: Timestamp) -> bool {
    let is_trusted =
        |issued: &IssuedFacts| !is_staging(&issued.directory) && now.as_secs() < issued.expires;
    is_staging(directory) && record.issued.as_ref().is_some_and(is_trusted)
}

/// True for the test environments of Let's Encrypt and Google Trust Services.
pub(crate) fn is_staging(directory: &str) -> bool {
    let url = directory.to_ascii_lowercase();
    let host = url.trim_start_matches("https://").split(['/', ':']).next();
    host.is_some_and(|host| {
        host.starts_with("acme-staging") && host.ends_with(".letsencrypt.org")
            || host.ends_with(".test-api.pki.goog")
    })
}

/// Returns the DNS names to order. Until its regular renewal a certificate only gains names;
/// otherwise nodes that need different names would keep reordering it. After a failure, the extra
/// names are dropped because they may have caused it.
pub(crate) fn names_to_order(
    record: &CertificateRecord,
    names: &[Domain],
    now: Timestamp,
) -> Vec<Domain> {
    let mut all = names.to_vec();
    if let Some(issued) = &record.issued
        && now.as_secs() < issued.renewal
        && record.failure.is_none()
    {
        let old = issued.names.iter().filter_map(|name| Domain::parse(name).ok());
        all.extend(old.filter(|name| !names.contains(name)));
    }
    all
}

/// True if a certificate is not yet overdue, or a node is trying to renew it. A certificate that no
/// node needs any more is retired before it expires.
pub(crate) fn is_kept_up(record: &CertificateRecord, now: Timestamp) -> bool {
    let is_tried = (record.failure.as_ref())
        .is_some_and(|failure| failure.is_current(now) || now.as_secs() < failure.not_before);
    let is_valid = (record.issued.as_ref())
        .is_some_and(|issued| now.as_secs() < issued.renewal.midpoint(issued.expires));
    is_tried || is_valid
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::FailureRecord;

    #[test]
    fn renewals_leave_a_third_of_the_life() {
        let day = Duration::from_secs(86_400);
        let latest = renewal_time(day, 91 * day, 0.0);
        assert_eq!(latest.as_secs().div_ceil(3_600), 61 * 24);
        let early = renewal_time(day, 91 * day, 1.0);
        assert!((57 * day..58 * day).contains(&early), "{early:?}");
        assert_eq!(renewal_time(day, Duration::ZERO, 0.5), day);
    }

    /// Let's Encrypt forgives five failures an hour: letsencrypt.org/docs/rate-limits.
    #[test]
    fn failures_stay_below_the_limits_of_authorities() {
        let (first, max) = (Duration::from_secs(300), Duration::from_secs(43_200));
        let within_an_hour = (1..)
            .scan(Duration::ZERO, |at, attempts| {
                *at += pause(attempts, first, max, 0.0);
                Some(*at)
            })
            .take_while(|at| *at < Duration::from_secs(3_600));
        assert_eq!(within_an_hour.count() + 1, 4);
        assert_eq!(pause(u32::MAX, first, max, 1.0), max.mul_f64(1.25));
    }

    #[test]
    fn due_are_missing_old_and_incomplete_certificates() {
        let name = |name| Domain::parse(name).unwrap();
        let (now, ca) = (Timestamp::from_secs(1_000), "https://ca.test/dir");
        let names = [name("a.test"), name("b.test")];
        assert!(is_due(None, &names, ca, now));
        let mut record = CertificateRecord {
            issued: Some(IssuedFacts {
                directory: ca.to_owned(),
                names: vec!["a.test".to_owned(), "b.test".to_owned()],
                digest: String::new(),
                expires: 2_000,
                renewal: 1_001,
            }),
            ..CertificateRecord::default()
        };
        assert!(!is_due(Some(&record), &names, ca, now));
        assert!(!is_due(Some(&record), &names[1..], ca, now));
        assert!(!is_due(Some(&record), &names, "https://other.test", now));
        assert!(is_due(Some(&record), &[name("c.test")], ca, now));
        let later = Timestamp::from_secs(1_001);
        assert!(is_kept_up(&record, later));
        assert!(!is_kept_up(&record, Timestamp::from_secs(1_501)));
        assert!(is_due(Some(&record), &names, ca, later));
        record.failure = Some(FailureRecord {
            attempts: 1,
            reason: String::new(),
            at: 1_001,
            next_attempt: 1_100,
            not_before: 0,
            directory: None,
        });
        assert!(!is_due(Some(&record), &names, ca, later));
        assert!(is_due(Some(&record), &names, ca, Timestamp::from_secs(1_100)));
        let misdated = record.failure.as_mut().unwrap();
        (misdated.at, misdated.next_attempt) = (900_000, 900_100);
        assert!(is_due(Some(&record), &names, ca, later));
    }

    const PRODUCTION: &str = "https://acme-v02.api.letsencrypt.org/directory";
    const STAGING: &str = "https://acme-staging-v02.api.letsencrypt.org/directory";

    /// Certificate for `a.test` with its renewal at 1,000 and its expiry at 2,000.
    fn issued_by(directory: &str) -> CertificateRecord {
        let json = serde_json::json!({"failure": null, "issued": {
            "directory": directory, "names": ["a.test"], "digest": "", "expires": 2_000, "renewal": 1_000,
        }});
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn staging_replaces_no_trusted_certificate_and_is_replaced_at_once() {
        for (issuer, own, name, now, expected) in [
            (PRODUCTION, STAGING, "a.test", 0, false),
            (PRODUCTION, STAGING, "b.test", 0, false),
            (PRODUCTION, STAGING, "a.test", 1_999, false),
            (PRODUCTION, STAGING, "a.test", 2_000, true),
            (STAGING, PRODUCTION, "a.test", 0, true),
            (STAGING, STAGING, "a.test", 0, false),
            (STAGING, STAGING, "a.test", 1_000, true),
        ] {
            let (names, at) = ([Domain::parse(name).unwrap()], Timestamp::from_secs(now));
            assert_eq!(
                is_due(Some(&issued_by(issuer)), &names, own, at),
                expected,
                "{issuer} {own} {name} {now}"
            );
        }
    }

    #[test]
    fn nodes_that_want_different_names_agree_after_one_order() {
        let [a, b] = ["a.test", "b.test"].map(|name| Domain::parse(name).unwrap());
        let (record, wanted) = (issued_by(PRODUCTION), [b.clone()]);
        assert_eq!(names_to_order(&record, &wanted, Timestamp::from_secs(0)), [b, a]);
        assert_eq!(names_to_order(&record, &wanted, Timestamp::from_secs(1_000)), wanted);
    }

    #[test]
    fn each_ca_has_its_own_backoff() {
        let mut record = CertificateRecord::default();
        let due = |record: &CertificateRecord| {
            [PRODUCTION, STAGING].map(|ca| is_due(Some(record), &[], ca, Timestamp::from_secs(10)))
        };
        let failure = |directory: &str, not_before| FailureRecord {
            attempts: 1,
            reason: String::new(),
            at: 0,
            next_attempt: 100,
            not_before,
            directory: Some(directory.to_owned()),
        };
        record.add_failure(failure(PRODUCTION, 100));
        assert_eq!(due(&record), [false, true]);
        record.add_failure(failure(STAGING, 0));
        assert_eq!(due(&record), [false, false]);
        record.clear_backoff();
        assert_eq!(due(&record), [false, true]);
    }
}
