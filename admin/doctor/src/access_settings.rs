//! Finds the defaults that leave a way around access control, and are kept for existing sites.

use mailrook_admin_api::{Finding, Severity};
use mailrook_config::Config;

use super::findings_builder::FindingsBuilder;

pub(super) fn judge(config: &Config) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("access", &config.hostname);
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
}
