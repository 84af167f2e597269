//! TXT record `_smtp._tls.DOMAIN` (RFC 8460 §3): recipients of a domain's TLS reports.

use mailrook_types::percent_decode;

use crate::fields::{BLANKS, fields};

/// Maximum record length.
pub const TEXT_BYTES_MAX: usize = 2_048;

/// Maximum number of report recipients per record. Each receives the full report.
pub const RUA_MAX: usize = 4;

/// TLSRPT record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsrptRecord {
    /// Report recipients. Never empty.
    pub rua: Vec<ReportUri>,
}

/// Recipient of a report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReportUri {
    /// Mail address, not parsed yet.
    Mail(String),
    /// URL to which the report is posted.
    Https(String),
}

impl TlsrptRecord {
    /// Parses a record; `None` if it is not valid. URIs of other schemes are left out.
    pub fn parse(text: &[u8]) -> Option<TlsrptRecord> {
        let text = std::str::from_utf8(text.get(..TEXT_BYTES_MAX.min(text.len()))?).ok()?;
        let mut fields = fields(text);
        if fields.next()?? != ("v", "TLSRPTv1") {
            return None;
        }
        let mut rua = None;
        for field in fields {
            match field? {
                ("rua", value) if rua.is_none() => rua = Some(value),
                _ => {}
            }
        }
        let uris = rua?.split(',').map(|uri| uri.trim_matches(BLANKS));
        let uris = uris.filter_map(ReportUri::parse);
        let rua: Vec<ReportUri> = uris.take(RUA_MAX).collect();
        (!rua.is_empty()).then_some(TlsrptRecord { rua })
    }

    /// Finds the record among a name's TXT records. `None` if there is more than one (RFC 8460 §3).
    pub fn from_txt_records<'a>(texts: impl Iterator<Item = &'a [u8]>) -> Option<TlsrptRecord> {
        let mut ours = texts.filter(|text| text.starts_with(b"v=TLSRPTv1"));
        let only = ours.next()?;
        match ours.next() {
            None => TlsrptRecord::parse(only),
            Some(_) => None,
        }
    }
}

impl ReportUri {
    fn parse(text: &str) -> Option<ReportUri> {
        if !text.bytes().all(|octet| octet.is_ascii_graphic()) {
            return None;
        }
        let after = |scheme: &str| {
            let head = text.get(..scheme.len())?;
            head.eq_ignore_ascii_case(scheme).then(|| &text[scheme.len()..])
        };
        if let Some(address) = after("mailto:") {
            // RFC 6068: header fields may follow `?`; ignore them, because a report sets its own.
            // Control characters could break a header line.
            let address = percent_decode(address.split('?').next()?)
                .filter(|address| !address.contains(char::is_control))?;
            return address.contains('@').then_some(ReportUri::Mail(address));
        }
        let rest = after("https://")?;
        let has_host = !rest.is_empty() && !rest.starts_with('/');
        has_host.then(|| ReportUri::Https(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records() {
        let mail = |text: &str| ReportUri::Mail(text.to_owned());
        let https = |text: &str| ReportUri::Https(text.to_owned());
        for (text, rua) in [
            ("v=TLSRPTv1;rua=mailto:reports@example.com", vec![mail("reports@example.com")]),
            (
                "v=TLSRPTv1; rua=https://r.example.com/v1/tlsrpt,mailto:a@b.test; x=y;",
                vec![https("https://r.example.com/v1/tlsrpt"), mail("a@b.test")],
            ),
            ("v=TLSRPTv1; rua=MAILTO:a%2Cb@c.test?subject=x", vec![mail("a,b@c.test")]),
            ("v=TLSRPTv1; rua=ftp://a.test,mailto:a@b.test", vec![mail("a@b.test")]),
            // RFC 8460 §3: `*WSP "," *WSP`
            (
                "v=TLSRPTv1; rua = mailto:a@x.test, mailto:b@x.test\t,https://c.test/ ;",
                vec![mail("a@x.test"), mail("b@x.test"), https("https://c.test/")],
            ),
            ("v=TLSRPTv1; rua=mailto:a b@x.test", vec![]),
            ("v=TLSRPTv1; rua=http://a.test/", vec![]),
            ("v=TLSRPTv1; rua=mailto:a%0d%0aBcc:x@b.test", vec![]),
            ("v=TLSRPTv1; rua=mailto:a%4", vec![]),
            ("v=TLSRPTv1; rua=https:///x", vec![]),
            ("v=TLSRPTv1;", vec![]),
            ("rua=mailto:a@b.test; v=TLSRPTv1", vec![]),
        ] {
            let parsed = TlsrptRecord::parse(text.as_bytes());
            assert_eq!(parsed.map(|record| record.rua).unwrap_or_default(), rua, "{text}");
        }
        let many = format!("v=TLSRPTv1; rua={}", ["mailto:a@b.test"; 9].join(","));
        let many = TlsrptRecord::parse(many.as_bytes()).unwrap();
        assert_eq!(many.rua.len(), RUA_MAX);
    }
}
