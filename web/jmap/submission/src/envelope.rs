//! Envelope of a submission (RFC 8621 §7), supplied by the client or derived from the message
//! header.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mailrook_jmap::{SetError, SetErrorType, UtcDate};
use mailrook_smtp_proto::encode_xtext;
use mailrook_types::{Address, Domain, HeaderAddress, LocalPart, ReversePath, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::HOLD_SECONDS_MAX;

/// Maximum number of recipients, the same as for SMTP submission.
const RECIPIENTS_MAX: usize = 1_000;

/// Address with SMTP parameters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct EnvelopeAddress {
    pub(crate) email: String,
    #[serde(default)]
    parameters: Option<BTreeMap<String, Value>>,
    /// Display name, sent by clients that copy addresses from the header. Ignored.
    #[serde(default, rename = "name", skip_serializing)]
    _name: Option<String>,
}

/// A JMAP `Envelope` object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Envelope {
    // The spelling of aerc 0.20.
    #[serde(alias = "mailfrom")]
    pub(crate) mail_from: EnvelopeAddress,
    pub(crate) rcpt_to: Vec<EnvelopeAddress>,
}

/// SMTP envelope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SmtpEnvelope {
    pub(crate) sender: (ReversePath, Vec<String>),
    pub(crate) recipients: Vec<(Address, Vec<String>)>,
    /// Release time of a delayed message.
    pub(crate) release_at: Option<Timestamp>,
}

impl Envelope {
    /// Derives an envelope from the identity's address and the recipients in the header.
    pub(crate) fn from_header(message: &[u8], identity_email: &str) -> Envelope {
        let address = |email: String| EnvelopeAddress { email, parameters: None, _name: None };
        let mut emails: Vec<String> = Vec::new();
        for field in mailrook_mime::parse_header_fields(message) {
            if ["To", "Cc", "Bcc"].iter().any(|name| field.has_name(name)) {
                let named = mailrook_mime::parse_address_list(field.value);
                let named = named.iter().filter_map(header_address);
                emails.extend(named.map(|address| address.to_string()));
            }
        }
        let mut known = std::collections::HashSet::new();
        emails.retain(|email| known.insert(email.to_lowercase()));
        Envelope {
            mail_from: address(identity_email.to_owned()),
            rcpt_to: emails.into_iter().map(address).collect(),
        }
    }

    /// Builds a Bcc field with the recipients that the header does not name; empty if it names all.
    pub(crate) fn bcc_field(&self, message: &[u8]) -> String {
        let named = Envelope::from_header(message, "").rcpt_to;
        let named: BTreeSet<String> = named.iter().map(|to| to.email.to_lowercase()).collect();
        let hidden: Vec<String> = (self.rcpt_to.iter())
            .filter_map(|to| Address::parse(&to.email).ok())
            .map(|address| address.to_string())
            .filter(|address| !named.contains(&address.to_lowercase()))
            .collect();
        match hidden.is_empty() {
            true => String::new(),
            false => format!("Bcc: {}\r\n", hidden.join(",\r\n ")),
        }
    }

    /// Validates the envelope, and converts it for SMTP.
    pub(crate) fn to_smtp(&self, now: Timestamp) -> Result<SmtpEnvelope, SetError> {
        if self.rcpt_to.is_empty() {
            return Err(SetErrorType::NoRecipients.into());
        }
        if self.rcpt_to.len() > RECIPIENTS_MAX {
            let error = SetError::from(SetErrorType::TooManyRecipients);
            return Err(error.with("maxRecipients", json!(RECIPIENTS_MAX)));
        }
        let sender = match self.mail_from.email.as_str() {
            "" => ReversePath::Null,
            email => ReversePath::Address(Address::parse(email).map_err(|error| {
                SetError::new(SetErrorType::ForbiddenMailFrom, format!("{email}: {error}"))
            })?),
        };
        let mut recipients = Vec::with_capacity(self.rcpt_to.len());
        let mut invalid: Vec<&str> = Vec::new();
        for to in &self.rcpt_to {
            match Address::parse(&to.email) {
                Ok(address) => recipients.push((address, to.recipient_parameters()?)),
                Err(_) => invalid.push(&to.email),
            }
        }
        if !invalid.is_empty() {
            let error = SetError::from(SetErrorType::InvalidRecipients);
            return Err(error.with("invalidRecipients", json!(invalid)));
        }
        let (parameters, release_at) = self.mail_from.sender_parameters(now)?;
        Ok(SmtpEnvelope { sender: (sender, parameters), recipients, release_at })
    }
}

impl EnvelopeAddress {
    fn parameters(&self) -> impl Iterator<Item = (String, String)> {
        let parameters = self.parameters.iter().flatten();
        parameters.map(|(name, value)| {
            let value = match value {
                Value::Null => String::new(),
                Value::String(text) => text.clone(),
                other => other.to_string(),
            };
            (name.to_ascii_uppercase(), value)
        })
    }

    /// MAIL parameters, and the release time of a delayed message (RFC 4865).
    fn sender_parameters(
        &self,
        now: Timestamp,
    ) -> Result<(Vec<String>, Option<Timestamp>), SetError> {
        let (mut parameters, mut release_at) = (Vec::new(), None);
        for (name, value) in self.parameters() {
            let (upper, value) = (value.to_ascii_uppercase(), value.as_str());
            match (name.as_str(), upper.as_str()) {
                ("RET", "FULL" | "HDRS") => parameters.push(format!("RET={upper}")),
                ("ENVID", _) => parameters.push(format!("ENVID={}", encode_xtext(value))),
                ("REQUIRETLS", "") => parameters.push(name),
                // The server determines these itself.
                ("SIZE" | "BODY" | "SMTPUTF8", _) => {}
                ("HOLDFOR", _) => {
                    let seconds = value.parse().ok().map(Duration::from_secs);
                    release_at = seconds.map(|hold| now.saturating_add(hold));
                    if release_at.is_none() {
                        return Err(wrong_parameter(&name, "expected a number of seconds"));
                    }
                }
                ("HOLDUNTIL", _) => {
                    release_at = UtcDate::parse(value).map(|until| until.0);
                    if release_at.is_none() {
                        return Err(wrong_parameter(&name, "expected a date in UTC"));
                    }
                }
                _ => return Err(wrong_parameter(&name, "not supported with this value")),
            }
        }
        let latest = now.saturating_add(Duration::from_secs(HOLD_SECONDS_MAX));
        if release_at.is_some_and(|at| at > latest) {
            let text = format!("a message can be delayed by at most {HOLD_SECONDS_MAX} seconds");
            return Err(SetError::invalid_properties(["envelope"], text));
        }
        Ok((parameters, release_at.filter(|at| *at > now)))
    }

    /// Parameters of RCPT.
    fn recipient_parameters(&self) -> Result<Vec<String>, SetError> {
        let parameters = self.parameters().map(|(name, value)| match name.as_str() {
            "NOTIFY" if value.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b',') => {
                Ok(format!("NOTIFY={value}"))
            }
            "ORCPT" => match value.split_once(';') {
                Some((kind, address)) if kind.bytes().all(|byte| byte.is_ascii_alphanumeric()) => {
                    Ok(format!("ORCPT={kind};{}", encode_xtext(address)))
                }
                _ => Err(wrong_parameter(&name, "expected a type, \";\" and an address")),
            },
            _ => Err(wrong_parameter(&name, "not supported with this value")),
        });
        parameters.collect()
    }
}

fn wrong_parameter(name: &str, problem: &str) -> SetError {
    SetError::invalid_properties(["envelope"], format!("parameter {name:.100}: {problem}"))
}

/// Converts a header address, if it is a valid recipient.
fn header_address(address: &HeaderAddress) -> Option<Address> {
    let local = std::str::from_utf8(address.mailbox.as_deref()?).ok()?;
    let host = std::str::from_utf8(address.host.as_deref()?).ok()?;
    let quoted = || format!("\"{}\"", local.replace('\\', "\\\\").replace('"', "\\\""));
    let local = LocalPart::parse(local).or_else(|_| LocalPart::parse(&quoted()));
    Some(Address { local: local.ok()?, domain: Domain::parse(host).ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn envelope(json: Value) -> Result<SmtpEnvelope, SetErrorType> {
        let envelope: Envelope = serde_json::from_value(json).unwrap();
        envelope.to_smtp(Timestamp(0)).map_err(|error| error.kind)
    }

    #[test]
    fn the_header_names_the_recipients() {
        let message = b"To: A <a@a.test>, b@a.test\r\nCc: A@A.test\r\nBCC: \"c d\"@a.test\r\nFrom: x@a.test\r\n\r\nTo: y@a.test";
        let envelope = Envelope::from_header(message, "u@a.test");
        let to: Vec<&str> = envelope.rcpt_to.iter().map(|to| &*to.email).collect();
        assert_eq!(to, ["a@a.test", "b@a.test", "\"c d\"@a.test"]);
        assert_eq!(envelope.mail_from.email, "u@a.test");
    }

    #[test]
    fn parameters_go_into_the_commands() {
        let smtp = envelope(json!({
            "mailFrom": {"email": "u@a.test", "parameters": {"ret": "hdrs", "ENVID": "a b+", "HOLDFOR": 60}},
            "rcptTo": [{"name": "A", "email": "a@a.test", "parameters": {"NOTIFY": "SUCCESS,DELAY", "ORCPT": "rfc822;x=y@a.test"}}],
        }))
        .unwrap();
        assert_eq!(smtp.sender.1, ["ENVID=a+20b+2B", "RET=HDRS"]);
        assert_eq!(smtp.recipients[0].1, ["NOTIFY=SUCCESS,DELAY", "ORCPT=rfc822;x+3Dy@a.test"]);
        assert_eq!(smtp.release_at, Some(Timestamp(60_000)));
    }

    #[test]
    fn wrong_envelopes_are_refused() {
        let to = json!([{"email": "a@a.test"}]);
        let from = |parameters| json!({"email": "u@a.test", "parameters": parameters});
        let with = |from, to| envelope(json!({"mailFrom": from, "rcptTo": to}));
        assert_eq!(with(from(json!(null)), json!([])), Err(SetErrorType::NoRecipients));
        let invalid = json!([{"email": "a@a.test"}, {"email": "x\r\nDATA"}]);
        assert_eq!(with(from(json!(null)), invalid), Err(SetErrorType::InvalidRecipients));
        for wrong in [
            json!({"HOLDFOR": "99999999"}),
            json!({"HOLDFOR": "soon"}),
            json!({"HOLDUNTIL": "tomorrow"}),
            json!({"AUTH": "x"}),
            json!({"RET": "HDRS\r\nRSET"}),
        ] {
            assert_eq!(with(from(wrong), to.clone()), Err(SetErrorType::InvalidProperties));
        }
    }
}
