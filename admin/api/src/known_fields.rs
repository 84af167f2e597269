//! Tolerant decoding of the structs that occur in both requests and replies.
//!
//! Such a struct refuses unknown fields, as requests must. In a reply, a later release may add some.

use serde::{
    Deserialize, Deserializer,
    de::{DeserializeOwned, Error, Visitor},
    forward_to_deserialize_any,
};
use serde_json::Value;

/// Decodes a struct, or an optional one, without the fields that it does not declare.
pub(crate) fn deserialize<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    field: D,
) -> Result<T, D::Error> {
    T::deserialize(KnownFields(Value::deserialize(field)?)).map_err(D::Error::custom)
}

struct KnownFields(Value);

impl<'de> Deserializer<'de> for KnownFields {
    type Error = serde_json::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> serde_json::Result<V::Value> {
        self.0.deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> serde_json::Result<V::Value> {
        match self.0.is_null() {
            true => visitor.visit_none(),
            false => visitor.visit_some(self),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        mut self,
        _name: &'static str,
        known: &'static [&'static str],
        visitor: V,
    ) -> serde_json::Result<V::Value> {
        if let Some(fields) = self.0.as_object_mut() {
            fields.retain(|name, _| known.contains(&name.as_str()));
        }
        self.deserialize_any(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::AdminReply;

    #[test]
    fn replies_ignore_fields_of_later_releases_in_structs_that_requests_share() {
        let sieve = json!({"changed": true, "sieve": {"scripts": [],
            "vacation": {"enabled": true}, "forwarding": {"targets": [], "keep_copy": true}}});
        let rules = json!({"rule_reply": {"rules": [{"id": "1", "description": "", "created": "",
            "action": "hold", "expired": false, "scope": {"domain": "a.test"},
            "conditions": {"origin": "any"}}]}});
        let found = json!({"message_reply": {"found": {"messages": [], "unsearched": [],
            "searched_accounts": 1, "searched_mailboxes": 1, "next": {"unreachable_shards": [3]}}}});
        for (reply, path) in [
            (&sieve, "/sieve/vacation"),
            (&sieve, "/sieve/forwarding"),
            (&rules, "/rule_reply/rules/0/scope"),
            (&rules, "/rule_reply/rules/0/conditions"),
            (&found, "/message_reply/found/next"),
        ] {
            let mut later = reply.clone();
            later.pointer_mut(path).unwrap()["surprise"] = true.into();
            let [expected, decoded] = [reply, &later]
                .map(|json| AdminReply::from_json(json.to_string().as_bytes()).expect(path));
            assert_eq!(decoded, expected);
            let decoded = decoded.to_json_value().unwrap();
            for (name, value) in reply.pointer(path).unwrap().as_object().unwrap() {
                assert_eq!(&decoded.pointer(path).unwrap()[name], value, "{path}");
            }
        }
    }
}
