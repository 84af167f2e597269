//! Properties of a mailbox as a client sets them (RFC 8621 §2).

use mailrook_jmap::{CallContext, IdReference, SetError};
use mailrook_types::MailboxId;
use serde_json::{Map, Value};

/// Properties that a client may set.
#[derive(Debug, Default)]
pub(super) struct MailboxInput {
    pub(super) name: Option<String>,
    /// New parent mailbox; `Some(None)` for the top level.
    pub(super) parent: Option<Option<MailboxId>>,
    pub(super) role: Option<Option<String>>,
    /// New sort order; `Some(None)` restores the default.
    pub(super) sort_order: Option<Option<u32>>,
    pub(super) is_subscribed: Option<bool>,
}

impl MailboxInput {
    pub(super) fn parse(
        properties: Map<String, Value>,
        context: &CallContext,
    ) -> Result<MailboxInput, SetError> {
        let mut input = MailboxInput::default();
        for (name, value) in properties {
            let wrong = |text: &str| Err(SetError::invalid_properties([&name], text));
            match (&*name, value) {
                ("name", Value::String(text)) => input.name = Some(text),
                ("name", _) => return wrong("expected a string"),
                ("parentId", Value::Null) => input.parent = Some(None),
                ("parentId", value) => {
                    let reference = value.as_str().and_then(|text| IdReference::parse(text).ok());
                    let id = reference.and_then(|reference| context.resolve(&reference));
                    match id.and_then(|id| MailboxId::parse(id.as_str())) {
                        Some(parent) => input.parent = Some(Some(parent)),
                        None => return wrong("there is no such mailbox"),
                    }
                }
                ("role", Value::Null) => input.role = Some(None),
                ("role", Value::String(role)) => input.role = Some(Some(role.to_ascii_lowercase())),
                ("role", _) => return wrong("expected a string or null"),
                ("sortOrder", Value::Null) => input.sort_order = Some(None),
                ("sortOrder", value) => {
                    let order = value.as_u64().filter(|order| *order < 1 << 31);
                    match order.and_then(|order| u32::try_from(order).ok()) {
                        Some(order) => input.sort_order = Some(Some(order)),
                        None => return wrong("expected a number below 2147483648"),
                    }
                }
                ("isSubscribed", Value::Bool(is_subscribed)) => {
                    input.is_subscribed = Some(is_subscribed);
                }
                ("isSubscribed", Value::Null) => {}
                ("isSubscribed", _) => return wrong("expected true or false"),
                _ => return wrong("this property cannot be set, or does not exist"),
            }
        }
        Ok(input)
    }
}
