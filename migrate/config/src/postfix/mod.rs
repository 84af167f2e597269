//! Translates the configuration of Postfix.

mod address_list;
mod addresses;
mod dkim;
mod main_cf;
mod master_cf;
mod routes;
mod senders;
mod settings;
mod targets;
mod transports;

use self::main_cf::MainCf;
use crate::{config_dir::ConfigDir, plan::Plan};

/// Parameters whose behaviour is built into Mailrook, or that only concern Postfix's internals.
const NOT_NEEDED: &str = "
    alias_database append_dot_mydomain biff broken_sasl_auth_clients compatibility_level
    debug_peer_level debugger_command disable_vrfy_command *_directory mail_name mail_owner
    mailq_path mydomain myorigin newaliases_path sendmail_path setgid_group milter_protocol
    smtp_sasl_auth_enable smtp_sasl_security_options smtp_sasl_tls_security_options
    smtp_tls_CApath smtp_tls_loglevel smtp_tls_note_starttls_offer smtp_use_tls
    smtp_dns_support_level *_session_cache_database *_session_cache_timeout smtpd_banner
    smtpd_helo_required smtpd_sasl_* smtpd_tls_auth_only smtpd_tls_dh* smtpd_tls_loglevel
    smtpd_tls_received_header smtpd_tls_security_level smtpd_use_tls tls_random_source
    unknown_local_recipient_reject_code virtual_uid_maps virtual_gid_maps virtual_minimum_uid
    virtual_maps enable_original_recipient prepend_delivered_header
";

/// Parameters that decide which recipients and senders Postfix accepts.
const ADDRESS_PARAMETERS: &[&str] = &[
    "alias_maps",
    "canonical_maps",
    "luser_relay",
    "mydestination",
    "myorigin",
    "recipient_canonical_maps",
    "recipient_delimiter",
    "smtpd_sender_login_maps",
    "virtual_alias_domains",
    "virtual_alias_maps",
    "virtual_mailbox_domains",
    "virtual_mailbox_maps",
];

/// Advice for parameters that have no direct translation.
const ADVICE: &[(&str, &str)] = &[
    (
        "home_mailbox mail_spool_directory virtual_mailbox_base",
        "copy the mail with `mailrook migrate start` or `mailrook import`",
    ),
    (
        "header_checks",
        "use `mailrook rule add` for simple checks, or a milter or rspamd as a [[hook]]",
    ),
    (
        "content_filter *_header_checks body_checks",
        "no equivalent; use a milter or rspamd as a [[hook]]",
    ),
    ("*canonical_maps smtp_generic_maps", "write [[rewrite]] rules"),
    ("masquerade_domains", "write [[rewrite]] rules with of = [\"senders\"]"),
    (
        "sender_dependent_relayhost_maps smtp_sender_dependent_authentication",
        "use `mailrook sending relay set`",
    ),
    ("proxy_interfaces", "list the host names of these addresses in outgoing.own_names"),
    (
        "smtpd_discard_ehlo_keywords smtpd_discard_ehlo_keyword_address_maps",
        "see smtp.hidden_extensions",
    ),
    ("smtpd_forbid_bare_newline", "see smtp.bare_newlines"),
    ("smtpd_client_event_limit_exceptions", "see connections.exempt"),
    ("default_process_limit", "see connections.max"),
    ("*_protocols *_ciphers *_cipherlist", "not configurable: TLS 1.2 and 1.3 with modern ciphers"),
    ("luser_relay", "use `mailrook domain catch-all`"),
    ("smtp_tls_policy_maps", "set tls in an [[outgoing.route]] for each domain"),
    ("relay_recipient_maps", "not used: Mailrook verifies each recipient with the back end"),
    ("*_bcc_maps always_bcc", "archive mail with `mailrook journal add`"),
    ("*_backoff_time", "see outgoing.retry"),
    ("postscreen_*", "see [filter] and [[filter.list]]"),
];

pub(crate) fn translate(dir: &ConfigDir, plan: &mut Plan) -> Result<(), String> {
    let mut main = MainCf::read(dir, plan)?;
    settings::translate(&mut main, plan);
    master_cf::translate(&mut main, plan);
    let domains = addresses::add_domains(&mut main, plan);
    routes::translate(&mut main, plan);
    addresses::translate(&mut main, &domains, plan);
    senders::translate(&mut main, domains.user_domain.as_ref(), plan);
    plan.site.user_domain = domains.user_domain;
    dkim::translate(dir, plan);
    for setting in &main.remaining {
        match setting.value.is_empty() {
            true => plan.not_needed(setting),
            false => plan.classify(setting, NOT_NEEDED, ADVICE),
        }
    }
    plan.leave_out_noted(ADDRESS_PARAMETERS);
    Ok(())
}
