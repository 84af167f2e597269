//! Comparison of distinguished names (RFC 4514). A group lists its members as someone typed them,
//! so case, spaces and escapes may differ from the member's own DN.

/// Returns a key that is equal for two spellings of one DN.
pub(crate) fn comparison_key(dn: &str) -> String {
    let mut key = String::with_capacity(dn.len());
    let mut pairs: Vec<String> = Vec::new();
    let mut pair = String::new();
    let mut part: Vec<u8> = Vec::new();
    let mut in_value = false;
    let mut rest = without_unique_id(dn).as_bytes();
    loop {
        let byte = rest.split_off_first().copied();
        match byte {
            Some(b'\\') => part.extend(unescape(&mut rest)),
            Some(b'=') if !in_value => {
                fold_into(&mut pair, &mut part);
                pair.push('=');
                in_value = true;
            }
            Some(b'+' | b',') | None => {
                fold_into(&mut pair, &mut part);
                pairs.push(std::mem::take(&mut pair));
                in_value = false;
            }
            Some(byte) => part.push(byte),
        }
        if matches!(byte, Some(b',') | None) {
            // The parts of a multi-valued RDN have no order. Folding has removed all line breaks
            // and tabs, so no value can imitate these separators.
            pairs.sort();
            key.push_str(&pairs.join("\t"));
            key.push('\n');
            pairs.clear();
        }
        if byte.is_none() {
            return key;
        }
    }
}

/// Removes the optional `#'0101'B` of a `uniqueMember` value (RFC 4517 §3.3.21).
fn without_unique_id(value: &str) -> &str {
    match value.rsplit_once("#'") {
        Some((dn, bits)) if bits.trim_start_matches(['0', '1']) == "'B" => dn,
        _ => value,
    }
}

/// Consumes what follows a backslash: two hex digits, or one character.
fn unescape(rest: &mut &[u8]) -> Option<u8> {
    let mut byte = [0];
    match rest.split_at_checked(2) {
        Some((digits, behind)) if hex::decode_to_slice(digits, &mut byte).is_ok() => {
            *rest = behind;
            Some(byte[0])
        }
        _ => rest.split_off_first().copied(),
    }
}

/// Moves `part` to `out`, in lower case and without insignificant spaces.
fn fold_into(out: &mut String, part: &mut Vec<u8>) {
    for (index, word) in String::from_utf8_lossy(part).split_whitespace().enumerate() {
        if index > 0 {
            out.push(' ');
        }
        out.extend(word.chars().flat_map(char::to_lowercase));
    }
    part.clear();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_dn_have_one_key() {
        for (one, other) in [
            ("uid=ann,dc=test", "UID = Ann , DC=Test"),
            ("cn=Lee\\, Ann,dc=test", "cn=lee\\2C  ann,dc=test"),
            ("cn=J\\C3\\9Crgen,dc=test", "cn=jürgen,dc=test"),
            ("cn=a+uid=b,dc=test", "uid=b+cn=a,dc=test"),
            ("cn=a\\=b,dc=test", "cn=a=b,dc=test"),
            ("uid=ann,dc=test#'0101'B", "uid=ann,dc=test"),
        ] {
            assert_eq!(comparison_key(one), comparison_key(other), "{one}");
        }
    }

    #[test]
    fn different_dns_have_different_keys() {
        let dns = [
            "cn=a,ou=b,dc=test",
            "cn=a\\,ou=b,dc=test",
            "cn=a\\0Aou=b,dc=test",
            "cn=a+ou=b,dc=test",
            "cn=a\\+ou=b,dc=test",
            "ou=b,cn=a,dc=test",
            "cn=a\\",
            "",
        ];
        let keys: std::collections::HashSet<_> = dns.into_iter().map(comparison_key).collect();
        assert_eq!(keys.len(), dns.len());
    }
}
