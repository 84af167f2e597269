//! Warnings about certificates that were not renewed, in the log and the metrics, before users
//! notice.

use std::time::Duration;

use mailrook_admin_api::CertificateInfo;
use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_cluster::CHECKED_ELSEWHERE;
use mailrook_doctor::renewed_before;
use mailrook_net::CertificateExpiry;
use mailrook_types::Timestamp;
use tracing::{error, warn};

/// Logs the certificates that have expired, or were not renewed in time.
pub fn log_expiring_certificates(expiries: &[CertificateExpiry]) {
    let now = Timestamp::now();
    for expiry in expiries {
        let (name, expires) = (&expiry.name, timestamp(expiry.expires));
        let at = expires.rfc3339();
        if expires <= now {
            error!(target: CHECKED_ELSEWHERE, certificate = %name, expired = %at, "the certificate has expired and clients cannot connect: renew it");
        } else if expires <= now.saturating_add(renewed_before(lifetime(expiry))) {
            warn!(certificate = %name, expires = %at, "the certificate expires soon and has not been renewed: renew it");
        }
    }
}

/// Adds the certificate expiry metrics, in the form that Prometheus' own exporters use.
pub fn add_certificate_metrics(page: &mut MetricsPage, expiries: &[CertificateExpiry]) {
    let value = |expiry: &CertificateExpiry| {
        let label = ("certificate", expiry.name.clone());
        (vec![label], expiry.expires.as_secs())
    };
    page.add(
        MetricKind::Gauge,
        "certificate_expires_timestamp_seconds",
        "Expiry time of a certificate in use, in seconds since the Unix epoch.",
        expiries.iter().map(value),
    );
}

/// Converts the certificate expiry times for the admin API.
pub fn certificate_infos(expiries: &[CertificateExpiry]) -> Vec<CertificateInfo> {
    let info = |expiry: &CertificateExpiry| CertificateInfo {
        name: expiry.name.clone(),
        expires: timestamp(expiry.expires).rfc3339(),
        expires_in_seconds: i64::try_from(expiry.expires.as_secs())
            .unwrap_or(i64::MAX)
            .saturating_sub(Timestamp::now().as_secs()),
        lifetime_seconds: lifetime(expiry).as_secs(),
    };
    expiries.iter().map(info).collect()
}

fn lifetime(expiry: &CertificateExpiry) -> Duration {
    expiry.expires.saturating_sub(expiry.valid_from)
}

fn timestamp(since_1970: Duration) -> Timestamp {
    Timestamp::from_secs(i64::try_from(since_1970.as_secs()).unwrap_or(i64::MAX))
}
