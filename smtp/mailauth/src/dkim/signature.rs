//! Parses `DKIM-Signature` fields (RFC 6376 §3.5) and `ARC-Message-Signature` fields (RFC 8617 §4.1.2).

use std::ops::Range;

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_dns::DnsName;
use mailrook_mime::HeaderField;

use super::{DkimVerificationError, SigningIdentity};
use crate::{
    canonicalization::{Canonicalization, Sha256Digest},
    keys::DkimAlgorithm,
    limits::{SIGNATURE_BYTES_MAX, SIGNED_FIELDS_MAX},
    tag_list::{TagList, split_colon_list},
};

/// Field that holds the signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SignatureKind {
    /// `DKIM-Signature`.
    Dkim,
    /// `ARC-Message-Signature`: has no version, and `i=` is the instance number.
    Arc,
}

/// Parsed signature field.
#[derive(Debug)]
pub(crate) struct Signature<'a> {
    pub(crate) field: &'a HeaderField<'a>,
    pub(crate) signer: SigningIdentity,
    pub(crate) signature: Vec<u8>,
    /// Position of the signature within the field's value.
    pub(crate) value_range: Range<usize>,
    pub(crate) body_hash: Sha256Digest,
    pub(crate) header_canonicalization: Canonicalization,
    pub(crate) body_canonicalization: Canonicalization,
    /// Number of body octets signed (`l=`); `None` if the entire body is signed.
    pub(crate) body_length: Option<u64>,
    pub(crate) signed_fields: Vec<&'a str>,
    /// The domain of the signing identity (`i=`) is a subdomain of the signing domain.
    pub(crate) is_for_subdomain: bool,
    pub(crate) expires: Option<u64>,
}

impl<'a> Signature<'a> {
    /// Parses a field.
    pub(crate) fn parse(
        field: &'a HeaderField<'a>,
        kind: SignatureKind,
    ) -> Result<Signature<'a>, DkimVerificationError> {
        use DkimVerificationError::Malformed;
        if field.value.len() > SIGNATURE_BYTES_MAX {
            return Err(Malformed("length"));
        }
        let tags = TagList::parse(field.value).ok_or(Malformed("tag list"))?;
        if kind == SignatureKind::Dkim && tags.get("v") != Some("1") {
            return Err(Malformed("version"));
        }
        let by = parse_signer(&tags)?;
        let signed: Vec<_> =
            split_colon_list(tags.get("h").ok_or(Malformed("header list"))?).collect();
        if signed.len() > SIGNED_FIELDS_MAX || signed.contains(&"") {
            return Err(Malformed("header list"));
        }
        if !signed.iter().any(|name| name.eq_ignore_ascii_case("from")) {
            return Err(DkimVerificationError::FromNotSigned);
        }
        let (header_form, body_form) =
            parse_canonicalization(tags.get("c")).ok_or(Malformed("canonicalization"))?;
        let methods = tags.get("q").unwrap_or("dns/txt");
        if !split_colon_list(methods).any(|method| method == "dns/txt") {
            return Err(Malformed("query method"));
        }
        let body_hash = decode_base64_tag(&tags, "bh").ok_or(Malformed("body hash"))?;
        // A numeric tag is optional, but must be valid if present.
        let number = |name| match tags.get(name) {
            Some(text) => number(text).map(Some),
            None => Some(None),
        };
        let expires = number("x").ok_or(Malformed("time"))?;
        let made = number("t").ok_or(Malformed("time"))?;
        if expires.is_some_and(|expires| made.is_some_and(|made| expires < made)) {
            return Err(Malformed("expiry"));
        }
        Ok(Signature {
            field,
            signature: decode_base64_tag(&tags, "b").ok_or(Malformed("signature"))?,
            value_range: tags.value_range("b").ok_or(Malformed("signature"))?,
            body_hash: body_hash.try_into().map_err(|_| Malformed("body hash"))?,
            header_canonicalization: header_form,
            body_canonicalization: body_form,
            body_length: number("l").ok_or(Malformed("length"))?,
            signed_fields: signed,
            is_for_subdomain: match (kind, tags.get("i")) {
                (SignatureKind::Dkim, Some(user)) => is_subdomain_identity(user, &by.domain)?,
                _ => false,
            },
            signer: by,
            expires,
        })
    }
}

/// First characters of a signature, even a malformed one. Only Base64 characters are kept: a quote
/// or parenthesis would break `Authentication-Results`.
pub(crate) fn signature_prefix(field: &HeaderField<'_>) -> Box<str> {
    /// Length of the signature prefix. RFC 6008 §4 requires at least eight characters.
    const CHARACTERS: usize = 8;
    let value = &field.value[..field.value.len().min(SIGNATURE_BYTES_MAX)];
    let tags = TagList::parse(value);
    let signature = tags.and_then(|tags| tags.get_without_whitespace("b")).unwrap_or_default();
    let is_base64 = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '+' | '/' | '=');
    signature.chars().filter(is_base64).take(CHARACTERS).collect()
}

/// Parses the tags `d`, `s` and `a`, which ARC seals have as well.
pub(crate) fn parse_signer(tags: &TagList<'_>) -> Result<SigningIdentity, DkimVerificationError> {
    use DkimVerificationError::Malformed;
    let domain = tags.get("d").map(DnsName::parse);
    let selector = tags.get("s").map(DnsName::parse);
    let algorithm = tags.get("a").ok_or(Malformed("algorithm"))?;
    Ok(SigningIdentity {
        domain: domain.and_then(Result::ok).ok_or(Malformed("domain"))?,
        selector: selector.and_then(Result::ok).ok_or(Malformed("selector"))?.as_str().into(),
        algorithm: DkimAlgorithm::from_signature_name(algorithm)
            .ok_or(DkimVerificationError::UnsupportedAlgorithm)?,
    })
}

/// Decodes a Base64 value, which may have white space anywhere.
pub(crate) fn decode_base64_tag(tags: &TagList<'_>, name: &str) -> Option<Vec<u8>> {
    let octets = STANDARD.decode(tags.get_without_whitespace(name)?).ok()?;
    (!octets.is_empty()).then_some(octets)
}

/// Parses digits. Values beyond `u64` are capped (RFC 6376 §3.5).
fn number(text: &str) -> Option<u64> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| text.parse().unwrap_or(u64::MAX))
}

/// Parses `header/body`. Missing parts are `simple`.
fn parse_canonicalization(text: Option<&str>) -> Option<(Canonicalization, Canonicalization)> {
    let text = text.unwrap_or("simple/simple");
    let (header, body) = text.split_once('/').unwrap_or((text, "simple"));
    Some((Canonicalization::parse(header)?, Canonicalization::parse(body)?))
}

/// True if the domain of the identity (`i=`) is a subdomain of the signing domain. An unrelated
/// domain is an error (RFC 6376 §6.1.1).
fn is_subdomain_identity(user: &str, domain: &DnsName) -> Result<bool, DkimVerificationError> {
    let problem = || DkimVerificationError::Malformed("identity");
    let (_, of_user) = user.rsplit_once('@').ok_or_else(problem)?;
    let of_user = DnsName::parse(of_user).map_err(|_| problem())?;
    match of_user.as_str().strip_suffix(domain.as_str()) {
        Some("") => Ok(false),
        Some(rest) if rest.ends_with('.') => Ok(true),
        _ => Err(problem()),
    }
}

#[cfg(test)]
mod tests {
    use mailrook_mime::parse_header_fields;

    use super::*;

    #[test]
    fn what_tells_signatures_apart_is_base64() {
        for (value, begun) in
            [("v=1; b=AB+/ cd==efgh", "AB+/cd=="), ("v=1; b=\"(a\\", "a"), ("v=1", "")]
        {
            let header = format!("DKIM-Signature: {value}\r\n");
            let field = parse_header_fields(header.as_bytes()).next().unwrap();
            assert_eq!(&*signature_prefix(&field), begun, "{value}");
        }
    }
}
