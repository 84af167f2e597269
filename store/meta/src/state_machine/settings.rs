//! Commands that grant client IDs and change settings.

use mailrook_types::StoreClientId;

use super::{CommandHandler, HandlerResult, limit};
use crate::{
    MetaRefusal, MetaReply, key,
    resolve::{FallbackRules, SETTING_ABUSE, SETTING_POSTMASTER, reaches_anyone, setting_address},
    tables::{delete, put},
};

/// Number of client grants whose nonce is kept. A process retries its request within seconds; after
/// this many other grants it would get a new ID, which is harmless.
pub const CLIENT_GRANTS_KEPT: u64 = 4096;
/// Maximum length of a setting's name.
pub const SETTING_NAME_BYTES_MAX: usize = 64;
/// Maximum length of a setting's value.
pub const SETTING_BYTES_MAX: usize = 64 << 10;

impl CommandHandler<'_, '_> {
    pub(super) fn grant_client(&mut self, nonce: [u8; 16]) -> HandlerResult {
        if let Some(granted) = self.tables().grant(&nonce)? {
            return Ok(MetaReply::Client(granted));
        }
        let id = StoreClientId(self.next_number(key::NEXT_CLIENT)?);
        put(self.view, key::grant_by_nonce(&nonce), &id);
        put(self.view, key::grant_by_id(id), &nonce);
        if let Some(old) = id.0.checked_sub(CLIENT_GRANTS_KEPT).map(StoreClientId)
            && let Some(nonce) = self.tables().grant_nonce(old)?
        {
            delete(self.view, key::grant_by_nonce(&nonce));
            delete(self.view, key::grant_by_id(old));
        }
        Ok(MetaReply::Client(id))
    }

    pub(super) fn put_setting(&mut self, name: &str, value: Option<Vec<u8>>) -> HandlerResult {
        if name.is_empty() || name.len() > SETTING_NAME_BYTES_MAX {
            return Err(limit(format!("a setting's name has 1 to {SETTING_NAME_BYTES_MAX} bytes")));
        }
        let Some(value) = value else {
            delete(self.view, key::setting(name));
            return Ok(MetaReply::Done);
        };
        if value.len() > SETTING_BYTES_MAX {
            return Err(limit(format!("a setting has at most {SETTING_BYTES_MAX} bytes")));
        }
        if [SETTING_POSTMASTER, SETTING_ABUSE].contains(&name) {
            let Some(address) = setting_address(&value) else {
                return Err(limit(format!("the setting {name} is a mail address")));
            };
            let rules = FallbackRules { catch_all: true, settings: false, freed: false };
            if !reaches_anyone(self.tables(), &address, rules)? {
                return Err(MetaRefusal::NoSuchAccount(address).into());
            }
        }
        put(self.view, key::setting(name), &value);
        Ok(MetaReply::Done)
    }
}
