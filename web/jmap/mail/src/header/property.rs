//! Names of properties that stand for a header field.

use mailrook_mime::parse_header_fields;
use serde_json::Value;

use super::{HeaderForm, field_value};

/// Property `header:Name`, with a form and `:all` if they are given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HeaderProperty {
    /// Name of the field, as the client writes it.
    pub(crate) field: Box<str>,
    /// Form of the value.
    pub(crate) form: HeaderForm,
    /// True to return all header fields with this name, false to return only the last one.
    pub(crate) all: bool,
}

impl HeaderProperty {
    /// Reads a property's name; `None` if it does not begin with `header:`.
    ///
    /// # Errors
    /// Returns an explanation for the client if the syntax is invalid, or the form is not allowed
    /// for the field.
    pub(crate) fn parse(name: &str) -> Option<Result<HeaderProperty, String>> {
        let rest = name.strip_prefix("header:")?;
        Some(HeaderProperty::parse_parts(rest).ok_or_else(|| {
            format!("\"{name}\" is not a valid header property: expected header:Name, optionally followed \
             by a form such as :asText, and by :all")
        }).and_then(|property| match property.form.is_allowed_for(&property.field) {
            true => Ok(property),
            false => Err(format!("\"{name}\": this form is not allowed for this header field")),
        }))
    }

    fn parse_parts(text: &str) -> Option<HeaderProperty> {
        let mut parts = text.split(':');
        let field = parts.next().filter(|field| is_field_name(field))?;
        let mut next = parts.next();
        let form = next.and_then(HeaderForm::parse);
        if form.is_some() {
            next = parts.next();
        }
        let all = next == Some("all");
        if (next.is_some() && !all) || parts.next().is_some() {
            return None;
        }
        Some(HeaderProperty { field: field.into(), form: form.unwrap_or(HeaderForm::Raw), all })
    }

    /// Value of the property in a message or part with this header.
    pub(crate) fn value(&self, header: &[u8]) -> Value {
        let fields = parse_header_fields(header).filter(|field| field.has_name(&self.field));
        let mut values = fields.map(|field| field.value);
        match self.all {
            true => values.map(|value| field_value(self.form, value)).collect(),
            // The last instance wins (RFC 8621 §4.1.3).
            false => {
                values.by_ref().last().map_or(Value::Null, |value| field_value(self.form, value))
            }
        }
    }
}

/// True for a field name of RFC 5322 §2.2: printable ASCII but no colon.
fn is_field_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b':')
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn value(property: &str, header: &str) -> Value {
        let property = HeaderProperty::parse(property).unwrap().unwrap();
        property.value(header.as_bytes())
    }

    #[test]
    fn properties_of_the_rfc() {
        let header = "Resent-To: a@x, b@y\r\nSubject: one\r\nRESENT-TO: c@z\r\nSubject:  =?utf-8?q?tw=C3=B6?=\r\n\r\n";
        for (property, expected) in [
            ("header:subject", json!("  =?utf-8?q?tw=C3=B6?=")),
            ("header:Subject:asRaw", json!("  =?utf-8?q?tw=C3=B6?=")),
            ("header:Subject:asText", json!("twö")),
            ("header:Subject:asText:all", json!(["one", "twö"])),
            ("header:X-None", json!(null)),
            ("header:X-None:all", json!([])),
            ("header:Resent-To:asAddresses", json!([{"name": null, "email": "c@z"}])),
            (
                "header:Resent-To:asAddresses:all",
                json!([
                    [{"name": null, "email": "a@x"}, {"name": null, "email": "b@y"}],
                    [{"name": null, "email": "c@z"}],
                ]),
            ),
        ] {
            assert_eq!(value(property, header), expected, "{property}");
        }
    }

    #[test]
    fn wrong_names_and_forms_are_refused() {
        assert_eq!(HeaderProperty::parse("subject"), None);
        for wrong in [
            "header:",
            "header::asText",
            "header:Sub ject",
            "header:Subject:",
            "header:Subject:astext",
            "header:Subject:all:asText",
            "header:Subject:asText:all:all",
            "header:From:asDate",
            "header:To:asURLs",
        ] {
            assert!(HeaderProperty::parse(wrong).unwrap().is_err(), "{wrong}");
        }
        for right in [
            "header:From:asGroupedAddresses",
            "header:List-Id:asText",
            "header:from:asText",
            "header:Received:asText",
            "header:X-Any:asDate",
            "header:List-POST:asURLs:all",
            "header:Received:all",
        ] {
            assert!(HeaderProperty::parse(right).unwrap().is_ok(), "{right}");
        }
    }
}
