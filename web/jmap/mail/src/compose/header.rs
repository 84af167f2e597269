//! Builds header fields from properties. Each field may be set by only one property.

use std::collections::BTreeSet;

use mail_builder::headers::{
    HeaderType,
    address::{Address, EmailAddress, GroupedAddresses},
    message_id::MessageId,
    raw::Raw,
    text::Text,
    url::URL,
};
use mailrook_jmap::OffsetDate;
use mailrook_types::Timestamp;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

use super::{Header, WrongProperty};
use crate::header::{HeaderForm, HeaderProperty};

/// Properties that stand for a header field, with its name and form (RFC 8621 §4.1.3).
const NAMED_FIELDS: [(&str, &str, HeaderForm); 11] = [
    ("messageId", "Message-ID", HeaderForm::MessageIds),
    ("inReplyTo", "In-Reply-To", HeaderForm::MessageIds),
    ("references", "References", HeaderForm::MessageIds),
    ("sender", "Sender", HeaderForm::Addresses),
    ("from", "From", HeaderForm::Addresses),
    ("to", "To", HeaderForm::Addresses),
    ("cc", "Cc", HeaderForm::Addresses),
    ("bcc", "Bcc", HeaderForm::Addresses),
    ("replyTo", "Reply-To", HeaderForm::Addresses),
    ("subject", "Subject", HeaderForm::Text),
    ("sentAt", "Date", HeaderForm::Date),
];

/// Header fields of a message or part.
#[derive(Debug, Default)]
pub(super) struct HeaderSet {
    headers: Vec<Header>,
    /// Lowercase names of the header fields set so far, including those set to `null`.
    names: BTreeSet<String>,
}

impl HeaderSet {
    /// Adds the field that a property of an email stands for.
    pub(super) fn add_email_property(
        &mut self,
        property: &str,
        value: Value,
    ) -> Result<(), WrongProperty> {
        let named = NAMED_FIELDS.iter().find(|(name, ..)| *name == property);
        if let Some((_, field, form)) = named {
            let header = HeaderProperty { field: (*field).into(), form: *form, all: false };
            return self.add(property, &header, value);
        }
        let header = match HeaderProperty::parse(property) {
            Some(header) => header.map_err(|reason| WrongProperty::new(property, reason))?,
            None if value.is_null() => return Ok(()),
            None => {
                let reason = "this property cannot be set, or does not exist";
                return Err(WrongProperty::new(property, reason));
            }
        };
        if header.field.to_ascii_lowercase().starts_with("content-") {
            let reason = "Content-* header fields must be set on a part in bodyStructure";
            return Err(WrongProperty::new(property, reason));
        }
        self.add(property, &header, value)
    }

    /// Adds the field, or all fields, of a header property.
    pub(super) fn add(
        &mut self,
        property: &str,
        header: &HeaderProperty,
        value: Value,
    ) -> Result<(), WrongProperty> {
        self.claim(property, &header.field)?;
        let values = match value {
            Value::Null => Vec::new(),
            Value::Array(values) if header.all => values,
            _ if header.all => return Err(WrongProperty::new(property, "expected an array")),
            value => vec![value],
        };
        // The value of a structured field must not become an encoded word (RFC 2047 §5).
        let form = match header.form.is_defined_for(&header.field) {
            true => header.form,
            false => HeaderForm::Raw,
        };
        for value in values {
            let value =
                parse_value(form, value).map_err(|reason| WrongProperty::new(property, reason))?;
            self.headers.push((header.field.to_string(), value));
        }
        Ok(())
    }

    /// Adds a field with an already converted value.
    pub(super) fn add_value(
        &mut self,
        property: &str,
        field: &str,
        value: HeaderType<'static>,
    ) -> Result<(), WrongProperty> {
        self.claim(property, field)?;
        self.headers.push((field.to_owned(), value));
        Ok(())
    }

    fn claim(&mut self, property: &str, field: &str) -> Result<(), WrongProperty> {
        match self.names.insert(field.to_ascii_lowercase()) {
            true => Ok(()),
            false => {
                let reason = format!("another property sets the header field {field}");
                Err(WrongProperty::new(property, reason))
            }
        }
    }

    pub(super) fn into_headers(self) -> Vec<Header> {
        self.headers
    }
}

/// A JMAP `EmailAddress` object.
#[derive(Deserialize)]
struct AddressInput {
    #[serde(default)]
    name: Option<String>,
    email: String,
}

/// A JMAP `EmailAddressGroup` object.
#[derive(Deserialize)]
struct GroupInput {
    #[serde(default)]
    name: Option<String>,
    addresses: Vec<AddressInput>,
}

impl From<AddressInput> for Address<'static> {
    fn from(input: AddressInput) -> Address<'static> {
        // A bracket would end the address early.
        let email: String = input.email.chars().filter(|c| !"<>".contains(*c)).collect();
        Address::Address(EmailAddress {
            name: input.name.filter(|name| !name.is_empty()).map(Into::into),
            email: email.trim().to_owned().into(),
        })
    }
}

fn parse_value(form: HeaderForm, value: Value) -> Result<HeaderType<'static>, String> {
    Ok(match form {
        HeaderForm::Raw => {
            let text: String = parse(value)?;
            let text = text.strip_prefix(' ').map(str::to_owned).unwrap_or(text);
            Raw::new(strip_controls(&text)).into()
        }
        HeaderForm::Text => Text::new(strip_controls(&parse::<String>(value)?)).into(),
        HeaderForm::Addresses => {
            let list: Vec<AddressInput> = parse(value)?;
            Address::new_list(list.into_iter().map(Address::from).collect()).into()
        }
        HeaderForm::GroupedAddresses => {
            let groups: Vec<GroupInput> = parse(value)?;
            let group = |group: GroupInput| {
                Address::Group(GroupedAddresses {
                    name: group.name.map(Into::into),
                    addresses: group.addresses.into_iter().map(Address::from).collect(),
                })
            };
            Address::new_list(groups.into_iter().map(group).collect()).into()
        }
        HeaderForm::MessageIds => {
            let ids: Vec<String> = parse(value)?;
            let ids: Vec<String> = ids.iter().map(|id| without_brackets(id)).collect();
            let is_id = |id: &&String| {
                !id.is_empty()
                    && !id
                        .contains(|c: char| "<>".contains(c) || c.is_whitespace() || c.is_control())
            };
            if let Some(wrong) = ids.iter().find(|id| !is_id(id)) {
                return Err(format!("{wrong:?} is not a valid message id"));
            }
            MessageId::new_list(ids.into_iter()).into()
        }
        HeaderForm::Date => {
            let date: OffsetDate = parse(value)?;
            Raw::new(mail_date(date)).into()
        }
        HeaderForm::Urls => {
            let urls: Vec<String> = parse(value)?;
            let urls: Vec<String> = urls.iter().map(|url| without_brackets(url)).collect();
            let is_url = |url: &&String| {
                !url.contains(|c: char| "<>".contains(c) || c.is_whitespace() || c.is_control())
            };
            if let Some(wrong) = urls.iter().find(|url| !is_url(url)) {
                return Err(format!("{wrong:?} is not a valid URL"));
            }
            URL::new_list(urls.into_iter()).into()
        }
    })
}

/// Message id or URL without the angle brackets that some clients copy from the header.
fn without_brackets(text: &str) -> String {
    let text = text.trim();
    let inner = text.strip_prefix('<').and_then(|rest| rest.strip_suffix('>'));
    inner.unwrap_or(text).to_owned()
}

fn parse<T: DeserializeOwned>(value: Value) -> Result<T, String> {
    serde_json::from_value(value).map_err(|error| error.to_string())
}

/// Replaces line breaks, which would start another header field, with spaces. Removes all other
/// control characters except tabs.
pub(super) fn strip_controls(text: &str) -> String {
    let text = text.replace("\r\n", " ");
    text.chars()
        .map(|c| if matches!(c, '\r' | '\n') { ' ' } else { c })
        .filter(|c| !c.is_control() || *c == '\t')
        .collect()
}

/// Formats a date as in RFC 5322 §3.3, keeping its offset.
pub(super) fn mail_date(date: OffsetDate) -> String {
    let offset_ms = i64::from(date.offset_minutes) * 60_000;
    let local = Timestamp(date.time.0.saturating_add(offset_ms)).rfc5322_date();
    let sign = if date.offset_minutes < 0 { '-' } else { '+' };
    let offset = date.offset_minutes.unsigned_abs();
    let local = local.trim_end_matches("+0000");
    format!("{local}{sign}{:02}{:02}", offset / 60, offset % 60)
}
