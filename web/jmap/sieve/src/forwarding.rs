//! `Forwarding`: a Mailrook-specific JMAP data type for an account's mail forwarding settings.

use mailrook_jmap::SetError;
use mailrook_sieve_store::{AccountSieve, Forwarding, SieveChanged, SieveError, SieveStore};
use mailrook_types::{AccountId, Address};
use serde_json::{Value, json};

use crate::{properties::Properties, singleton::Setting};

impl Setting for Forwarding {
    fn read(sieve: &AccountSieve) -> (u64, Value) {
        let Forwarding { targets, keep_copy } = &sieve.forwarding;
        let targets: Vec<String> = targets.iter().map(Address::to_string).collect();
        let properties = json!({"targets": targets, "keepCopy": keep_copy});
        (sieve.forwarding_state, properties)
    }

    fn parse(properties: &mut Properties) -> Result<Forwarding, SetError> {
        let targets: Vec<String> = properties.take("targets")?.unwrap_or_default();
        let parse = |target: &String| {
            Address::parse_lenient(target.trim()).map_err(|error| {
                let text = format!("\"{target}\" is not an email address: {error}");
                SetError::invalid_properties(["targets"], text)
            })
        };
        Ok(Forwarding {
            targets: targets.iter().map(parse).collect::<Result<_, _>>()?,
            keep_copy: properties.take("keepCopy")?.unwrap_or(false),
        })
    }

    async fn write(
        self,
        store: &SieveStore,
        account: AccountId,
        state: u64,
    ) -> Result<SieveChanged, SieveError> {
        store.set_forwarding(account, self, Some(state)).await
    }
}
