//! Tables `[oauth]` and `[oauth.webmail]`: authentication by an identity provider.

use std::path::PathBuf;

use mailrook_net::HttpUrl;
use mailrook_types::JwtAlgorithm;
use serde::Serialize;

use super::{
    declaration::{defaults, settings},
    reader::{TableReader, TomlValue},
    value::{TimeSpan, boolean, number, parsed_string, path, single_line, span, string_list},
};

settings! {
    /// Authentication with [tokens](../guides/accounts/oauth.md) from your identity provider, in
    /// addition to passwords: OAUTHBEARER and XOAUTH2, over TLS. Disabled unless this table is
    /// present.
    pub(super) struct OauthKeys for Optional("oauth") {
        /// Issuer, exactly as in the `iss` claim. Clients are referred to its
        /// `/.well-known/openid-configuration`.
        issuer: Option<HttpUrl>, parsed_string(issuer), required, agree(Clients),
            shown("https://id.example.org/realms/mail");
        /// Accepted audiences (the `aud` claim). Required unless the provider serves only
        /// `[oauth.webmail]`. With `introspection_url`, `scope` may be set instead.
        audience: Option<Vec<String>>, string_list(audience), agree(Clients), shown(["mail"]);
        /// Claim that contains the account's address; tokens without it are refused. Make sure that
        /// users cannot set it to another user's address.
        account_claim: String = (EMAIL), single_line, agree(Clients);
        /// Accepts the `email` claim if `email_verified` is missing; a false one is always refused.
        /// Enable this only for a provider that does not let users choose their address.
        trust_email: bool = false, boolean, agree(Clients);
        /// Claims that ID tokens and access tokens must have, as `NAME=VALUE`. Entries with the
        /// same name are alternatives. A claim that is a list must contain the value.
        required_claims: Option<Vec<String>>, string_list(required_claim), agree(Clients),
            example(["hd=example.org"]);
        /// Claim with the user's permanent ID, to which accounts are
        /// [bound](../guides/accounts/single-sign-on.md#subject-binding). If set, every token must
        /// have it, with the same value in ID tokens and access tokens. If both the
        /// webmail and mail clients use the provider, that holds for `sub` by default.
        subject_claim: Option<String>, single_line, agree(Clients),
            default_is("`sub`"), example("sub");
        /// Accepts tokens that look like ID tokens, which are normally refused. Dex needs this,
        /// because its access tokens are indistinguishable from ID tokens. Real ID tokens for the
        /// accepted audiences then work too, so use a client ID dedicated to mail clients as the
        /// audience.
        accept_id_token_claims: bool = false, boolean, agree(Clients);
        /// Scope that tokens must have (the `scope` or `scp` claim).
        scope: Option<String>, parsed_string(scope), agree(Clients), default_is("any"),
            shown("mail");
        /// Timeout for requests to the provider.
        timeout: TimeSpan = "5s", span("1s", "30s");
        /// PEM file of CA certificates for verifying the provider, replacing the system trust
        /// store.
        ca_file: Option<PathBuf>, path, default_is("the system's CAs"),
            example("/etc/mailrook/id-ca.pem");
        /// ID of a public OAuth client for mail programs. If set, autoconfig offers OAuth2 with it.
        mail_client_id: Option<String>, single_line, agree(Web), example("mail-clients");
        /// URL of the provider's keys, with which JWTs are verified: HTTPS, or HTTP on a loopback
        /// address.
        jwks_url: Option<HttpUrl>, parsed_string(HttpUrl::parse),
            default_is("discovered from `issuer`"),
            shown("https://id.example.org/realms/mail/certs");
        /// File with the provider's keys, instead of `jwks_url`.
        jwks_file: Option<PathBuf>, path, example("/etc/mailrook/jwks.json");
        /// Accepted signature algorithms.
        algorithms: Vec<JwtAlgorithm> = (JwtAlgorithm::ALL.map(JwtAlgorithm::name)), algorithms,
            agree(Clients);
        // Issuers publish keys with a lifetime of an hour to a day.
        /// Interval between key reloads.
        jwks_refresh: TimeSpan = "1h", span("1m", "7d");
        // Long enough to survive an overnight provider outage.
        /// Maximum age of the keys while reloading fails; after that, all tokens are refused until
        /// a reload succeeds. At least `jwks_refresh`; the default is raised to fit.
        jwks_keep: TimeSpan = "24h", span("1h", "30d") => |default| default.max(jwks_refresh);
        /// Minimum interval between the reloads triggered by a token with an unknown key.
        jwks_retry: TimeSpan = "1m", span("1s", "1h");
        /// Endpoint at which each token is verified by introspection (RFC 7662) instead of by
        /// signature.
        introspection_url: Option<HttpUrl>, parsed_string(HttpUrl::parse),
            example("https://id.example.org/realms/mail/introspect");
        /// Client ID for introspection.
        client_id: Option<String>, single_line, example("mailrook");
        /// File that contains only the client secret for introspection.
        client_secret_file: Option<PathBuf>, path, example("/etc/mailrook/oauth-secret");
        /// Accepts every token that introspection reports as active, whichever client it was issued
        /// for. Excludes `audience` and `scope`.
        any_audience: bool = false, boolean, agree(Clients), inactive;
        // At most a minute, because a cached token works after the issuer has locked the user out.
        /// Time for which a token that passed introspection is cached, never beyond its expiry.
        cache_lifetime: TimeSpan = "1m", span("0s", "1m"), inactive;
        /// Maximum number of entries in the token cache.
        cache_entries: u64 = 10000, number(0, 1_000_000), inactive;
    }
    tables {
        webmail: Option<WebmailSignOnConfig> = read_webmail;
    }
}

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
    /// Accepts addresses without an `email_verified` claim.
    pub trust_email: bool,
    /// Claims that tokens must have, as `NAME=VALUE`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub required_claims: Vec<String>,
    /// Claim that identifies a user in all tokens; `None` if there may be no such claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject_claim: Option<String>,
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
    /// Creates the default settings for an issuer. They accept no tokens until `audience` is set.
    pub fn new(issuer: HttpUrl) -> OauthConfig {
        let source = TokenVerificationConfig::Keys(JwksConfig::default());
        OauthConfig::from_keys(defaults(OauthKeys::read), issuer, source)
    }

    fn from_keys(keys: OauthKeys, issuer: HttpUrl, source: TokenVerificationConfig) -> OauthConfig {
        OauthConfig {
            issuer,
            audience: keys.audience.unwrap_or_default(),
            account_claim: keys.account_claim,
            trust_email: keys.trust_email,
            required_claims: keys.required_claims.unwrap_or_default(),
            subject_claim: keys.subject_claim,
            accept_id_token_claims: keys.accept_id_token_claims,
            scope: keys.scope,
            timeout: keys.timeout,
            ca_file: keys.ca_file,
            mail_client_id: keys.mail_client_id,
            source,
            webmail: keys.webmail,
        }
    }

    /// Name of the claim that holds the subject.
    pub fn subject_claim_name(&self) -> &str {
        self.subject_claim.as_deref().unwrap_or("sub")
    }

    /// True if mail clients may log in with bearer tokens.
    pub fn accepts_tokens(&self) -> bool {
        !self.audience.is_empty()
            || matches!(self.source, TokenVerificationConfig::Introspection(_))
    }
}

settings! {
    /// [Single sign-on](../guides/accounts/single-sign-on.md) for the webmail by OpenID Connect,
    /// with the provider in `[oauth]`. Disabled unless this table is present.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct WebmailSignOnConfig for Optional("oauth.webmail") {
        /// Client ID of the webmail at the provider.
        client_id: String, single_line, required, agree(Web), shown("webmail");
        /// File that contains only the client secret. Omit it for a public client.
        #[serde(skip_serializing_if = "Option::is_none")]
        client_secret_file: Option<PathBuf>, path, example("/etc/mailrook/webmail-secret");
        /// Address of the webmail. Register this URL with `/auth/oidc/callback` as the redirect
        /// URI.
        #[serde(skip_serializing_if = "Option::is_none")]
        url: Option<String>, parsed_string(origin), agree(Web),
            default_is("`https://` and `web.mail_host`"), example("https://mail.example.org");
        /// Name of the provider on the sign-in button.
        #[serde(skip_serializing_if = "Option::is_none")]
        name: Option<String>, single_line, agree(Web), default_is("the issuer's host name"),
            example("Example ID");
        /// Requested scopes, to which `openid` is added if missing. They must make the provider
        /// return the claim in `oauth.account_claim`.
        scopes: Vec<String> = ["openid", "email"], string_list(scope), agree(Web);
        // A working day: the provider is asked about each user at least that often.
        /// Time after which a user must sign in at the provider again.
        session_lifetime: TimeSpan = "12h", span("5m", "30d"), agree(Web);
        /// Signing out of the webmail also signs the user out at the provider.
        provider_logout: bool = true, boolean, agree(Web);
    }
}

impl WebmailSignOnConfig {
    /// Creates the default settings for a public client.
    pub fn new(client_id: String) -> WebmailSignOnConfig {
        WebmailSignOnConfig { client_id, ..defaults(WebmailSignOnConfig::read) }
    }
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

impl Default for JwksConfig {
    fn default() -> JwksConfig {
        defaults(|section| jwks(&OauthKeys::read(section), section))
    }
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

/// Reads the table and reports errors. Returns `None` if the table is absent or incomplete.
pub(super) fn read(section: &TableReader<'_, '_>) -> Option<OauthConfig> {
    let keys = OauthKeys::read(section);
    let jwks = jwks(&keys, section);
    if !section.exists() {
        return None;
    }
    require(
        section,
        "issuer",
        "set it to the \"iss\" claim of the provider's tokens, such as issuer = \
         \"https://id.example.org/realms/mail\"",
    )?;
    if keys.audience.as_ref().is_some_and(Vec::is_empty) {
        let text = "oauth.audience: expected at least one entry";
        section.reader.report(section.line_of("audience"), text);
    }
    if keys.trust_email && keys.account_claim != EMAIL {
        let text = "oauth.trust_email requires account_claim = \"email\"; remove one of them";
        section.reader.report_conflict(section.line_of("trust_email"), text);
    }
    let source = if uses_jwks(section)? {
        let why = "without it, tokens issued for other services would be accepted; set it to the \"aud\" \
         claim of the provider's tokens, such as audience = [\"mail\"]";
        let is_set = |name: &&str| section.line_of(name).is_some();
        if section.line_of("webmail").is_none() || OF_BEARER_TOKENS.iter().any(is_set) {
            require(section, "audience", why)?;
        }
        TokenVerificationConfig::Keys(jwks)
    } else {
        let why = "token introspection requires client credentials";
        require(section, "client_id", why)?;
        require(section, "client_secret_file", why)?;
        let introspection = introspection(&keys)?;
        require_purpose(section, introspection.any_audience)?;
        TokenVerificationConfig::Introspection(introspection)
    };
    let issuer = keys.issuer.clone()?;
    let mut oauth = OauthConfig::from_keys(keys, issuer, source);
    // Otherwise the next owner of an address could log in by the kind of token that is still unbound.
    if oauth.webmail.is_some() && oauth.accepts_tokens() {
        oauth.subject_claim = Some(oauth.subject_claim_name().to_owned());
    }
    Some(oauth)
}

/// Reads `[oauth.webmail]`; `None` if the table is absent or incomplete.
fn read_webmail(oauth: &TableReader<'_, '_>) -> Option<WebmailSignOnConfig> {
    let section = oauth.table("webmail");
    let mut webmail = WebmailSignOnConfig::read(&section);
    if !section.exists() {
        return None;
    }
    let why = "register the webmail as a client at the identity provider, and set its client ID";
    require(&section, "client_id", why)?;
    // OpenID Connect Core §3.1.2.1
    if !webmail.scopes.iter().any(|scope| scope == "openid") {
        webmail.scopes.insert(0, "openid".to_owned());
    }
    Some(webmail)
}

/// Collects and checks the JWKS settings.
fn jwks(keys: &OauthKeys, section: &TableReader<'_, '_>) -> JwksConfig {
    let (jwks_refresh, jwks_keep) = (keys.jwks_refresh, keys.jwks_keep);
    if jwks_keep.0 < jwks_refresh.0 {
        let text = format!(
            "oauth.jwks_keep is {jwks_keep}, but jwks_refresh is {jwks_refresh}: keys would \
             expire before they are reloaded; set jwks_keep to at least jwks_refresh"
        );
        section.reader.report_conflict(section.line_of("jwks_keep"), text);
    }
    let source = match (keys.jwks_file.clone(), keys.jwks_url.clone()) {
        (Some(jwks_file), _) => JwksSourceConfig::File { jwks_file },
        (None, Some(jwks_url)) => JwksSourceConfig::Url { jwks_url },
        (None, None) => JwksSourceConfig::Discovery {},
    };
    JwksConfig {
        source,
        algorithms: keys.algorithms.clone(),
        jwks_refresh,
        jwks_keep,
        jwks_retry: keys.jwks_retry,
    }
}

/// Collects the introspection settings; `None` if they are incomplete.
fn introspection(keys: &OauthKeys) -> Option<IntrospectionConfig> {
    Some(IntrospectionConfig {
        introspection_url: keys.introspection_url.clone()?,
        client_id: keys.client_id.clone()?,
        client_secret_file: keys.client_secret_file.clone()?,
        any_audience: keys.any_audience,
        cache_lifetime: keys.cache_lifetime,
        cache_entries: keys.cache_entries,
    })
}

/// Reports a missing key. An invalid value has already been reported.
fn require(section: &TableReader<'_, '_>, name: &str, why: &str) -> Option<()> {
    if section.line_of(name).is_some() {
        return Some(());
    }
    let text = format!("{} is missing: {why}", section.full_key(name));
    section.reader.report_conflict(None, text);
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
    section.reader.report_conflict(line, text);
    None
}

/// True if tokens are verified with JWKS, false for introspection; `None` if the configuration is
/// ambiguous.
fn uses_jwks(section: &TableReader<'_, '_>) -> Option<bool> {
    const SOURCES: [&str; 3] = ["introspection_url", "jwks_file", "jwks_url"];
    const OF_KEYS: [&str; 4] = ["algorithms", "jwks_refresh", "jwks_keep", "jwks_retry"];
    const OF_INTROSPECTION: [&str; 5] =
        ["any_audience", "client_id", "client_secret_file", "cache_lifetime", "cache_entries"];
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
        section.reader.report_conflict(section.line_of(name), text);
    }
    Some(from_keys)
}

fn issuer(text: &str) -> Result<HttpUrl, String> {
    let url = HttpUrl::parse(text)?;
    match url.has_query() {
        // RFC 8414 §2
        true => Err(format!("{text:?} has a query string, which is not allowed in an issuer URL")),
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

/// Reads `NAME=VALUE`, and removes white space around either part.
fn required_claim(text: &str) -> Result<String, String> {
    let (name, value) = text.split_once('=').unwrap_or_default();
    match (name.trim(), value.trim()) {
        ("", _) | (_, "") => {
            Err(format!("{text:?} is not a claim with its value, such as \"hd=example.org\""))
        }
        (name, value) => Ok(format!("{name}={value}")),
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
    let algorithms = string_list(algorithm)(value)?;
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
    fn both_kinds_of_token_share_a_subject_claim() {
        let claim = |keys: &str| parse(&format!("{keys}\n{WEBMAIL}")).unwrap().subject_claim;
        assert_eq!(claim(""), None);
        assert_eq!(claim("audience = ['mail']").unwrap(), "sub");
        assert_eq!(claim("audience = ['mail']\nsubject_claim = 'oid'").unwrap(), "oid");
    }

    #[test]
    fn required_claims_need_a_name_and_a_value() {
        let with = |entry: &str| parse(&format!("required_claims = [{entry:?}]\n{WEBMAIL}"));
        let oauth = with("groups = cn=mail").unwrap();
        assert_eq!(oauth.required_claims, ["groups=cn=mail"]);
        for entry in ["hd", "hd=", "=a.test"] {
            let problems = with(entry).unwrap_err();
            assert!(problems.contains("not a claim with its value"), "{problems}");
        }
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
            (&format!("scope = \"mail\"\n{WEBMAIL}"), "oauth.audience is missing"),
        ] {
            let problems = parse(tables).unwrap_err();
            assert!(problems.contains(said), "{problems}");
        }
    }
}
