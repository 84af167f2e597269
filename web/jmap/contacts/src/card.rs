//! Conversion between a `ContactCard` (RFC 9610 §3) and its stored content, which is the JSON text
//! of the card without `id` and `addressBookIds`.

use mailrook_jmap::{ByteBudget, MethodError, PatchObject, SetError, SetErrorType, UtcDate};
use mailrook_jmap_mail::{MailMethods, store_error};
use mailrook_store_api::{
    StoreError,
    shard::{CardWrite, StoredCard, limits::CARD_BYTES_MAX},
};
use mailrook_types::{AccountId, Timestamp};
use serde_json::{Value, json};

use crate::{
    Object,
    address_book::ADDRESS_BOOK_ID,
    ids::{card_id, card_key, leading_u64},
    media::embed_media,
    validation::validate,
};

/// Returns a stored card as a `ContactCard`.
pub(crate) fn to_object(card: &StoredCard) -> Result<Object, MethodError> {
    let id = card_id(card.id);
    // The parser's message may quote the card, so it is not logged.
    let damaged = |_| store_error(StoreError::Damaged(format!("card {id} is not valid JSON")));
    let mut object: Object = serde_json::from_str(&card.content).map_err(damaged)?;
    object.insert("id".to_owned(), json!(id));
    object.insert("addressBookIds".to_owned(), address_book_ids());
    Ok(object)
}

fn address_book_ids() -> Value {
    json!({ADDRESS_BOOK_ID: true})
}

/// Validated change to a contact card, ready to be written.
pub(crate) struct PreparedCard {
    pub(crate) write: CardWrite,
    /// Properties that the server has set or changed.
    pub(crate) server_set: Object,
}

/// Builds the store writes that create and update an account's contact cards.
pub(crate) struct CardEditor<'a> {
    pub(crate) blobs: &'a MailMethods,
    pub(crate) account: AccountId,
    pub(crate) budget: ByteBudget,
}

impl CardEditor<'_> {
    /// Prepares a new card. A retry with the same `creation_key` gets the same `uid` and token.
    pub(crate) async fn create(
        &self,
        mut card: Object,
        creation_key: &[u8; 32],
    ) -> Result<PreparedCard, SetError> {
        card.retain(|name, value| name != "id" && !value.is_null());
        let given = card.clone();
        card.entry("uid").or_insert_with(|| json!(uuid_urn(creation_key)));
        let key = card_key(card["uid"].as_str().unwrap_or_default());
        let (content, server_set) = self.complete(card, &given).await?;
        let write = CardWrite::Create { key, token: Some(leading_u64(creation_key)), content };
        Ok(PreparedCard { write, server_set })
    }

    /// Prepares the update of a stored card, whose `ContactCard` is `old`.
    pub(crate) async fn update(
        &self,
        stored: &StoredCard,
        old: Object,
        patch: &PatchObject,
    ) -> Result<PreparedCard, SetError> {
        self.budget.spend(stored.content.len())?;
        let mut card = old.clone();
        patch.apply(&mut card)?;
        for name in ["id", "uid"] {
            if card.get(name) != old.get(name) {
                let text = format!("the {name} of a card cannot be changed");
                return Err(SetError::invalid_properties([name], text));
            }
        }
        let given = card.clone();
        if card != old && card.get("updated") == old.get("updated") {
            card.remove("updated");
        }
        let (content, server_set) = self.complete(card, &given).await?;
        let write = CardWrite::Update(StoredCard { content, ..*stored });
        Ok(PreparedCard { write, server_set })
    }

    /// Adds defaults and validates. Returns the content, and the properties that differ from `given`.
    async fn complete(
        &self,
        mut card: Object,
        given: &Object,
    ) -> Result<(String, Object), SetError> {
        let now = json!(UtcDate(Timestamp::now()));
        for (name, default) in [
            ("@type", json!("Card")),
            ("version", json!("1.0")),
            ("created", now.clone()),
            ("updated", now),
            ("addressBookIds", address_book_ids()),
        ] {
            card.entry(name).or_insert(default);
        }
        if card["addressBookIds"] != address_book_ids() {
            let text = format!("a card must be in the address book \"{ADDRESS_BOOK_ID}\" only");
            return Err(SetError::invalid_properties(["addressBookIds"], text));
        }
        embed_media(self, &mut card).await?;
        validate(&card)?;
        let mut server_set = card.clone();
        server_set.retain(|name, value| given.get(name) != Some(&*value));
        card.remove("id");
        card.remove("addressBookIds");
        let content = Value::Object(card).to_string();
        match content.len() > CARD_BYTES_MAX {
            true => Err(too_large()),
            false => Ok((content, server_set)),
        }
    }
}

/// Returns the error for a card that exceeds the size limit.
pub(crate) fn too_large() -> SetError {
    let kib = CARD_BYTES_MAX >> 10;
    let text = format!("a card can have at most {kib} KiB, including its photo");
    SetError::new(SetErrorType::TooLarge, text)
}

/// Derives the URN of a random UUID (version 4) from a key.
fn uuid_urn(key: &[u8; 32]) -> String {
    let hex = blake3::hash(key).to_hex();
    let (a, b, c) = (&hex[..8], &hex[8..12], &hex[12..15]);
    let (d, e) = (&hex[15..18], &hex[18..30]);
    format!("urn:uuid:{a}-{b}-4{c}-8{d}-{e}")
}
