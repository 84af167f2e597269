//! Runs one ACME order from any state, so that a node can resume an order that another started.

use std::{path::PathBuf, sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeStatus, ChallengeType, Error,
    ExternalAccountKey, Identifier, NewAccount, NewOrder, Order, OrderStatus, RetryPolicy,
};
use mailrook_net::{CertificatePem, Certificates};
use mailrook_types::Domain;
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};

use crate::{
    SharedState, StateError,
    dns_challenge::DnsSolver,
    http_client::AuthorityClient,
    record::{
        self, AccountRecord, HTTP_ANSWER, ISSUED, IssuedRecord, ORDER, OrderRecord, TLS_ANSWER,
    },
    renewal_info,
};

/// Timeout for the CA to validate all names, and again for it to issue the certificate.
const AUTHORITY_TIMEOUT: Duration = Duration::from_secs(90);
/// Period in which an order can be resumed. Shorter than the time to the next renewal, which needs
/// a new order.
const ORDER_LIFETIME: Duration = Duration::from_secs(86_400);
/// Backoff after a rate limit error without `Retry-After`.
const RATE_LIMIT_PAUSE: Duration = Duration::from_secs(3_600);
/// Maximum `Retry-After` that is honored. A failure record is kept for a week.
const PAUSE_MAX: Duration = Duration::from_secs(6 * 86_400);
/// Maximum number of times that one order attempt is run after transient errors. Each run sends a
/// request with up to three nonces.
const PASSES_MAX: usize = 3;

const BAD_NONCE: &str = "urn:ietf:params:acme:error:badNonce";
const BINDING_REQUIRED: &str = "urn:ietf:params:acme:error:externalAccountRequired";
const BAD_KEY: [&str; 2] =
    ["urn:ietf:params:acme:error:badCSR", "urn:ietf:params:acme:error:badPublicKey"];
const RATE_LIMITED: &str = "urn:ietf:params:acme:error:rateLimited";
const NO_ACCOUNT: &str = "urn:ietf:params:acme:error:accountDoesNotExist";

/// ACME challenge type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChallengeKind {
    /// HTTP-01: a request to port 80 (RFC 8555 §8.3).
    Http,
    /// TLS-ALPN-01: a handshake on port 443 (RFC 8737).
    TlsAlpn,
    /// DNS-01: a TXT record (RFC 8555 §8.4).
    Dns,
}

/// Credentials for external account binding (RFC 8555 §7.3.4).
#[derive(Clone)]
pub struct ExternalAccount {
    key_id: String,
    key: Arc<ExternalAccountKey>,
    key_file: Option<PathBuf>,
}

impl ExternalAccount {
    /// Accepts the HMAC key in standard or URL-safe Base64; `None` if it is invalid.
    pub fn new(key_id: &str, key: &str) -> Option<ExternalAccount> {
        let key = key.trim().trim_end_matches('=').replace('+', "-").replace('/', "_");
        let key = URL_SAFE_NO_PAD.decode(key).ok().filter(|key| !key.is_empty())?;
        Some(ExternalAccount {
            key_id: key_id.to_owned(),
            key: Arc::new(ExternalAccountKey::new(key_id.to_owned(), &key)),
            key_file: None,
        })
    }

    /// Follows changes of the file from which the key came.
    pub fn with_key_file(mut self, path: PathBuf) -> ExternalAccount {
        self.key_file = Some(path);
        self
    }

    fn current_key(&self) -> Arc<ExternalAccountKey> {
        let key = self.key_file.as_deref().map(mailrook_net::read_secret);
        let current = key.and_then(|key| ExternalAccount::new(&self.key_id, &key.ok()?));
        Arc::clone(&current.as_ref().unwrap_or(self).key)
    }
}

/// Failure to obtain a certificate.
#[derive(Debug)]
pub(crate) struct OrderError {
    pub reason: String,
    /// Delay before the CA accepts another order for these names.
    pub pause: Option<Duration>,
    /// True if an immediate retry may succeed: after a bad nonce (RFC 8555 §6.5), or with a new
    /// account.
    is_transient: bool,
}

impl From<StateError> for OrderError {
    fn from(error: StateError) -> OrderError {
        OrderError::new(error.to_string())
    }
}

impl OrderError {
    pub(crate) fn new(reason: impl Into<String>) -> OrderError {
        OrderError { reason: reason.into(), pause: None, is_transient: false }
    }
}

/// A certificate to order.
pub(crate) struct OrderRequest<'a> {
    pub state: &'a dyn SharedState,
    pub directory: &'a str,
    pub contact: Option<&'a str>,
    pub roots: &'a Arc<RootCertStore>,
    pub id: &'a str,
    pub names: &'a [Domain],
    pub challenge: ChallengeKind,
    pub dns: &'a DnsSolver<'a>,
    pub external_account: Option<&'a ExternalAccount>,
    pub profile: Option<&'a str>,
    /// Keeps the private key of the current certificate.
    pub reuse_key: bool,
    /// Private key that TLSA records require, as PEM. Overrides `reuse_key`.
    pub required_key: Option<&'a String>,
    /// True if the current certificate is from the same CA.
    pub is_same_ca: bool,
    /// ID of the administrator's pending renewal request.
    pub renewal_request: Option<u32>,
}

/// ACME client for one order.
struct OrderClient<'a> {
    request: &'a OrderRequest<'a>,
    http: AuthorityClient,
}

impl OrderRequest<'_> {
    /// Obtains a certificate. Resumes an existing order, even one that completed but whose result
    /// was not stored.
    pub(crate) async fn carry_out(&self) -> Result<IssuedRecord, OrderError> {
        let client = OrderClient { request: self, http: AuthorityClient::new(self.roots) };
        let order_key = self.order_key();
        for _ in 1..PASSES_MAX {
            match client.obtain(&order_key).await {
                Err(error) if error.is_transient => {}
                result => return result,
            }
        }
        client.obtain(&order_key).await
    }

    fn order_key(&self) -> String {
        format!("{ORDER}{}", self.id)
    }
}

impl OrderClient<'_> {
    async fn obtain(&self, order_key: &str) -> Result<IssuedRecord, OrderError> {
        let state = self.request.state;
        let account = self.account().await?;
        let (mut order, key) = self.open_order(&account, order_key).await?;
        if order.state().status == OrderStatus::Pending {
            if self.request.challenge == ChallengeKind::Dns {
                let values = self.dns_values(&mut order).await?;
                (self.request.dns.publish(values).await).map_err(OrderError::new)?;
            }
            self.answer_challenges(&mut order).await?;
            let checked = order.poll_ready(&retries()).await;
            if !matches!(checked, Ok(OrderStatus::Ready)) {
                let reason = refusal_reason(&account, order.url()).await;
                if reason.is_some() || checked.is_ok() {
                    state.put(order_key, None, None).await?;
                }
                return Err(match (reason, checked) {
                    (Some(reason), _) => OrderError::new(reason),
                    (None, Err(error)) => self.explain(error).await,
                    (None, Ok(_)) => OrderError::new("the CA refused the order"),
                });
            }
        }
        if order.state().status == OrderStatus::Ready {
            let request = signing_request(self.request.names, &key);
            let request = request.map_err(|error| OrderError::new(error.to_string()))?;
            if let Err(error) = order.finalize_csr(&request).await {
                if matches!(error, Error::Api(_)) {
                    // Discard the order, because another attempt would be refused too.
                    state.put(order_key, None, None).await?;
                }
                return Err(self.explain(error).await);
            }
        }
        let chain = match order.poll_certificate(&retries()).await {
            Ok(chain) => chain,
            Err(error) => return Err(self.explain(error).await),
        };
        let issued = IssuedRecord { chain, key };
        if let Err(error) = self.check(&issued) {
            state.put(order_key, None, None).await?;
            return Err(error);
        }
        Ok(issued)
    }

    /// Returns the site's ACME account, creating it for the first order.
    async fn account(&self) -> Result<Account, OrderError> {
        let OrderRequest { state, directory, contact, .. } = *self.request;
        let key = record::account_key(directory);
        let own_contact = contact.map(|address| format!("mailto:{address}"));
        let contacts: Vec<&str> = own_contact.as_deref().into_iter().collect();
        let builder = Account::builder_with_http(Box::new(self.http.clone()));
        let Some(known) = record::read::<AccountRecord>(state, &key).await? else {
            let new = NewAccount {
                contact: &contacts,
                terms_of_service_agreed: true,
                only_return_existing: false,
            };
            let binding = self.request.external_account.map(ExternalAccount::current_key);
            let binding = binding.as_deref();
            let made = builder.create(&new, directory.to_owned(), binding).await;
            let (account, credentials) = match made {
                Ok(made) => made,
                Err(error) => return Err(self.explain(error).await),
            };
            self.keep_account(&key, credentials).await?;
            return Ok(account);
        };
        // Compare first, because the credentials can only be moved.
        let has_changed = known.contact.as_deref() != contact;
        let stored = serde_json::to_value(&known.credentials);
        let account = match builder.from_credentials(known.credentials).await {
            Ok(account) => account,
            Err(error) => return Err(self.explain(error).await),
        };
        if has_changed {
            if let Err(error) = account.update_contacts(&contacts).await {
                return Err(self.explain(error).await);
            }
            if let Some(credentials) = stored.ok().and_then(|own| serde_json::from_value(own).ok())
            {
                self.keep_account(&key, credentials).await?;
            }
        }
        Ok(account)
    }

    async fn keep_account(
        &self,
        key: &str,
        credentials: instant_acme::AccountCredentials,
    ) -> Result<(), StateError> {
        let account =
            AccountRecord { contact: self.request.contact.map(str::to_owned), credentials };
        record::write(self.request.state, key, &account, None).await
    }

    /// Resumes the ACME order for these DNS names, or creates one. Also returns the certificate's
    /// private key.
    async fn open_order(
        &self,
        account: &Account,
        order_key: &str,
    ) -> Result<(Order, String), OrderError> {
        let OrderRequest { state, directory, names, .. } = *self.request;
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        let begun = record::read::<OrderRecord>(state, order_key).await?;
        let current = format!("{ISSUED}{}", self.request.id);
        let current = record::read::<IssuedRecord>(state, &current).await?;
        let (old_key, reuse_key) =
            (current.as_ref().map(|issued| &issued.key), self.request.reuse_key);
        let is_same = |order: &OrderRecord| {
            order.directory == directory
                && order.names == names
                && match self.request.required_key {
                    Some(key) => *key == order.key,
                    None => reuse_key || old_key != Some(&order.key),
                }
        };
        if let Some(begun) = begun.filter(is_same) {
            let request = self.request.renewal_request;
            let is_superseded = request.is_some() && request != begun.renewal_request;
            match account.order(begun.url).await {
                Ok(mut order) => match order.state().status {
                    OrderStatus::Invalid => {}
                    OrderStatus::Pending | OrderStatus::Processing if is_superseded => {
                        abandon(&mut order).await;
                    }
                    _ => return Ok((order, begun.key)),
                },
                // The CA no longer knows the order.
                Err(Error::Api(_)) => {}
                Err(_) if self.http.is_resource_gone() => {}
                Err(error) => return Err(self.explain(error).await),
            }
        }
        let identifiers: Vec<Identifier> = names.iter().cloned().map(Identifier::Dns).collect();
        let replaces = (current.as_ref())
            .filter(|_| self.request.is_same_ca)
            .and_then(|issued| CertificateDer::from_pem_slice(issued.chain.as_bytes()).ok())
            .and_then(|leaf| renewal_info::identifier(&leaf));
        let order = self.new_order(account, &identifiers, replaces).await?;
        let reused = old_key.filter(|key| reuse_key && KeyPair::from_pem(key).is_ok());
        let key = match self.request.required_key.or(reused) {
            Some(key) => key.clone(),
            None => KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
                .map_err(|error| OrderError::new(error.to_string()))?
                .serialize_pem(),
        };
        let begun = OrderRecord {
            directory: directory.to_owned(),
            url: order.url().to_owned(),
            names,
            key,
            renewal_request: self.request.renewal_request,
        };
        record::write(state, order_key, &begun, Some(ORDER_LIFETIME)).await?;
        Ok((order, begun.key))
    }

    async fn new_order(
        &self,
        account: &Account,
        identifiers: &[Identifier],
        replaces: Option<CertificateIdentifier<'static>>,
    ) -> Result<Order, OrderError> {
        let profile = self.request.profile;
        if let Some(profile) = profile {
            let mut offered: Vec<&str> = account.profiles().map(|offered| offered.name).collect();
            offered.sort_unstable();
            if !offered.contains(&profile) {
                return Err(OrderError::new(format!(
                    "the CA has no profile {profile:?}; it offers {offered:?}"
                )));
            }
        }
        let new = || match profile {
            Some(profile) => NewOrder::new(identifiers).profile(profile),
            None => NewOrder::new(identifiers),
        };
        // RFC 9773 §5: a replacement may be exempt from rate limits. Fall back to a plain order if
        // the CA lacks ARI, or considers the certificate already replaced by a failed order.
        if let Some(replaces) = replaces {
            match account.new_order(&new().replaces(replaces)).await {
                Ok(order) => return Ok(order),
                Err(error) => {
                    let error = self.explain(error).await;
                    if error.pause.is_some() {
                        return Err(error);
                    }
                }
            }
        }
        match account.new_order(&new()).await {
            Ok(order) => Ok(order),
            Err(error) => Err(self.explain(error).await),
        }
    }

    /// Returns each name that is not validated yet, with the value of its TXT record.
    async fn dns_values(&self, order: &mut Order) -> Result<Vec<(String, String)>, OrderError> {
        let mut values = Vec::new();
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = match authorization {
                Ok(authorization) => authorization,
                Err(error) => return Err(self.explain(error).await),
            };
            let name = authorization.identifier().to_string();
            // The CA must not choose the names at which records are published.
            let is_ordered = self.request.names.iter().any(|own| own.as_str() == name);
            if is_ordered
                && authorization.status == AuthorizationStatus::Pending
                && let Some(challenge) = authorization.challenge(ChallengeType::Dns01)
            {
                values.push((name, challenge.key_authorization().dns_value()));
            }
        }
        Ok(values)
    }

    /// Publishes a challenge response for each name that is not validated yet, and triggers
    /// validation.
    async fn answer_challenges(&self, order: &mut Order) -> Result<(), OrderError> {
        let (state, kind) = (self.request.state, self.request.challenge);
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = match authorization {
                Ok(authorization) => authorization,
                Err(error) => return Err(self.explain(error).await),
            };
            if authorization.status != AuthorizationStatus::Pending {
                continue;
            }
            let name = authorization.identifier().to_string();
            let Some(mut challenge) = authorization.challenge(kind.to_acme()) else {
                let kind = kind.name();
                let text = format!("the CA offers no {kind} challenge for {name}");
                return Err(OrderError::new(text));
            };
            if !matches!(challenge.status, ChallengeStatus::Pending | ChallengeStatus::Processing) {
                continue;
            }
            let answer = challenge.key_authorization();
            let entry = match kind {
                ChallengeKind::Http => Some((
                    format!("{HTTP_ANSWER}{}", challenge.token),
                    answer.as_str().as_bytes().to_vec(),
                )),
                ChallengeKind::TlsAlpn => {
                    Some((format!("{TLS_ANSWER}{name}"), answer.digest().as_ref().to_vec()))
                }
                // The records of all names are already published.
                ChallengeKind::Dns => None,
            };
            // RFC 8555 §8.2: the CA may retry a failed validation for as long as it is processing.
            if let Some((key, value)) = entry {
                state.put(&key, Some(value), Some(ORDER_LIFETIME)).await?;
            }
            if challenge.status == ChallengeStatus::Processing {
                continue;
            }
            if let Err(error) = challenge.set_ready().await {
                // A fast CA may already report the failed validation in this response.
                let mut error = self.explain(error).await;
                error.reason = format!("{name}: {}", error.reason);
                return Err(error);
            }
        }
        Ok(())
    }

    /// Checks that an issued certificate can be served for all ordered DNS names.
    fn check(&self, issued: &IssuedRecord) -> Result<(), OrderError> {
        let pem = CertificatePem {
            chain: issued.chain.clone().into_bytes(),
            key: issued.key.clone().into_bytes(),
        };
        let certificate = Certificates::from_named_pem("the certificate from the CA", &pem);
        let certificate = certificate.map_err(|error| OrderError::new(error.to_string()))?;
        let mut names = self.request.names.iter();
        match names.find(|name| !certificate.covers(name.as_str())) {
            Some(name) => {
                Err(OrderError::new(format!("the certificate from the CA does not include {name}")))
            }
            None => Ok(()),
        }
    }

    /// Converts an error from the CA, and discards a stored account or order that the CA does not
    /// know.
    async fn explain(&self, error: Error) -> OrderError {
        let kind = match &error {
            Error::Api(problem) => problem.r#type.as_deref(),
            _ => None,
        };
        if kind == Some(NO_ACCOUNT) {
            let key = record::account_key(self.request.directory);
            // If this fails, the next attempt hits the same error and retries the removal.
            let _ = self.request.state.put(&key, None, None).await;
        }
        if self.http.is_resource_gone() {
            // An order with a lost authorization or certificate would fail each attempt.
            let key = self.request.order_key();
            let _ = self.request.state.put(&key, None, None).await;
        }
        let is_transient = matches!(kind, Some(BAD_NONCE | NO_ACCOUNT));
        let is_limited = kind == Some(RATE_LIMITED);
        let needs_binding = kind == Some(BINDING_REQUIRED);
        // A CA refuses a key that was reported as compromised, at every renewal.
        let needs_new_key =
            self.request.reuse_key && kind.is_some_and(|kind| BAD_KEY.contains(&kind));
        let pause = (self.http.retry_after()).or(is_limited.then_some(RATE_LIMIT_PAUSE));
        OrderError {
            reason: match error {
                _ if needs_binding => "the CA requires external account binding: set acme.eab_key_id and acme.eab_key_file".to_owned(),
                Error::Api(problem) if needs_new_key => format!(
                    "{}; `mailrook certificate renew --new-key` replaces the key",
                    problem_text(&problem)
                ),
                Error::Api(problem) => problem_text(&problem),
                Error::Timeout(_) => "timed out waiting for the CA; `mailrook certificate renew` starts a new order".to_owned(),
                error => error.to_string(),
            },
            pause: pause.map(|pause| pause.min(PAUSE_MAX)),
            is_transient: is_transient && pause.is_none(),
        }
    }
}

impl ChallengeKind {
    fn to_acme(self) -> ChallengeType {
        match self {
            ChallengeKind::Http => ChallengeType::Http01,
            ChallengeKind::TlsAlpn => ChallengeType::TlsAlpn01,
            ChallengeKind::Dns => ChallengeType::Dns01,
        }
    }

    fn name(self) -> &'static str {
        match self {
            ChallengeKind::Http => "http-01",
            ChallengeKind::TlsAlpn => "tls-alpn-01",
            ChallengeKind::Dns => "dns-01",
        }
    }
}

fn retries() -> RetryPolicy {
    RetryPolicy::new().backoff(1.5).timeout(AUTHORITY_TIMEOUT)
}

/// Certificate signing request for these names (RFC 2986), in DER.
fn signing_request(names: &[Domain], key: &str) -> Result<Vec<u8>, rcgen::Error> {
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    let mut parameters = CertificateParams::new(names)?;
    parameters.distinguished_name = DistinguishedName::new();
    let request = parameters.serialize_request(&KeyPair::from_pem(key)?)?;
    Ok(request.der().to_vec())
}

/// Deactivates an order's pending authorizations (RFC 8555 §7.5.2), which the CA could otherwise
/// reuse for the next order.
async fn abandon(order: &mut Order) {
    let mut authorizations = order.authorizations();
    while let Some(Ok(mut authorization)) = authorizations.next().await {
        if authorization.status == AuthorizationStatus::Pending
            && let Err(error) = authorization.deactivate().await
        {
            tracing::info!(%error, "cannot deactivate an authorization; ordering anyway");
        }
    }
}

/// Error of the first name that the CA could not validate.
async fn refusal_reason(account: &Account, order_url: &str) -> Option<String> {
    let mut order = account.order(order_url.to_owned()).await.ok()?;
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let authorization = authorization.ok()?;
        let mut errors =
            authorization.challenges.iter().filter_map(|challenge| challenge.error.as_ref());
        if let Some(problem) = errors.next() {
            let name = authorization.identifier();
            return Some(format!("{name}: {}", problem_text(problem)));
        }
    }
    None
}

/// Formats a CA's problem document as one line.
fn problem_text(problem: &instant_acme::Problem) -> String {
    const LEN_MAX: usize = 500;
    let kind = problem.r#type.as_deref().unwrap_or("unspecified error");
    let mut text = match &problem.detail {
        Some(detail) => detail.clone(),
        None => kind.to_owned(),
    };
    for part in &problem.subproblems {
        text.push_str("; ");
        text.push_str(&part.to_string());
    }
    let plain = |c: char| if c.is_control() { ' ' } else { c };
    text.chars().take(LEN_MAX).map(plain).collect()
}
