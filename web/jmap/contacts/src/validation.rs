//! Validation of a JSContact card (RFC 9553 §2).
//!
//! Clients rely on the JSON types of the standard properties, so those are checked. Enumerations, and
//! the syntax of addresses and URIs, are not: imported cards often violate them harmlessly.

use mailrook_jmap::{Id, SetError, UtcDate};
use serde_json::Value;

use crate::Object;

/// Maximum nesting of a card. Standard properties need 7 levels.
const DEPTH_MAX: usize = 16;

/// Maximum length of a `uid`.
const UID_BYTES_MAX: usize = 255;

/// Expected type of a value.
#[derive(Clone, Copy)]
enum Shape {
    Text,
    Date,
    /// Preference from 1 to 100.
    Preference,
    /// Object whose values are all `true`.
    Set,
    /// Object with [`NESTED`] properties, of which the listed ones are required.
    Entry(&'static [&'static str]),
    /// Array of entries.
    List(&'static [&'static str]),
    /// Map from ids to entries.
    ById(&'static [&'static str]),
    /// Map from arbitrary keys to objects.
    ByText,
}

/// Properties of a card.
const CARD: &[(&str, Shape)] = &[
    ("version", Shape::Text),
    ("created", Shape::Date),
    ("kind", Shape::Text),
    ("language", Shape::Text),
    ("members", Shape::Set),
    ("prodId", Shape::Text),
    ("relatedTo", Shape::ByText),
    ("updated", Shape::Date),
    ("name", Shape::Entry(&[])),
    ("nicknames", Shape::ById(&["name"])),
    ("organizations", Shape::ById(&[])),
    ("speakToAs", Shape::Entry(&[])),
    ("titles", Shape::ById(&["name"])),
    ("emails", Shape::ById(&["address"])),
    ("onlineServices", Shape::ById(&[])),
    ("phones", Shape::ById(&["number"])),
    ("preferredLanguages", Shape::ById(&["language"])),
    ("calendars", Shape::ById(&["uri"])),
    ("schedulingAddresses", Shape::ById(&["uri"])),
    ("addresses", Shape::ById(&[])),
    ("cryptoKeys", Shape::ById(&["uri"])),
    ("directories", Shape::ById(&["uri"])),
    ("links", Shape::ById(&["uri"])),
    ("media", Shape::ById(&["uri"])),
    ("localizations", Shape::ByText),
    ("anniversaries", Shape::ById(&["date"])),
    ("keywords", Shape::Set),
    ("notes", Shape::ById(&["note"])),
    ("personalInfo", Shape::ById(&["value"])),
];

/// Properties of the objects within a card. Each has the same type wherever it occurs.
const NESTED: &[(&str, Shape)] = &[
    ("address", Shape::Text),
    ("components", Shape::List(&["kind", "value"])),
    ("contexts", Shape::Set),
    ("countryCode", Shape::Text),
    ("date", Shape::Entry(&[])),
    ("features", Shape::Set),
    ("full", Shape::Text),
    ("kind", Shape::Text),
    ("label", Shape::Text),
    ("language", Shape::Text),
    ("mediaType", Shape::Text),
    ("name", Shape::Text),
    ("note", Shape::Text),
    ("number", Shape::Text),
    ("place", Shape::Entry(&[])),
    ("pref", Shape::Preference),
    ("service", Shape::Text),
    ("units", Shape::List(&["name"])),
    ("uri", Shape::Text),
    ("user", Shape::Text),
    ("value", Shape::Text),
];

/// Checks a card. The error names the path of the first invalid property.
pub(crate) fn validate(card: &Object) -> Result<(), SetError> {
    if let Some((name, _)) = card.iter().find(|(_, value)| is_deeper(value, DEPTH_MAX)) {
        return Err(invalid(name, "is nested too deeply"));
    }
    let text = |name: &str| card.get(name).and_then(Value::as_str);
    if text("@type") != Some("Card") {
        return Err(invalid("@type", "must be \"Card\""));
    }
    if !text("uid").is_some_and(|uid| (1..=UID_BYTES_MAX).contains(&uid.len())) {
        let problem = format!("must be a string of 1 to {UID_BYTES_MAX} bytes");
        return Err(invalid("uid", &problem));
    }
    let members = card.get("members").and_then(Value::as_object);
    if members.is_some_and(|members| !members.is_empty()) && text("kind") != Some("group") {
        return Err(invalid("members", "requires kind \"group\""));
    }
    check_properties(card, CARD, "")
}

fn check_properties(object: &Object, known: &[(&str, Shape)], at: &str) -> Result<(), SetError> {
    for (name, shape) in known {
        if let Some(value) = object.get(*name).filter(|value| !value.is_null()) {
            check(value, *shape, &format!("{at}{name}"))?;
        }
    }
    Ok(())
}

fn check(value: &Value, shape: Shape, path: &str) -> Result<(), SetError> {
    let require = |holds: bool, problem: &str| match holds {
        true => Ok(()),
        false => Err(invalid(path, problem)),
    };
    let object = || (value.as_object()).ok_or_else(|| invalid(path, "must be an object"));
    match shape {
        Shape::Text => require(value.is_string(), "must be a string"),
        Shape::Date => {
            let date = value.as_str().and_then(UtcDate::parse);
            require(date.is_some(), "must be a date such as 2024-05-01T12:00:00Z")
        }
        Shape::Preference => {
            let is_valid = matches!(value.as_u64(), Some(1..=100));
            require(is_valid, "must be a number from 1 to 100")
        }
        Shape::Set => {
            let is_set = object()?.values().all(|of| of.as_bool() == Some(true));
            require(is_set, "must map each key to true")
        }
        Shape::ByText => require(object()?.values().all(Value::is_object), "must hold objects"),
        Shape::Entry(required) => {
            let mut required = required.iter();
            match required.find(|name| value[**name].is_null()) {
                Some(name) => Err(invalid(&format!("{path}/{name}"), "is missing")),
                None => check_properties(object()?, NESTED, &format!("{path}/")),
            }
        }
        Shape::List(required) => {
            require(value.is_array(), "must be an array")?;
            let mut items = value.as_array().into_iter().flatten().enumerate();
            items.try_for_each(|(index, item)| {
                check(item, Shape::Entry(required), &format!("{path}/{index}"))
            })
        }
        Shape::ById(required) => object()?.iter().try_for_each(|(id, entry)| {
            require(Id::parse(id).is_ok(), "must have ids as keys")?;
            check(entry, Shape::Entry(required), &format!("{path}/{id}"))
        }),
    }
}

/// True if a JSON value is nested more than `levels` levels deep.
fn is_deeper(value: &Value, levels: usize) -> bool {
    let Some(below) = levels.checked_sub(1) else {
        return true;
    };
    match value {
        Value::Array(items) => items.iter().any(|item| is_deeper(item, below)),
        Value::Object(object) => object.values().any(|item| is_deeper(item, below)),
        _ => false,
    }
}

fn invalid(path: &str, problem: &str) -> SetError {
    SetError::invalid_properties([path], format_args!("\"{path}\" {problem}"))
}
