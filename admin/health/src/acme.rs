//! Failed ACME orders, and certificate files that prevent ACME certificates from being used.

use std::sync::Arc;

use mailrook_acme::CertificateManager;
use mailrook_admin_api::FailedOrderInfo;
use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_config::Config;
use mailrook_doctor::renewed_before;
use mailrook_net::CertificateExpiry;
use mailrook_types::Timestamp;

/// Lists the failed ACME orders and any other problems with `[acme]`, for the status.
pub fn failed_orders(
    manager: Option<&Arc<CertificateManager>>,
    config: &Config,
    expiries: &[CertificateExpiry],
) -> Vec<FailedOrderInfo> {
    let Some(manager) = manager else {
        return Vec::new();
    };
    let problems = manager.problems().into_iter();
    let problems = problems.map(|one| problem(one.id, one.reason, one.advice));
    let files = stale_files(config, expiries, Timestamp::now());
    let states = manager.states();
    let failed = states.into_iter().filter_map(|state| {
        let failure = state.failure?;
        Some(FailedOrderInfo {
            certificate: state.id,
            reason: failure.reason,
            attempts: failure.attempts,
            next_attempt: failure.next_attempt.rfc3339(),
            expires: state.expires.map(Timestamp::rfc3339),
            advice: None,
        })
    });
    failed.chain(problems).chain(files).collect()
}

/// Certificate files that are no longer renewed, such as one left by certbot. They take precedence
/// over ACME certificates until they expire.
fn stale_files(
    config: &Config,
    expiries: &[CertificateExpiry],
    now: Timestamp,
) -> Vec<FailedOrderInfo> {
    let files = config.certificate_files();
    let is_stale = |expiry: &&CertificateExpiry| {
        let margin = renewed_before(expiry.expires.saturating_sub(expiry.valid_from));
        expiry.expires <= now.since_epoch() + margin
            && (files.iter()).any(|file| file.chain.display().to_string() == expiry.name)
    };
    let report = |expiry: &CertificateExpiry| {
        let reason = "this file was not renewed, and is replaced at its expiry only for the names that [acme] orders".to_owned();
        let advice = "Remove its [[tls.certificate]] once [acme] has certificates for its names, and run `mailrook reload`.";
        problem(expiry.name.clone(), reason, advice)
    };
    expiries.iter().filter(is_stale).map(report).collect()
}

fn problem(certificate: String, reason: String, advice: &str) -> FailedOrderInfo {
    FailedOrderInfo {
        certificate,
        reason,
        attempts: 0,
        next_attempt: String::new(),
        expires: None,
        advice: Some(advice.to_owned()),
    }
}

/// Adds the number of failed orders for each certificate.
pub fn add_order_metrics(page: &mut MetricsPage, manager: Option<&Arc<CertificateManager>>) {
    let Some(manager) = manager else {
        return;
    };
    let states = manager.states().into_iter().map(|state| {
        let attempts = state.failure.map_or(0, |failure| failure.attempts);
        (vec![("certificate", state.id)], attempts)
    });
    page.add(
        MetricKind::Gauge,
        "certificate_order_failures",
        "Consecutive failed attempts to obtain an ACME certificate.",
        states,
    );
}

#[cfg(test)]
mod tests {
    use std::{path::Path, time::Duration};

    use super::*;

    #[test]
    fn a_file_left_by_certbot_is_reported_with_its_remedy() {
        let text = "hostname = \"m.test\"\n[acme]\naccept_terms = true\n[[tls.certificate]]\nchain = \"/c\"\nkey = \"/k\"";
        let config = Config::parse(text, Path::new("/etc/x.toml")).unwrap();
        let expiries = ["/c", "ordered.test"].map(|name| CertificateExpiry {
            name: name.to_owned(),
            valid_from: Duration::ZERO,
            expires: Duration::from_secs(90 * 86_400),
        });
        let on_day = |day: i64| stale_files(&config, &expiries, Timestamp::from_secs(day * 86_400));
        assert_eq!(on_day(60), []);
        for day in [89, 91] {
            let [stale] = &on_day(day)[..] else {
                panic!("one problem on day {day}");
            };
            assert!(stale.advice.as_ref().unwrap().contains("Remove its [[tls.certificate]]"));
        }
    }
}
