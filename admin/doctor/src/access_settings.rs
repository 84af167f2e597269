//! Finds the defaults that leave a way around access control, and are kept for existing sites.

use mailrook_admin_api::{Finding, Severity};
use mailrook_config::Config;
use mailrook_types::NodeRole;

use super::findings_builder::FindingsBuilder;

pub(super) fn judge(config: &Config) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("access", &config.hostname);
    let trusts_loopback = config.filter.trusted.iter().any(|one| one.0.base().is_loopback());
    if trusts_loopback && config.has_role(NodeRole::Front) && !config.listen.smtp.is_empty() {
        notes.add(
            Severity::Advice,
            "`filter.trusted` includes loopback, so mail from a local proxy or tunnel bypasses the \
             spam filter, and is forwarded as authenticated.",
            "Remove it: `mailrook config set filter.trusted '[]'` trusts no \
             network. Local programs can use sendmail, or get an `[[smtp_client]]` entry.",
        );
    }
    if let Some(oauth) = &config.oauth
        && oauth.subject_claim.is_none()
        && oauth.webmail.is_some()
        && oauth.accepts_tokens()
    {
        notes.add(
            Severity::Warning,
            "Without `oauth.subject_claim`, single sign-on and mail clients bind an account \
             separately, so the next owner of its address can log in by the way that is unused.",
            "Set it to a claim that is the same in all tokens, and restart. \"sub\" \
             keeps the bindings; after another, such as Entra ID's \"oid\", run `mailrook account \
             sso rebind --all`.",
        );
    }
    notes.into_findings()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn found(tables: &str) -> String {
        let text =
            format!("hostname = 'm.test'\n[[tls.certificate]]\nchain = 'a'\nkey = 'b'\n{tables}");
        let config = Config::parse(&text, Path::new("/etc/x.toml")).unwrap();
        judge(&config).into_iter().map(|finding| finding.found).collect()
    }

    #[test]
    fn trusted_loopback_is_reported() {
        assert!(found("").contains("loopback"));
        assert!(found("[filter]\ntrusted = ['192.0.2.1', '::1']").contains("loopback"));
        assert_eq!(found("[filter]\ntrusted = ['192.0.2.1']"), "");
        assert_eq!(found("[listen]\nsmtp = []"), "");
    }

    #[test]
    fn missing_subject_claim_is_reported_with_both_kinds_of_token() {
        let (tokens, webmail) = ("audience = ['mail']\n", "[oauth.webmail]\nclient_id = 'w'\n");
        for (keys, is_reported) in [
            ([tokens, webmail].concat(), true),
            (["subject_claim = 'sub'\n", tokens, webmail].concat(), false),
            (tokens.to_owned(), false),
            (webmail.to_owned(), false),
        ] {
            let tables =
                format!("[listen]\nhttps = ['*:443']\n[oauth]\nissuer = 'https://id.test'\n{keys}");
            assert_eq!(found(&tables).contains("subject_claim"), is_reported, "{keys}");
        }
    }

    #[test]
    fn new_sites_get_no_finding() {
        let values = mailrook_config::SiteSettings::for_new_site();
        let lines = values.iter().map(|(name, value)| {
            name.split_once('.').map(|(table, key)| format!("[{table}]\n{key} = {value}\n"))
        });
        assert_eq!(found(&lines.flatten().collect::<String>()), "");
    }
}
