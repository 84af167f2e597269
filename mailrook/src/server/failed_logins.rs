//! Metrics of failed logins.

use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_net::LoginThrottle;

/// Adds metrics for the number of failed logins and of the delays that they cause.
pub fn add_figures(page: &mut MetricsPage, throttle: &LoginThrottle) {
    let figures = throttle.stats();
    page.one(
        MetricKind::Counter,
        "login_failures_total",
        "Logins that failed with a wrong password or token, across all services.",
        figures.failures,
    );
    page.one(
        MetricKind::Counter,
        "login_delays_total",
        "Logins that were delayed because of earlier failed logins.",
        figures.delays,
    );
    page.one(
        MetricKind::Gauge,
        "login_addresses_delayed",
        "Client addresses with enough failed logins to delay users who have not logged in from them before.",
        figures.delayed_addresses,
    );
}
