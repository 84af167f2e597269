//! Tables `[oauth]` and `[oauth.webmail]`: authentication by an identity provider.

use std::{path::PathBuf, time::Duration};

use mailrook_net::HttpUrl;
use mailrook_types::JwtAlgorithm;
use serde::Serialize;

use super::{
    reader::{TableReader, TomlValue},
    value::{self, TimeSpan},
};

/// OAuth settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OauthConfig {
    /// Issuer of the tokens.
    pub issuer: HttpUrl,
    /// Accepted audiences. Empty with [`TokenVerificationConfig::Keys`] only if the provider is
    /// used for nothing but the webmail.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub audience: Vec<String>,
    /// Claim that names the account.
    pub account_claim: String,
    /// Accepts addresses that the issuer has not marked as verified.
    pub trust_email: bool,
    /// Accepts access tokens that look like ID tokens.
    pub accept_id_token_claims: bool,
    /// Scope that tokens must have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
    /// Timeout for requests to the issuer.
    pub timeout: TimeSpan,
    /// CA certificates for the issuer, replacing the system trust store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// ID of the public OAuth client that autoconfig advertises to mail clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mail_client_id: Option<String>,
    /// Token verification method.
    #[serde(flatten)]
    pub source: TokenVerificationConfig,
    /// Single sign-on for the webmail; `None` if disabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webmail: Option<WebmailSignOnConfig>,
}

impl OauthConfig {
    /// True if mail clients may log in with bearer tokens.
    pub fn accepts_tokens(&self) -> bool {
        !self.audience.is_empty()
            || matches!(self.source, TokenVerificationConfig::Introspection(_))
    }
}

/// Settings of the webmail as an OpenID Connect client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct WebmailSignOnConfig {
    /// Client id of the webmail.
    pub client_id: String,
    /// File with the client secret; `None` for a public client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_secret_file: Option<PathBuf>,
    /// Origin of the webmail, without a trailing slash; `None` for the mail host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Name of the provider on the sign-in button; `None` for the issuer's host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Requested scopes, which include `openid`.
    pub scopes: Vec<String>,
    /// Time after which a session ends.
    pub session_lifetime: TimeSpan,
    /// Signing out of the webmail also signs out at the provider.
    pub provider_logout: bool,
}

/// Token verification method.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum TokenVerificationConfig {
    /// Local verification with the issuer's keys (JWKS).
    Keys(JwksConfig),
    /// Token introspection at the issuer.
    Introspection(IntrospectionConfig),
}

/// Settings of the issuer's keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct JwksConfig {
    /// Source of the keys.
    #[serde(flatten)]
    pub source: JwksSourceConfig,
    /// Accepted signature algorithms.
    pub algorithms: Vec<JwtAlgorithm>,
    /// Interval between key reloads.
    pub jwks_refresh: TimeSpan,
    /// Maximum age of the keys while reloading fails.
    pub jwks_keep: TimeSpan,
    /// Minimum interval between reloads triggered by an unknown key.
    pub jwks_retry: TimeSpan,
}

/// Source of the issuer's keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum JwksSourceConfig {
    /// Local file.
    File {
        /// Path of a JWK set.
        jwks_file: PathBuf,
    },
    /// URL of the issuer.
    Url {
        /// URL of the JWK set: the issuer's `jwks_uri`.
        jwks_url: HttpUrl,
    },
    /// The `jwks_uri` in the issuer's discovery document.
    Discovery {},
}

/// Settings of token introspection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct IntrospectionConfig {
    /// URL of the introspection endpoint.
    pub introspection_url: HttpUrl,
    /// Client id of this server.
    pub client_id: String,
    /// File with the client secret.
    pub client_secret_file: PathBuf,
    /// Accepts tokens for any audience and purpose.
    pub any_audience: bool,
    /// Lifetime of a cached valid token.
    pub cache_lifetime: TimeSpan,
    /// Capacity of the token cache.
    pub cache_entries: u64,
}

/// Claim with the mail address (OpenID Connect Core §5.1).
const EMAIL: &str = "email";

/// Keys that have an effect only if bearer tokens are accepted.
const OF_BEARER_TOKENS: [&str; 3] = ["scope", "accept_id_token_claims", "mail_client_id"];

const fn seconds(n: u64) -> TimeSpan {
    TimeSpan(Duration::from_secs(n))
}

/// Reads the table and reports errors. Returns `None` if the table is absent or incomplete.
pub(super) fn read(section: &TableReader<'_, '_>) -> Option<OauthConfig> {
    let issuer = section.get("issuer", value::parsed_string(issuer));
    let audience = section.get("audience", value::string_list(audience));
    let account_claim = section.get_or("account_claim", EMAIL.to_owned(), value::single_line);
    let trust_email = section.get_or("trust_email", false, value::boolean);
    let accept_id_token_claims = section.get_or("accept_id_token_claims", false, value::boolean);
    let scope = section.get("scope", value::parsed_string(scope));
    let timeout = section.get_or("timeout", seconds(5), value::span("1s", "30s"));
    let ca_file = section.get("ca_file", value::path);
    let mail_client_id = section.get("mail_client_id", value::single_line);
    let webmail_section = section.table("webmail");
    let webmail = read_webmail(&webmail_section);
    let keys = read_keys(section);
    let introspection = read_introspection(section);
    section.report_unknown_keys();
    if !section.exists() {
        return None;
    }
    require(
        section,
        "issuer",
        "set it to the \"iss\" claim of the provider's tokens, such as issuer = \
         \"https://id.example.org/realms/mail\"",
    )?;
    if audience.as_ref().is_some_and(Vec::is_empty) {
        let text = "oauth.audience: expected at least one entry";
        section.reader.report(section.line_of("audience"), text);
    }
    if trust_email && account_claim != EMAIL {
        let text = "oauth.trust_email requires account_claim = \"email\"; remove one of them";
        section.reader.report(section.line_of("trust_email"), text);
    }
    let source = if uses_jwks(section)? {
        let why = "without it, tokens issued for other services would be accepted; set it to the \"aud\" \
         claim of the provider's tokens, such as audience = [\"mail\"]";
        let is_set = |name: &&str| section.line_of(name).is_some();
        if !webmail_section.exists() || OF_BEARER_TOKENS.iter().any(is_set) {
            require(section, "audience", why)?;
        }
        TokenVerificationConfig::Keys(keys)
    } else {
        let why = "token introspection requires client credentials";
        require(section, "client_id", why)?;
        require(section, "client_secret_file", why)?;
        let introspection = introspection?;
        require_purpose(section, introspection.any_audience)?;
        TokenVerificationConfig::Introspection(introspection)
    };
    Some(OauthConfig {
        issuer: issuer?,
        audience: audience.unwrap_or_default(),
        account_claim,
        trust_email,
        accept_id_token_claims,
        scope,
        timeout,
        ca_file,
        mail_client_id,
        source,
        webmail,
    })
}

/// Reads `[oauth.webmail]`; `None` if the table is absent or incomplete.
fn read_webmail(section: &TableReader<'_, '_>) -> Option<WebmailSignOnConfig> {
    let client_id = section.get("client_id", value::single_line);
    let client_secret_file = section.get("client_secret_file", value::path);
    let url = section.get("url", value::parsed_string(origin));
    let name = section.get("name", value::single_line);
    let mut scopes = section.get_or("scopes", vec![EMAIL.to_owned()], value::string_list(scope));
    // OpenID Connect Core §3.1.2.1
    if !scopes.iter().any(|scope| scope == "openid") {
        scopes.insert(0, "openid".to_owned());
    }
    // A working day: the provider is asked about each user at least that often.
    let a_day = seconds(12 * 3600);
    let session_lifetime = section.get_or("session_lifetime", a_day, value::span("5m", "30d"));
    let provider_logout = section.get_or("provider_logout", true, value::boolean);
    section.report_unknown_keys();
    if !section.exists() {
        return None;
    }
    let why = "register the webmail as a client at the identity provider, and set its client ID";
    require(section, "client_id", why)?;
    Some(WebmailSignOnConfig {
        client_id: client_id?,
        client_secret_file,
        url,
        name,
        scopes,
        session_lifetime,
        provider_logout,
    })
}

/// Reads the JWKS settings.
fn read_keys(section: &TableReader<'_, '_>) -> JwksConfig {
    let file = section.get("jwks_file", value::path);
    let url = section.get("jwks_url", value::parsed_string(HttpUrl::parse));
    let algorithms = section.get_or("algorithms", JwtAlgorithm::ALL.to_vec(), algorithms);
    // Issuers publish keys with a lifetime of an hour to a day.
    let jwks_refresh = section.get_or("jwks_refresh", seconds(3600), value::span("1m", "7d"));
    // Long enough to survive an overnight provider outage, and at least the refresh interval.
    let a_night = TimeSpan(Duration::from_secs(86_400).max(jwks_refresh.0));
    let jwks_keep = section.get_or("jwks_keep", a_night, value::span("1h", "30d"));
    if jwks_keep.0 < jwks_refresh.0 {
        let text = format!(
            "oauth.jwks_keep is {jwks_keep}, but jwks_refresh is {jwks_refresh}: keys would \
             expire before they are reloaded; set jwks_keep to at least jwks_refresh"
        );
        section.reader.report(section.line_of("jwks_keep"), text);
    }
    let jwks_retry = section.get_or("jwks_retry", seconds(60), value::span("1s", "1h"));
    let source = match (file, url) {
        (Some(jwks_file), _) => JwksSourceConfig::File { jwks_file },
        (None, Some(jwks_url)) => JwksSourceConfig::Url { jwks_url },
        (None, None) => JwksSourceConfig::Discovery {},
    };
    JwksConfig {
        source,
        algorithms,
        jwks_refresh,
        jwks_keep,
        jwks_retry,
    }
}

/// Reads the introspection settings; `None` if they are incomplete.
fn read_introspection(section: &TableReader<'_, '_>) -> Option<IntrospectionConfig> {
    let introspection_url = section.get("introspection_url", value::parsed_string(HttpUrl::parse));
    let client_id = section.get("client_id", value::single_line);
    let client_secret_file = section.get("client_secret_file", value::path);
    let any_audience = section.get_or("any_audience", false, value::boolean);
    // Capped at a minute, because a cached token still works after the issuer has locked the user
    // out.
    let cache_lifetime = section.get_or("cache_lifetime", seconds(60), value::span("0s", "1m"));
    let cache_entries = section.get_or("cache_entries", 10_000, value::number(0, 1_000_000));
    Some(IntrospectionConfig {
        introspection_url: introspection_url?,
        client_id: client_id?,
        client_secret_file: client_secret_file?,
        any_audience,
        cache_lifetime,
        cache_entries,
    })
}

/// Reports a missing key. An invalid value has already been reported.
fn require(section: &TableReader<'_, '_>, name: &str, why: &str) -> Option<()> {
    if section.line_of(name).is_some() {
        return Some(());
    }
    let text = format!("{} is missing: {why}", section.full_key(name));
    section.reader.report(None, text);
    None
}

/// Requires an audience or a scope: introspection succeeds for the tokens of all the provider's
/// clients, not only ours.
fn require_purpose(section: &TableReader<'_, '_>, any_audience: bool) -> Option<()> {
    let has = |name: &str| section.line_of(name).is_some();
    let (line, text) = match (any_audience, has("audience") || has("scope")) {
        (false, true) | (true, false) => return Some(()),
        (false, false) => (
            None,
            "oauth.audience or oauth.scope is missing: without either, tokens issued for other \
             services would be accepted; set the \"aud\" claim of the provider's tokens, such as \
             audience = [\"mail\"], or set any_audience = true to accept all its tokens",
        ),
        (true, true) => (
            section.line_of("any_audience"),
            "oauth.any_audience cannot be combined with audience or scope; remove one or the other",
        ),
    };
    section.reader.report(line, text);
    None
}

/// True if tokens are verified with JWKS, false for introspection; `None` if the configuration is
/// ambiguous.
fn uses_jwks(section: &TableReader<'_, '_>) -> Option<bool> {
    const SOURCES: [&str; 3] = ["introspection_url", "jwks_file", "jwks_url"];
    const OF_KEYS: [&str; 4] = ["algorithms", "jwks_refresh", "jwks_keep", "jwks_retry"];
    const OF_INTROSPECTION: [&str; 5] = [
        "any_audience",
        "client_id",
        "client_secret_file",
        "cache_lifetime",
        "cache_entries",
    ];
    let is_there = |name: &&&str| section.line_of(name).is_some();
    let there: Vec<&str> = SOURCES.iter().filter(is_there).copied().collect();
    if let [_, .., last] = there[..] {
        let text = format!(
            "oauth accepts only one of jwks_url, jwks_file and introspection_url; remove {}",
            there.join(" or ")
        );
        section.reader.report(section.line_of(last), text);
        return None;
    }
    let from_keys = there != ["introspection_url"];
    let (misplaced, right) = match from_keys {
        true => (&OF_INTROSPECTION[..], "introspection_url"),
        false => (&OF_KEYS[..], "jwks_url or jwks_file"),
    };
    for name in misplaced.iter().filter(is_there) {
        let mut text = format!("{} requires {right}; remove it", section.full_key(name));
        if there.is_empty() && name.starts_with("client_") {
            text += ", or move it to [oauth.webmail] for single sign-on";
        }
        section.reader.report(section.line_of(name), text);
    }
    Some(from_keys)
}

fn issuer(text: &str) -> Result<HttpUrl, String> {
    let url = HttpUrl::parse(text)?;
    match url.has_query() {
        // RFC 8414 §2
        true => Err(format!(
            "{text:?} has a query string, which is not allowed in an issuer URL"
        )),
        false => Ok(url),
    }
}

/// Reads the URL of the webmail, and returns its origin as browsers serialise it.
pub(super) fn origin(text: &str) -> Result<String, String> {
    let url = HttpUrl::parse(&text.trim().to_ascii_lowercase()).ok();
    let Some(url) = url.filter(|url| url.is_tls() && url.path() == "/") else {
        return Err(format!(
            "{text:?} is not an https URL without a path, such as \"https://mail.example.org\""
        ));
    };
    let authority = url.host_header();
    let authority = authority.strip_suffix(":443").unwrap_or(&authority);
    Ok(format!("https://{authority}"))
}

fn audience(text: &str) -> Result<String, String> {
    match text {
        "" => Err("an audience must not be empty".to_owned()),
        text => Ok(text.to_owned()),
    }
}

/// Reads one `scope-token` (RFC 6749 §3.3).
fn scope(text: &str) -> Result<String, String> {
    let fits = |byte: u8| byte.is_ascii_graphic() && !matches!(byte, b'"' | b'\\');
    if text.is_empty() || text.len() > 256 || !text.bytes().all(fits) {
        return Err(format!(
            "{text:?} is not a valid scope; use a single scope without spaces or quotes, such as \"mail\""
        ));
    }
    Ok(text.to_owned())
}

fn algorithms(value: &TomlValue<'_, '_>) -> Result<Vec<JwtAlgorithm>, String> {
    let algorithm = |text: &str| {
        JwtAlgorithm::parse(text).ok_or_else(|| {
            let names = JwtAlgorithm::ALL.map(JwtAlgorithm::name);
            let known = names.map(|name| format!("{name:?}")).join(", ");
            format!("{text:?} is not one of {known}")
        })
    };
    let algorithms = value::string_list(algorithm)(value)?;
    match algorithms.is_empty() {
        true => Err("expected at least one entry".to_owned()),
        false => Ok(algorithms),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::Config;

    fn parse(tables: &str) -> Result<OauthConfig, String> {
        let text = format!(
            "hostname = \"m.test\"\n[[tls.certificate]]\nchain = \"a\"\nkey = \"b\"\n\
             [oauth]\nissuer = \"https://id.test\"\n{tables}\n"
        );
        match Config::parse(&text, Path::new("/etc/mailrook/mailrook.toml")) {
            Ok(config) => Ok(config.oauth.unwrap()),
            Err(problems) => Err(problems.to_string()),
        }
    }

    const WEBMAIL: &str = "[oauth.webmail]\nclient_id = \"webmail\"";

    #[test]
    fn issuer_and_client_id_enable_single_sign_on_without_bearer_tokens() {
        let oauth = parse(WEBMAIL).unwrap();
        assert!(!oauth.accepts_tokens());
        assert_eq!(oauth.webmail.unwrap().scopes, ["openid", "email"]);
        let oauth = parse("audience = [\"mail\"]").unwrap();
        assert!(oauth.accepts_tokens() && oauth.webmail.is_none());
        assert!(matches!(
            oauth.source,
            TokenVerificationConfig::Keys(JwksConfig {
                source: JwksSourceConfig::Discovery {},
                ..
            })
        ));
    }

    #[test]
    fn webmail_url_becomes_an_origin() {
        for (typed, expected) in [
            ("https://Mail.Example.org/", "https://mail.example.org"),
            ("https://mail.example.org:443", "https://mail.example.org"),
            ("https://[::1]:8443", "https://[::1]:8443"),
        ] {
            assert_eq!(origin(typed).unwrap(), expected);
        }
        for typed in ["mail.test", "http://127.0.0.1", "https://m.test/mail"] {
            assert!(origin(typed).is_err(), "{typed}");
        }
    }

    #[test]
    fn single_sign_on_mistakes_are_named() {
        for (tables, said) in [
            ("[oauth.webmail]", "oauth.webmail.client_id is missing"),
            ("client_id = \"w\"", "move it to [oauth.webmail]"),
            (
                &format!("scope = \"mail\"\n{WEBMAIL}"),
                "oauth.audience is missing",
            ),
        ] {
            let problems = parse(tables).unwrap_err();
            assert!(problems.contains(said), "{problems}");
        }
    }
}
