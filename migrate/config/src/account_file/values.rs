//! Parsing of addresses, passwords, quotas and flags in the forms that people and databases use.

use mailrook_admin_api::{
    ImportedSecret, Secret,
    new_address::{self, NewAddressError},
};
use mailrook_config::ByteSize;
use mailrook_foreign_hashes::{ForeignHashError, ImportedPassword, is_supported_scheme};
use mailrook_types::{Address, Domain};

/// Cell values that mean "no limit".
const UNLIMITED: [&str; 6] = ["0", "-1", "none", "unlimited", "unbegrenzt", "∞"];
const YES: [&str; 16] = [
    "1",
    "y",
    "yes",
    "t",
    "true",
    "on",
    "x",
    "ja",
    "j",
    "wahr",
    "oui",
    "vrai",
    "sí",
    "si",
    "verdadero",
    "1.0",
];
const NO: [&str; 13] =
    ["0", "n", "no", "f", "false", "off", "nein", "falsch", "non", "faux", "falso", "0.0", "-"];
const ENABLED: [&str; 3] = ["active", "enabled", "aktiv"];
const DISABLED: [&str; 6] = ["inactive", "disabled", "locked", "suspended", "inaktiv", "gesperrt"];

/// Parses `--scheme`.
pub(super) fn scheme(text: &str) -> Result<String, String> {
    let name = text.trim_matches(['{', '}']);
    match is_supported_scheme(name) {
        true => Ok(name.to_owned()),
        false => Err("expected a scheme such as PLAIN, CRYPT, PLAIN-MD5 or SSHA512".to_owned()),
    }
}

/// Parses the name of a size unit, such as `MB`.
pub(super) fn unit(text: &str) -> Result<String, String> {
    let unit = match text.to_lowercase().as_str() {
        "byte" | "bytes" => "B",
        _ => text,
    };
    let is_unit = unit.chars().all(char::is_alphabetic);
    match is_unit && ByteSize::parse(&format!("1{unit}")).is_ok() {
        true => Ok(unit.to_owned()),
        false => Err("expected a unit such as B, KiB, MB or GiB".to_owned()),
    }
}

/// Parses the address of a new account or alias.
pub(super) fn address(text: &str, domain: Option<&Domain>) -> Result<Address, String> {
    let text = text.trim();
    let text = text.strip_prefix("mailto:").unwrap_or(text);
    let complete = match domain {
        _ if text.is_empty() => return Err("the address is missing".to_owned()),
        _ if text.contains('@') => text.to_owned(),
        Some(domain) => format!("{text}@{domain}"),
        None => return Err("the user name has no domain; specify one with --domain".to_owned()),
    };
    match new_address::parse(&complete) {
        Ok(address) if address.is_strictly_valid() => Ok(address),
        Err(why @ NewAddressError::Invisible { .. }) => Err(format!("in the address, {why}")),
        // The parser's own error quotes the text.
        _ => Err("the address is not valid".to_owned()),
    }
}

/// Splits a list of aliases or targets.
pub(super) fn address_list(cell: &str) -> Result<Vec<&str>, String> {
    // Each word of a display name or remark would become an address.
    if cell.contains(['<', '(', '|']) || is_formula_error(cell) {
        return Err("aliases and targets must be plain addresses, separated by commas".to_owned());
    }
    if ["-", "–", "—", "n/a"].contains(&cell.to_lowercase().as_str()) {
        return Ok(Vec::new());
    }
    let items = cell.split(|c: char| c.is_whitespace() || matches!(c, ',' | ';'));
    Ok(items.filter(|item| !item.is_empty()).collect())
}

/// Returns the SMTP addresses in a list such as `SMTP:a@x.org+smtp:b+c@x.org+SIP:a@x.org`.
/// Microsoft's tools separate the items with `+`, `;`, `,` or spaces.
pub(super) fn proxy_addresses(mut list: &str) -> Vec<&str> {
    let separators = ['+', ';', ',', ' ', '\n', '"'];
    let mut addresses = Vec::new();
    while let Some(at) = list.find('@') {
        let end = list[at..].find(separators).map_or(list.len(), |len| at + len);
        // Items without an `@`, such as X.500 names, may precede the type.
        let (kind, address) = list[..end].rsplit_once(':').unwrap_or(("smtp", &list[..end]));
        if kind.to_ascii_lowercase().ends_with("smtp") {
            addresses.push(address.trim_start_matches(separators));
        }
        list = &list[end..];
    }
    addresses
}

/// True for a spreadsheet's error value, such as `#N/A` or `#REF!`, in English, German,
/// French or Spanish.
pub(super) fn is_formula_error(cell: &str) -> bool {
    let names = "#N/A #REF! #VALUE! #NAME? #DIV/0! #NUM! #NULL! #NV #BEZUG! #WERT! #ZAHL! \
                 #NOM? #VALEUR! #NOMBRE! #N/D #¡REF! #¡VALOR! #¿NOMBRE? #ERROR!";
    names.split(' ').any(|name| name == cell.trim())
}

/// True for a long number as a spreadsheet shortens it, such as `1.23457E+11`.
pub(super) fn is_rounded_number(cell: &str) -> bool {
    cell.trim().split_once("E+").is_some_and(|(digits, exponent)| {
        digits.replace(',', ".").parse::<f64>().is_ok()
            && exponent.len() == 2
            && exponent.parse::<u8>().is_ok()
    })
}

/// Removes the marks with which `passwd -l` and its kin lock a hash. MySQL's hashes begin with `*` too.
pub(super) fn unlock(cell: &str) -> &str {
    let rest = cell.trim_start_matches('!').trim_prefix("*LK*");
    rest.strip_prefix('*').filter(|hash| hash.starts_with(['{', '$'])).unwrap_or(rest)
}

/// True if a cell has the shape of a lock, of a locked `{SCHEME}` hash, or of any crypt(3) hash.
pub(super) fn resembles_hash(cell: &str) -> bool {
    let hash = unlock(cell);
    (hash != cell && (matches!(hash, "" | "*") || (hash.starts_with('{') && hash.contains('}'))))
        || (hash.starts_with('$') && hash.matches('$').count() >= 3 && hash.len() > 26)
}

/// Parses a password field. `user` is the login name as it appears in the file.
pub(super) fn password(
    field: &str,
    default_scheme: Option<&str>,
    user: &str,
) -> Result<Option<ImportedSecret>, String> {
    let trimmed = field.trim();
    let secret = |text: &str| Secret::new(text.to_owned());
    match ImportedPassword::parse(trimmed, default_scheme, user.trim()) {
        // Google Workspace exports `****` in place of every password.
        _ if trimmed.chars().all(|c| matches!(c, '*' | '•')) => Ok(None),
        Ok(ImportedPassword::Hash(hash)) => Ok(Some(ImportedSecret::Hash(secret(hash.reveal())))),
        Ok(ImportedPassword::Plaintext(_)) if trimmed != field => Err(
            "the password begins or ends with a space; remove it, or write the password in Base64 \
             after {PLAIN.B64}"
                .to_owned(),
        ),
        Ok(ImportedPassword::Plaintext(text)) if text.is_empty() => Ok(None),
        Ok(ImportedPassword::Plaintext(text)) => Ok(Some(ImportedSecret::Plaintext(secret(&text)))),
        Err(error @ ForeignHashError::NoScheme) => Err(format!(
            "{error}; specify the password scheme, such as --scheme PLAIN for plaintext"
        )),
        Err(error) => Err(error.to_string()),
    }
}

/// Parses a storage quota; 0 is unlimited. `default_unit` applies to a plain number.
pub(super) fn quota(text: &str, default_unit: Option<&str>) -> Result<u64, String> {
    if UNLIMITED.contains(&text.to_lowercase().as_str()) {
        return Ok(0);
    }
    let invalid = || "the quota is not a size such as 500MB or 1.5GB".to_owned();
    let (number, given_unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    if number.is_empty() {
        return Err(invalid());
    }
    if given_unit.to_lowercase().starts_with("e+") {
        return Err("a spreadsheet has rounded the quota; format the column as text".to_owned());
    }
    let unit = match (given_unit, default_unit) {
        ("", Some(unit)) => unit.to_owned(),
        ("", None) if number.chars().all(|c| matches!(c, '0' | '.' | ',')) => return Ok(0),
        ("", None) => {
            return Err(
                "the quota has no unit; specify one with --quota-unit, such as B or MB".to_owned()
            );
        }
        (given, _) => unit(given).map_err(|_| invalid())?,
    };
    let number = plain_number(number, unit.eq_ignore_ascii_case("B"))
        .ok_or("the quota is ambiguous; write it without separators")?;
    let size = ByteSize::parse(&format!("{number}{unit}"));
    size.map(|size| size.0).map_err(|_| invalid())
}

/// Parses a limit on messages; 0 is unlimited.
pub(super) fn count(text: &str) -> Result<u64, String> {
    if UNLIMITED.contains(&text.to_lowercase().as_str()) {
        return Ok(0);
    }
    let number = plain_number(text, true).unwrap_or_default();
    let (whole, fraction) = number.split_once('.').unwrap_or((number.as_str(), ""));
    let count = whole.parse::<u64>().ok();
    let count = count.filter(|_| fraction.chars().all(|digit| digit == '0'));
    count.ok_or_else(|| "the message limit is not a whole number".to_owned())
}

/// Removes thousands separators, and turns a decimal comma into a point. Returns `None` for the
/// ambiguous `1,024` and `1.024`, unless `is_whole` requires an integer.
fn plain_number(text: &str, is_whole: bool) -> Option<String> {
    let text: String =
        (text.chars()).filter(|c| !c.is_whitespace() && !matches!(c, '\'' | '’')).collect();
    let mut groups: Vec<&str> = text.split(['.', ',']).collect();
    let fraction = match groups[..] {
        [_, .., last] if last.len() < 3 => groups.pop(),
        [_, _] if !is_whole => return None,
        _ => None,
    };
    let is_grouped = groups[1..].iter().all(|group| group.len() == 3);
    is_grouped.then(|| match fraction {
        Some(fraction) => format!("{}.{fraction}", groups.concat()),
        None => groups.concat(),
    })
}

/// Parses a cell of a column such as `active` or `disabled`, and returns true if the row is
/// disabled. `yes_disables` is true for a column such as `disabled`.
pub(super) fn is_disabled(text: &str, yes_disables: bool) -> Result<bool, String> {
    match text.to_lowercase().as_str() {
        // In a column of marks, an empty cell may mean either.
        "" if !yes_disables => Err("the state is empty; specify yes or no".to_owned()),
        "" => Ok(false),
        word if YES.contains(&word) => Ok(yes_disables),
        word if NO.contains(&word) => Ok(!yes_disables),
        word if ENABLED.contains(&word) => Ok(false),
        word if DISABLED.contains(&word) => Ok(true),
        _ => Err("the state is neither yes nor no".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotas_are_read_or_refused_but_never_guessed() {
        for (text, unit, bytes) in [
            ("5G", None, Some(5 << 30)),
            ("1,5 GB", None, Some(1_500_000_000)),
            ("1.024.000", Some("B"), Some(1_024_000)),
            ("1,024", Some("B"), Some(1_024)),
            ("1 024", Some("MB"), Some(1_024_000_000)),
            ("1,024.5", Some("KB"), Some(1_024_500)),
            ("Unlimited", None, Some(0)),
            ("1,024", Some("MB"), None),
            ("1,02E+09", Some("B"), None),
            ("500", None, None),
            ("-5GB", None, None),
            ("lots", Some("B"), None),
        ] {
            assert_eq!(quota(text, unit).ok(), bytes, "{text}");
        }
    }
}
