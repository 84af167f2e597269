//! TSIG keys (RFC 8945), and the files that hold them.

use std::path::Path;

use data_encoding::BASE64;
use hickory_proto::rr::{TSigner, rdata::tsig::TsigAlgorithm};

use crate::{DnsName, resolve::to_hickory_name};

/// Permitted clock skew in seconds (RFC 8945 §10).
const FUDGE_S: u16 = 300;

/// Maximum size of a key file; guards against a wrong path.
const FILE_LEN_MAX: u64 = 16 << 10;

const EXPECTED: &str = "expected one TSIG key, as `tsig-keygen NAME` or `keymgr -t NAME` writes it";

/// Key for signing dynamic updates.
pub struct TsigKey(#[doc(hidden)] pub TSigner);

impl TsigKey {
    /// Reads a key in the format of BIND or Knot. Errors never quote the file.
    pub fn from_file(path: &Path) -> Result<TsigKey, String> {
        let text = mailrook_net::read_text_file(path, FILE_LEN_MAX)
            .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        TsigKey::parse(&text).map_err(|error| format!("{}: {error}", path.display()))
    }

    /// Parses the content of a key file.
    pub fn parse(text: &str) -> Result<TsigKey, &'static str> {
        let mut words = text.lines().flat_map(words_of);
        let (mut name, mut algorithm, mut secret) = (None, None, None);
        while let Some(word) = words.next() {
            let field: &mut Option<&str> = match word {
                "key" | "id:" => &mut name,
                "algorithm" | "algorithm:" => &mut algorithm,
                "secret" | "secret:" => &mut secret,
                _ => continue,
            };
            if field.replace(words.next().ok_or(EXPECTED)?).is_some() {
                return Err(EXPECTED);
            }
        }
        let algorithm = match algorithm.ok_or(EXPECTED)?.to_ascii_lowercase().as_str() {
            "hmac-sha256" => TsigAlgorithm::HmacSha256,
            "hmac-sha384" => TsigAlgorithm::HmacSha384,
            "hmac-sha512" => TsigAlgorithm::HmacSha512,
            _ => return Err("expected the algorithm hmac-sha256, hmac-sha384 or hmac-sha512"),
        };
        let name = DnsName::parse_printable(name.ok_or(EXPECTED)?).map_err(|_| EXPECTED)?;
        let name = to_hickory_name(&name).ok_or(EXPECTED)?;
        let secret = BASE64.decode(secret.ok_or(EXPECTED)?.as_bytes());
        let secret = secret.map_err(|_| "expected a secret in Base64")?;
        (TSigner::new(secret, algorithm, name, FUDGE_S).map(TsigKey)).map_err(|_| EXPECTED)
    }
}

/// Splits a line into words, up to a comment. Base64 may begin with two slashes, too.
fn words_of(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c: char| c.is_whitespace() || "{};\"".contains(c))
        .filter(|word| !word.is_empty())
        .take_while(|word| !word.starts_with('#') && !matches!(*word, "//" | "/*"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BIND: &str = "key \"acme\" {\n\talgorithm hmac-sha256;\n\tsecret \"////\";\n};\n";

    #[test]
    fn key_files_of_bind_and_knot_are_read() {
        for text in [
            BIND,
            "// the key for mail\r\nkey ACME.{secret \"////\";algorithm HMAC-SHA256;}; # new key",
            "# hmac-sha256:acme:////\nkey:\n  - id: acme\n    algorithm: hmac-sha256\n    secret: ////\n",
        ] {
            let TsigKey(signer) = TsigKey::parse(text).unwrap();
            assert_eq!(signer.signer_name().to_ascii(), "acme.");
            assert_eq!(signer.key(), [255_u8; 3]);
        }
        for text in [
            String::new(),
            BIND.repeat(2),
            BIND.replace("sha256", "md5"),
            BIND.replace("////", ""),
            BIND.replace("////", "?"),
        ] {
            assert!(TsigKey::parse(&text).is_err(), "{text}");
        }
    }
}
