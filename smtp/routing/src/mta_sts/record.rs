//! TXT record `_mta-sts.DOMAIN` (RFC 8461 §3.1). It announces that a policy exists; its ID changes
//! when the policy does.

use crate::fields::fields;

/// Maximum record length. Real records are a tenth as long.
pub const TEXT_BYTES_MAX: usize = 1_024;

/// MTA-STS record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MtaStsRecord {
    /// ID of the policy: 1 to 32 letters and digits.
    pub id: Box<str>,
}

impl MtaStsRecord {
    /// Parses a record; `None` if it is not valid.
    pub fn parse(text: &[u8]) -> Option<MtaStsRecord> {
        let text = std::str::from_utf8(text.get(..TEXT_BYTES_MAX.min(text.len()))?).ok()?;
        let mut fields = fields(text);
        if fields.next()?? != ("v", "STSv1") {
            return None;
        }
        let mut id = None;
        for field in fields {
            match field? {
                // The grammar allows no repeated fields; use the first.
                ("id", value) if id.is_none() => id = Some(value),
                _ => {}
            }
        }
        let id = id?;
        let is_id = (1..=32).contains(&id.len()) && id.bytes().all(|b| b.is_ascii_alphanumeric());
        is_id.then(|| MtaStsRecord { id: id.into() })
    }

    /// Finds the record among a name's TXT records. `None` if there is more than one (RFC 8461 §3.1).
    pub fn from_txt_records<'a>(texts: impl Iterator<Item = &'a [u8]>) -> Option<MtaStsRecord> {
        // Other TXT records are ignored.
        let mut ours = texts.filter(|text| text.starts_with(b"v=STSv1"));
        let only = ours.next()?;
        match ours.next() {
            None => MtaStsRecord::parse(only),
            Some(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records() {
        for (text, id) in [
            ("v=STSv1; id=20160831085700Z;", Some("20160831085700Z")),
            ("v=STSv1;id=1", Some("1")),
            ("v=STSv1 ; id=1 ; new=thing;", Some("1")),
            ("v=STSv1; id=1; id=2;", Some("1")),
            ("v=STSv1; id = 1; note=two words;", Some("1")),
            ("v=STSv1; id=1 2;", None),
            ("v=STSv1;", None),
            ("v=STSv1; id=;", None),
            ("v=STSv1; id=a-b;", None),
            ("v=STSv1; id=123456789012345678901234567890123;", None),
            ("id=1; v=STSv1;", None),
            ("v=STSv2; id=1;", None),
            ("v=STSv1; id", None),
            ("", None),
        ] {
            let parsed = MtaStsRecord::parse(text.as_bytes());
            assert_eq!(parsed.as_ref().map(|record| &*record.id), id, "{text}");
        }
    }

    #[test]
    fn one_among_others() {
        let of = |texts: &[&'static str]| {
            MtaStsRecord::from_txt_records(texts.iter().map(|text| text.as_bytes()))
        };
        assert!(of(&["v=spf1 -all", "v=STSv1; id=1;"]).is_some());
        assert!(of(&["v=STSv1; id=1;", "v=STSv1; id=2;"]).is_none());
        assert!(of(&[]).is_none());
    }
}
