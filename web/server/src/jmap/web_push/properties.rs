//! The properties of a `PushSubscription` (RFC 8620 §7.2), as clients read and write them.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use mailrook_auth::StoredLogin;
use mailrook_jmap::{SetError, UtcDate};
use mailrook_types::{ModSeq, Timestamp};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};

use super::{
    PushTransport,
    encryption::PushKeys,
    subscription::{LIFETIME_MAX, Subscription},
};

/// Maximum lifetime of a subscription that was made with a token, whose own expiry is unknown. It
/// is the minimum that RFC 8620 §7.2 recommends.
const TOKEN_LIFETIME_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// Maximum length of a URL. The URLs of the browsers' push services are under 1,000 bytes.
const URL_BYTES_MAX: usize = 2_048;

/// Maximum length of a `deviceClientId`: the same as for a JMAP id.
const DEVICE_ID_BYTES_MAX: usize = 255;

/// Maximum number of names in `types`, and their maximum length.
const TYPES_MAX: usize = 64;

/// JSON properties of a `PushSubscription` object.
pub(super) type Properties = Map<String, Value>;

/// Server-set parts of a new subscription.
pub(super) struct NewSubscription<'a> {
    pub(super) id: String,
    pub(super) login: &'a StoredLogin,
    pub(super) verification_code: String,
    pub(super) state: ModSeq,
}

#[derive(Deserialize)]
struct KeyTexts {
    p256dh: String,
    auth: String,
}

impl Subscription {
    /// Builds a subscription from the properties that a client has sent.
    pub(super) fn create(
        new: NewSubscription<'_>,
        mut properties: Properties,
        transport: &dyn PushTransport,
    ) -> Result<Subscription, SetError> {
        let device: String = take(&mut properties, "deviceClientId")?;
        if device.len() > DEVICE_ID_BYTES_MAX {
            return Err(invalid("deviceClientId", "is too long"));
        }
        let url: String = take(&mut properties, "url")?;
        if url.len() > URL_BYTES_MAX || transport.origin_of(&url).is_none() {
            let reason = "must be a short https: URL with a host name, and without a port or user";
            return Err(invalid("url", reason));
        }
        let keys: Option<KeyTexts> = take(&mut properties, "keys")?;
        let reason = "must hold a P-256 public key and a secret of 16 bytes, in base64url";
        let keys = keys.map(|keys| keys.parse().ok_or_else(|| invalid("keys", reason)));
        if take::<Option<String>>(&mut properties, "verificationCode")?.is_some() {
            return Err(invalid("verificationCode", "must be null in a new subscription"));
        }
        let now = Timestamp::now();
        let mut subscription = Subscription {
            id: new.id,
            login: new.login.clone(),
            device_client_id: device,
            url,
            keys: keys.transpose()?,
            verification_code: new.verification_code,
            is_verified: false,
            created: now,
            expires: now,
            types: None,
            first_state: new.state,
        };
        properties.entry("expires").or_insert(Value::Null);
        subscription.update(properties)?;
        Ok(subscription)
    }

    /// Applies changed properties to a subscription. After an error, some may already be applied.
    pub(super) fn update(&mut self, mut patch: Properties) -> Result<(), SetError> {
        let code: Option<String> = take(&mut patch, "verificationCode")?;
        if let Some(code) = code {
            // Hashes are compared in constant time.
            if blake3::hash(code.as_bytes()) != blake3::hash(self.verification_code.as_bytes()) {
                return Err(invalid("verificationCode", "is not the code that was sent"));
            }
            self.is_verified = true;
        }
        if patch.contains_key("expires") {
            self.expires = self.grant_expiry(take(&mut patch, "expires")?)?;
        }
        if patch.contains_key("types") {
            self.types = take(&mut patch, "types")?;
            let names = self.types.as_deref().unwrap_or_default();
            if names.len() > TYPES_MAX || names.iter().any(|name| name.len() > TYPES_MAX) {
                return Err(invalid("types", "has too many names, or one that is too long"));
            }
        }
        let current = self.properties();
        let changes = |(name, value): &(&String, &Value)| {
            !value.is_null() && current.get(name.as_str()) != Some(*value)
        };
        match patch.iter().find(changes) {
            Some((name, _)) => Err(invalid(name, "is unknown or cannot be changed")),
            None => Ok(()),
        }
    }

    /// Returns the properties that a client may read. The URL and the keys are private to the
    /// device, and the verification code must arrive through the push service.
    pub(super) fn properties(&self) -> Properties {
        let code = self.is_verified.then_some(&self.verification_code);
        let properties = [
            ("id", json!(self.id)),
            ("deviceClientId", json!(self.device_client_id)),
            ("verificationCode", json!(code)),
            ("expires", json!(UtcDate(self.expires))),
            ("types", json!(self.types)),
        ];
        properties.map(|(name, value)| (name.to_owned(), value)).into_iter().collect()
    }

    fn grant_expiry(&self, wanted: Option<UtcDate>) -> Result<Timestamp, SetError> {
        let now = Timestamp::now();
        let latest = now.saturating_add(match self.login.is_token() {
            true => TOKEN_LIFETIME_MAX,
            false => LIFETIME_MAX,
        });
        match wanted.map_or(latest, |UtcDate(wanted)| wanted.min(latest)) {
            expires if expires <= now => Err(invalid("expires", "is in the past")),
            expires => Ok(expires),
        }
    }
}

impl KeyTexts {
    /// Decodes and validates the keys. Clients send them with and without padding.
    fn parse(&self) -> Option<PushKeys> {
        let decode = |text: &str| {
            let text = text.trim_end_matches('=').replace('+', "-").replace('/', "_");
            URL_SAFE_NO_PAD.decode(text).ok()
        };
        let keys = PushKeys {
            public_key: decode(&self.p256dh)?,
            auth: decode(&self.auth)?.try_into().ok()?,
        };
        keys.encrypt(b"").is_ok().then_some(keys)
    }
}

/// Removes a property and parses it; a missing one counts as `null`.
fn take<T: DeserializeOwned>(properties: &mut Properties, name: &str) -> Result<T, SetError> {
    let value = properties.remove(name).unwrap_or_default();
    serde_json::from_value(value).map_err(|_| invalid(name, "is missing or has the wrong type"))
}

fn invalid(name: &str, reason: &str) -> SetError {
    SetError::invalid_properties([name], format_args!("\"{name}\" {reason}"))
}
