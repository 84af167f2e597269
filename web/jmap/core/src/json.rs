//! Strict JSON parsing with resource limits.

use std::{cell::Cell, fmt};

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number, Value};

/// Maximum number of JSON values in a request. A two-byte value can use a few hundred bytes of
/// memory; the largest reasonable requests have a few thousand values.
const VALUES_MAX: usize = 100_000;

/// Message that identifies the too-many-values error, because serde can only propagate errors as
/// text.
const TOO_MANY_VALUES: &str = "more than 100000 values in one request";

/// Reason why JSON input is rejected.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum JsonError {
    /// The input is not valid I-JSON (RFC 7493).
    Syntax(String),
    /// Too many values.
    TooManyValues,
}

/// Parses one JSON value. serde_json limits the depth to 128.
///
/// Duplicate keys are rejected, as RFC 7493 §2.3 requires: a filtering proxy might have read the
/// other value.
pub(crate) fn parse_json(bytes: &[u8]) -> Result<Value, JsonError> {
    let values_left = Cell::new(VALUES_MAX);
    let mut json = serde_json::Deserializer::from_slice(bytes);
    let value = StrictValue(&values_left).deserialize(&mut json);
    let value = value.and_then(|value| json.end().map(|()| value));
    value.map_err(|error| match values_left.get() {
        0 => JsonError::TooManyValues,
        _ => JsonError::Syntax(error.to_string()),
    })
}

/// Deserializer that counts values.
#[derive(Clone, Copy)]
struct StrictValue<'a>(&'a Cell<usize>);

impl<'de> DeserializeSeed<'de> for StrictValue<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Value, D::Error> {
        let left = self.0.get().saturating_sub(1);
        self.0.set(left);
        if left == 0 {
            return Err(D::Error::custom(TOO_MANY_VALUES));
        }
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for StrictValue<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        let number = Number::from_f64(value).ok_or_else(|| E::custom("a number out of range"))?;
        Ok(Value::Number(number))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(Value::String(text.to_owned()))
    }

    fn visit_string<E>(self, text: String) -> Result<Value, E> {
        Ok(Value::String(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut array = Vec::new();
        while let Some(item) = items.next_element_seed(self)? {
            array.push(item);
        }
        Ok(Value::Array(array))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        let mut object = Map::new();
        while let Some(name) = members.next_key::<String>()? {
            if object.contains_key(&name) {
                return Err(A::Error::custom("duplicate key in an object"));
            }
            object.insert(name, members.next_value_seed(self)?);
        }
        Ok(Value::Object(object))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_serde_json_reads() {
        let text = r#"{"a":[1,-2,2.5,true,null,"x\n\u00e4"],"b":{"":{}}}"#;
        let expected: Value = serde_json::from_str(text).unwrap();
        assert_eq!(parse_json(text.as_bytes()), Ok(expected));
    }

    #[test]
    fn refuses_what_i_json_excludes() {
        let deep = "[".repeat(100_000);
        for wrong in [r#"{"a":1,"a":2}"#, r#"{"a":1} x"#, r#""\ud800""#, "1e999", "", "{", &deep] {
            let answer = parse_json(wrong.as_bytes());
            assert!(matches!(answer, Err(JsonError::Syntax(_))), "{wrong:.20}");
        }
        assert!(parse_json(b"\"\xff\"").is_err());
    }

    #[test]
    fn many_small_values_are_refused() {
        let many = format!("[{}{{}}]", "{},".repeat(VALUES_MAX));
        assert_eq!(parse_json(many.as_bytes()), Err(JsonError::TooManyValues));
    }
}
