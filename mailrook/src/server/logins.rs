//! Sets up the login services that all protocols share.

use std::sync::Arc;

use mailrook_auth::{ForeignPasswords, LoginServices};
use mailrook_config::Config;
use mailrook_net::{LoginThrottle, LoginThrottleSettings};
use mailrook_oauth::TokenVerifier;
use mailrook_sasl::{FakeSaltKey, PasswordCache};
use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_store_client::StoreClient;
use murder_proxy::ExternalBackends;

use super::{random, services::hashing_pool, settings};

/// Typical memory of an imported Argon2 hash: the default of Dovecot's ARGON2ID, and of PHP.
const IMPORTED_HASH_MEMORY: u64 = 64 << 20;

/// Name of the directory setting that holds the [`FakeSaltKey`]. All nodes share the key, and it
/// never changes.
const SETTING_SCRAM_KEY: &str = "scram-fake-salt-key";

/// Creates the login services.
pub(super) async fn open(
    config: &Config,
    directory: &StoreClient,
    backends: &Arc<ExternalBackends>,
) -> Result<LoginServices, String> {
    let entries = usize::try_from(config.login.cache_entries).unwrap_or(usize::MAX);
    let cache = PasswordCache::new(entries, config.login.cache_lifetime.0)
        .map_err(|error| error.to_string())?;
    let throttle = LoginThrottleSettings {
        trusted: settings::networks(&config.login.trusted),
        ..LoginThrottleSettings::default()
    };
    let foreign_passwords = ForeignPasswords::new(
        Arc::clone(backends) as _,
        Arc::new(directory.clone()),
        hashing_pool(IMPORTED_HASH_MEMORY),
    );
    foreign_passwords.refresh(directory).await;
    Ok(LoginServices {
        cache: Arc::new(cache),
        fake_salts: FakeSaltKey::new(fake_salt_key(directory).await?),
        throttle: Arc::new(LoginThrottle::new(throttle)),
        hashing: hashing_pool(mailrook_sasl::HASH_MEMORY),
        tokens: tokens(config)?,
        config: Arc::new(config.login.clone()),
        app_password_uses: Arc::default(),
        history: Arc::default(),
        foreign_passwords: Arc::new(foreign_passwords),
    })
}

/// Verifier of OAuth tokens, if an issuer is configured.
fn tokens(config: &Config) -> Result<Option<Arc<TokenVerifier>>, String> {
    let Some(oauth) = config.oauth.as_ref().filter(|oauth| oauth.accepts_tokens()) else {
        return Ok(None);
    };
    let verifier = TokenVerifier::new(oauth.clone()).map_err(|error| error.to_string())?;
    Ok(Some(Arc::new(verifier)))
}

/// Reads the cluster's key for fake SCRAM salts, or generates it at the first start.
async fn fake_salt_key(directory: &dyn AccountDirectory) -> Result<[u8; 32], String> {
    let setting = Setting::new(SETTING_SCRAM_KEY, Codec::BYTES);
    match setting.get_or_insert(directory, random::<32>()?.to_vec()).await {
        Ok(key) => {
            key.try_into().map_err(|_| format!("the setting {SETTING_SCRAM_KEY} is damaged"))
        }
        Err(error @ StoreError::Full(_)) => {
            Err(format!("{error}: free disk space, or lower store.disk_reserve"))
        }
        Err(error) => Err(error.to_string()),
    }
}
