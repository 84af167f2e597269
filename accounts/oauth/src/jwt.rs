//! Parses JWTs (RFC 7519, in the compact form of RFC 7515) into the signed part, key ID and
//! signature. Claims must not be trusted until the signature is verified.

use std::str;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::{JwtAlgorithm, TokenRefusal};

/// Parsed token with an unchecked signature.
pub(crate) struct UnverifiedJwt<'t> {
    pub(crate) algorithm: JwtAlgorithm,
    pub(crate) key_id: Option<String>,
    /// True if the header declares an access token (RFC 9068 §2.1).
    pub(crate) is_access_token: bool,
    /// Header and payload, as they were signed.
    pub(crate) signed: &'t [u8],
    pub(crate) signature: Vec<u8>,
    payload: &'t str,
}

/// Header fields (RFC 7515 §4.1). A duplicate field is an error.
#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    typ: Option<String>,
    crit: Option<Value>,
}

impl<'t> UnverifiedJwt<'t> {
    /// Splits a token, and reads its header.
    pub(crate) fn parse(token: &'t str) -> Result<UnverifiedJwt<'t>, TokenRefusal> {
        UnverifiedJwt::parse_with_type(token, None)
    }

    /// Like [`UnverifiedJwt::parse`], but accepts one additional `typ` header value.
    pub(crate) fn parse_with_type(
        token: &'t str,
        other_type: Option<&str>,
    ) -> Result<UnverifiedJwt<'t>, TokenRefusal> {
        let malformed = TokenRefusal::Malformed;
        let (signed, signature) = token.rsplit_once('.').ok_or(malformed)?;
        let (header, payload) = signed.split_once('.').ok_or(malformed)?;
        if payload.contains('.') {
            // A token with five parts is encrypted (RFC 7516).
            return Err(malformed);
        }
        let header: Header = serde_json::from_slice(&decode(header)?).map_err(|_| malformed)?;
        // RFC 7515 §4.1.11: `crit` lists mandatory extensions, and we support none.
        if header.crit.is_some() {
            return Err(malformed);
        }
        // RFC 8725 §3.11: other token types are signed with the same keys. RFC 9068 §4 requires
        // `at+jwt`, but many issuers do not set it.
        let typ = header.typ.as_deref().map(str::to_ascii_lowercase);
        let is_access_token = match typ.as_deref() {
            Some("at+jwt" | "application/at+jwt") => true,
            None | Some("jwt" | "application/jwt") => false,
            Some(typ) if Some(typ.trim_start_matches("application/")) == other_type => false,
            Some(_) => return Err(TokenRefusal::WrongType),
        };
        Ok(UnverifiedJwt {
            // The supported algorithms exclude `none` and the HMACs.
            algorithm: JwtAlgorithm::parse(&header.alg).ok_or(TokenRefusal::Algorithm)?,
            key_id: header.kid,
            is_access_token,
            signed: signed.as_bytes(),
            signature: decode(signature)?,
            payload,
        })
    }

    /// Claims of the token. Untrusted until the signature is verified.
    pub(crate) fn claims(&self) -> Result<Map<String, Value>, TokenRefusal> {
        serde_json::from_slice(&decode(self.payload)?).map_err(|_| TokenRefusal::Malformed)
    }
}

/// Reads the claims of a token whatever its header says, for diagnosis only.
pub(crate) fn unverified_claims(token: &str) -> Option<Map<String, Value>> {
    serde_json::from_slice(&decode(token.split('.').nth(1)?).ok()?).ok()
}

fn decode(part: &str) -> Result<Vec<u8>, TokenRefusal> {
    URL_SAFE_NO_PAD.decode(part).map_err(|_| TokenRefusal::Malformed)
}
