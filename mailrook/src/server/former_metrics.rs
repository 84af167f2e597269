//! Former names of renamed metrics, which dashboards and alerts may still use.

/// Current and former name of each renamed metric, without the prefix `mailrook_`.
pub const FORMER_METRICS: [(&str, &str); 12] = [
    ("backup_errors", "backup_troubles"),
    ("clock_offset_seconds", "clock_ahead_seconds"),
    ("filter_deferred_by_dmarc_total", "filter_put_off_by_dmarc_total"),
    ("hook_circuit_open", "hook_resting"),
    ("hook_circuit_opened_total", "hook_rests_total"),
    ("moves_in_flight", "moves_under_way"),
    ("outgoing_bounce_errors_total", "outgoing_report_faults_total"),
    ("outgoing_bounces_total", "outgoing_reports_total"),
    ("queue_destinations_in_backoff", "queue_destinations_resting"),
    ("smtp_filter_errors_total", "smtp_screens_failed_total"),
    ("smtp_spam_not_forwarded_total", "smtp_junk_not_passed_on_total"),
    ("smtp_spoofed_rejected_total", "smtp_impostors_refused_total"),
];
