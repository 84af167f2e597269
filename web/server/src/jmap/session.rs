//! Session object (RFC 8620 §2).

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, Uri, header, uri::Authority},
    response::{IntoResponse, Response},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_auth::{BrowserLogins, RequestUser, SessionKind};
use mailrook_jmap::{CORE_CAPABILITY, Limits, SharedAccount};
use mailrook_jmap_principals::{
    PRINCIPALS_CAPABILITY, PRINCIPALS_OWNER_CAPABILITY, account_principal_id,
};
use mailrook_store_api::StoreError;
use mailrook_types::{AccountId, Address};
use serde_json::{Map, Value, json};

use super::{JmapCapability, JmapServer, JmapState, Problem};
use crate::SignedInUser;

/// Returns the user's session object.
pub(super) async fn session(
    State(JmapState(server)): State<JmapState>,
    SignedInUser(user): SignedInUser,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let host = match uri.authority() {
        // HTTP/2 carries the host in the URI authority.
        Some(authority) => Some(authority.clone()),
        None => {
            headers.get(header::HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok())
        }
    };
    let host = host.ok_or_else(|| Problem::new(400, "the request has no valid Host header"))?;
    let shared = server.shared_accounts.read(user.account).await;
    let mut session = server.session_object(&user, &shared);
    let base = format!("https://{host}/jmap");
    session["apiUrl"] = json!(format!("{base}/api"));
    session["uploadUrl"] = json!(format!("{base}/upload/{{accountId}}"));
    session["downloadUrl"] =
        json!(format!("{base}/download/{{accountId}}/{{blobId}}/{{name}}?accept={{type}}"));
    session["eventSourceUrl"] =
        json!(format!("{base}/events?types={{types}}&closeafter={{closeafter}}&ping={{ping}}"));
    super::websocket::advertise(&mut session, &user.account.to_string(), host.as_str());
    if let Some(web_push) = &server.web_push {
        web_push.advertise(&mut session).await;
    }
    if user.session.is_some() {
        let browser = browser_session(&server.logins, &user).await;
        let browser = browser.map_err(|error| Problem::unavailable(&error))?;
        let ended = || Problem::new(401, "the session has ended: sign in again");
        session["mailrookBrowser"] = browser.ok_or_else(ended)?;
    }
    let no_store = [(header::CACHE_CONTROL, "no-cache, no-store, must-revalidate")];
    Ok((no_store, Json(session)).into_response())
}

/// Describes the webmail's session and storage key; `None` if the session has just ended. RFC 8620
/// §2 allows further properties, and this one saves the page a request.
async fn browser_session(
    logins: &BrowserLogins,
    user: &RequestUser,
) -> Result<Option<Value>, StoreError> {
    let lifetime = logins.session_lifetime(user).await?;
    let key = logins.storage_key(user.account).await?;
    Ok(lifetime.zip(key).map(|(lifetime, key)| {
        json!({
            "isTemporary": lifetime.kind == SessionKind::Temporary,
            "idleSeconds": lifetime.idle.as_secs_f64(),
            "idleTimeoutSeconds": lifetime.idle_timeout.as_secs(),
            "storageKey": STANDARD.encode(key),
        })
    }))
}

impl JmapServer {
    /// Session object without its URLs, which depend on the requested host.
    fn session_object(&self, user: &RequestUser, shared: &[SharedAccount]) -> Value {
        let own = user.account.to_string();
        // RFC 8620 §2 advises against an entry for the core, but mujmap cannot parse the session without it.
        let primary_accounts = self.by_capability(json!(own), |_| json!(own));
        let accounts = self.session_accounts(user, shared);
        let max_size_upload = self.uploads.file_bytes_max();
        let limits = Limits { max_size_upload, ..Limits::clone(&self.limits) };
        json!({
            "capabilities": self.by_capability(json!(limits), |capability| {
                capability.properties.clone()
            }),
            "accounts": accounts,
            "primaryAccounts": primary_accounts,
            "username": user.address.to_string(),
            "state": self.session_state(user, shared),
        })
    }

    /// The `accounts` property of the session object.
    pub(super) fn session_accounts(
        &self,
        user: &RequestUser,
        shared: &[SharedAccount],
    ) -> Map<String, Value> {
        let entry = |owner: AccountId,
                     address: &Address,
                     is_read_only: bool,
                     mut capabilities: Map<String, Value>| {
            // RFC 9670 §1.5: principals are read from the user's own account.
            if self.has_principals() {
                let principal = account_principal_id(owner, address);
                if owner == user.account {
                    let properties = json!({"currentUserPrincipalId": principal});
                    capabilities.insert(PRINCIPALS_CAPABILITY.to_owned(), properties);
                }
                let properties = json!({
                    "accountIdForPrincipal": user.account.to_string(),
                    "principalId": principal,
                });
                capabilities.insert(PRINCIPALS_OWNER_CAPABILITY.to_owned(), properties);
            }
            let account = json!({
                "name": address.to_string(),
                "isPersonal": owner == user.account,
                "isReadOnly": is_read_only,
                "accountCapabilities": capabilities,
            });
            (owner.to_string(), account)
        };
        let all = self.by_capability(json!({}), |capability| {
            let live = capability.live_account_properties();
            live.unwrap_or_else(|| capability.account_properties.clone())
        });
        let mut accounts = Map::from_iter([entry(user.account, &user.address, false, all)]);
        accounts.extend(shared.iter().map(|shared| {
            let applying = shared.capabilities.iter().cloned();
            let applying = applying.chain([(CORE_CAPABILITY, json!({}))]);
            let applying = applying.map(|(uri, properties)| (uri.to_owned(), properties));
            let applying = applying.collect();
            entry(shared.account, &shared.address, shared.is_read_only, applying)
        }));
        accounts
    }

    /// True if the server has the data type `Principal`.
    pub(super) fn has_principals(&self) -> bool {
        let mut capabilities = self.capabilities.iter();
        capabilities.any(|capability| capability.uri == PRINCIPALS_CAPABILITY)
    }

    /// Builds a JSON object with one value for each capability, including the core capability.
    fn by_capability(
        &self,
        core: Value,
        value: impl Fn(&JmapCapability) -> Value,
    ) -> Map<String, Value> {
        let others = self.capabilities.iter();
        let others = others.map(|capability| (capability.uri.to_owned(), value(capability)));
        let core = (CORE_CAPABILITY.to_owned(), core);
        others.chain([core]).collect()
    }

    /// State of the session object, which changes whenever its contents do. Every response carries
    /// it, so it is computed from the object's inputs, without building the object.
    pub(super) fn session_state(&self, user: &RequestUser, shared: &[SharedAccount]) -> String {
        let mut hasher = blake3::Hasher::new_keyed(&self.capabilities_digest);
        for live in self.capabilities.iter().filter_map(JmapCapability::live_account_properties) {
            hasher.update(live.to_string().as_bytes());
        }
        hasher.update(&user.account.0.to_be_bytes());
        hasher.update(user.address.to_string().as_bytes());
        for shared in shared {
            let (id, name) = (shared.account.0, shared.address.to_string());
            let account = json!([id, name, shared.is_read_only, shared.capabilities]);
            hasher.update(account.to_string().as_bytes());
        }
        hasher.finalize().to_hex()[..16].to_owned()
    }
}

/// Digest of the parts of the session object that are the same for all users.
pub(super) fn capabilities_digest(limits: &Limits, capabilities: &[JmapCapability]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(json!(limits).to_string().as_bytes());
    for capability in capabilities {
        let capability =
            json!([capability.uri, capability.properties, capability.account_properties]);
        hasher.update(capability.to_string().as_bytes());
    }
    *hasher.finalize().as_bytes()
}
