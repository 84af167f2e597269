//! Session object (RFC 8620 §2).

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, Uri, header, uri::Authority},
    response::{IntoResponse, Response},
};
use mailrook_auth::RequestUser;
use mailrook_jmap::CORE_CAPABILITY;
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
        None => headers
            .get(header::HOST)
            .and_then(|host| Authority::try_from(host.as_bytes()).ok()),
    };
    let host = host.ok_or_else(|| Problem::new(400, "the request has no valid Host header"))?;
    let mut session = server.session_object(&user);
    let base = format!("https://{host}/jmap");
    session["apiUrl"] = json!(format!("{base}/api"));
    session["uploadUrl"] = json!(format!("{base}/upload/{{accountId}}"));
    session["downloadUrl"] = json!(format!(
        "{base}/download/{{accountId}}/{{blobId}}/{{name}}?accept={{type}}"
    ));
    session["eventSourceUrl"] = json!(format!(
        "{base}/events?types={{types}}&closeafter={{closeafter}}&ping={{ping}}"
    ));
    let no_store = [(header::CACHE_CONTROL, "no-cache, no-store, must-revalidate")];
    Ok((no_store, Json(session)).into_response())
}

impl JmapServer {
    /// Session object without its URLs, which depend on the requested host.
    fn session_object(&self, user: &RequestUser) -> Value {
        let accounts = self.accounts(user);
        let own = accounts.first().map(|own| &own.id);
        let account_capabilities = self.by_capability(json!({}), |capability| {
            capability.account_properties.clone()
        });
        let account = json!({
            "name": user.address.to_string(),
            "isPersonal": true,
            "isReadOnly": false,
            "accountCapabilities": account_capabilities,
        });
        // RFC 8620 §2 advises against an entry for the core, but mujmap cannot parse the session without it.
        let primary_accounts = self.by_capability(json!(own), |_| json!(own));
        let accounts = accounts.iter();
        let accounts: Map<String, Value> = accounts
            .map(|accessible| (accessible.id.to_string(), account.clone()))
            .collect();
        json!({
            "capabilities": self.by_capability(json!(*self.limits), |capability| {
                capability.properties.clone()
            }),
            "accounts": accounts,
            "primaryAccounts": primary_accounts,
            "username": user.address.to_string(),
            "state": self.session_state(user),
        })
    }

    /// Map with a value for the core and for each capability.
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

    /// State of the session object, which changes whenever its contents do.
    pub(super) fn session_state(&self, user: &RequestUser) -> String {
        let mut hasher = blake3::Hasher::new();
        hasher.update(
            json!([*self.limits, user.address.to_string()])
                .to_string()
                .as_bytes(),
        );
        for capability in &self.capabilities {
            let JmapCapability {
                uri,
                properties,
                account_properties,
                ..
            } = capability;
            hasher.update(
                json!([uri, properties, account_properties])
                    .to_string()
                    .as_bytes(),
            );
        }
        hasher.finalize().to_hex()[..16].to_owned()
    }
}
