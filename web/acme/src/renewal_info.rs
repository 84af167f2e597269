//! ACME Renewal Information (ARI, RFC 9773): the CA's advice on when to renew a certificate.

use std::time::Duration;

use chrono::DateTime;
use instant_acme::CertificateIdentifier;
use rustls::pki_types::CertificateDer;
use serde::Deserialize;

use crate::http_client::AuthorityClient;

/// Suggested renewal window, in Unix seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RenewalWindow {
    pub start: i64,
    pub end: i64,
}

/// Queries a certificate's renewal window, and the time until the next query. `None` if the CA does
/// not support ARI.
pub(crate) async fn fetch(
    http: &AuthorityClient,
    directory: &str,
    certificate: &CertificateIdentifier<'_>,
) -> Result<Option<(RenewalWindow, Option<Duration>)>, String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Directory {
        renewal_info: Option<String>,
    }
    let (body, _) = http.get(directory).await?;
    let directory: Directory =
        serde_json::from_slice(&body).map_err(|_| "invalid ACME directory")?;
    let Some(base) = directory.renewal_info else {
        return Ok(None);
    };
    let url = format!("{}/{certificate}", base.trim_end_matches('/'));
    let (body, retry_after) = http.get(&url).await?;
    let window = parse_window(&body).ok_or("invalid renewal window")?;
    Ok(Some((window, retry_after)))
}

/// Parses a renewal window. A window that does not end after its start is invalid (RFC 9773 §4.2).
fn parse_window(body: &[u8]) -> Option<RenewalWindow> {
    let info: serde_json::Value = serde_json::from_slice(body).ok()?;
    let time =
        |key: &str| DateTime::parse_from_rfc3339(info["suggestedWindow"][key].as_str()?).ok();
    let (start, end) = (time("start")?, time("end")?);
    (start < end).then(|| RenewalWindow { start: start.timestamp(), end: end.timestamp() })
}

/// Identifier of a DER certificate: its authority key identifier and serial number (RFC 9773 §4.1).
pub(crate) fn identifier(certificate: &[u8]) -> Option<CertificateIdentifier<'static>> {
    CertificateIdentifier::try_from(&CertificateDer::from(certificate)).ok()
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyIdMethod, KeyPair};

    use super::*;

    /// The values are those of the example in RFC 9773 §4.1.
    #[test]
    fn identifier_has_the_key_and_the_serial_with_its_sign_octet() {
        let mut parameters = CertificateParams::new(["example.com".to_owned()]).unwrap();
        parameters.serial_number = Some(vec![0x87, 0x65, 0x43, 0x21].into());
        parameters.use_authority_key_identifier_extension = true;
        let key = hex::decode("69885b6b87464041e1b37b847ba0ae2cde01c8d4").unwrap();
        parameters.key_identifier_method = KeyIdMethod::PreSpecified(key);
        let certificate = parameters.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let der: &[u8] = certificate.der();
        assert_eq!(identifier(der).unwrap().to_string(), "aYhba4dGQEHhs3uEe6CuLN4ByNQ.AIdlQyE");
        assert!((0..der.len()).all(|length| identifier(&der[..length]).is_none()));
    }

    #[test]
    fn window_ends_after_its_start() {
        let window = |start: &str, end: &str| {
            let info = serde_json::json!({"suggestedWindow": {"start": start, "end": end}});
            parse_window(info.to_string().as_bytes())
        };
        let (early, late) = ("1970-01-01T00:01:00Z", "1970-01-01T01:02:00.5+01:00");
        assert_eq!(window(early, late), Some(RenewalWindow { start: 60, end: 120 }));
        assert_eq!(window(late, early), None);
        assert_eq!(window(early, "soon"), None);
        assert_eq!(parse_window(b"[]"), None);
    }
}
