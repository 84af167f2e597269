//! SASL exchanges: a login needs the password or the token, and the answers do not reveal which
//! users exist.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use mailrook_foreign_hashes::{ForeignHash, ImportedPassword};
use mailrook_sasl::{
    AccountPasswords, ChannelBindings, FakeSaltKey, Mechanism, Password, PasswordCache,
    PasswordSalt, PasswordVerifier, SaslContext, SaslExchange, SaslStep, TOKEN_LEN_MAX,
    TokenRequirements, TokenVerdict,
};
use mailrook_types::AccountId;

use crate::{Target, choices::Choices};

pub(crate) const SASL_EXCHANGE: Target = Target {
    name: "sasl_exchange",
    run: sasl_exchange,
    seeds: || {
        vec![
            b"\x02\0\0user\0secret".to_vec(),
            b"\x12user\0user\0secret\n".to_vec(),
            b"\x03user\nsecret".to_vec(),
            b"\x01n,,n=user,r=abc\nc=biws,r=%N,p=AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\n"
                .to_vec(),
            b"\x0cp=tls-exporter,,n=user,r=abc\nc=cD10bHMtZXhwb3J0ZXIsLA==,r=%N,p=AAAA\n".to_vec(),
            b"\x01y,a=user,n=us=2Cer,r=abc\nc=eSws,r=%N,p=\n".to_vec(),
        ]
    },
    dictionary: &[
        b"\n",
        b"\0",
        b",",
        b"=",
        b"=2C",
        b"=3D",
        b"n=",
        b"r=",
        b"%N",
        b"c=biws",
        b"c=",
        b"p=",
        b"m=",
        b"n,,",
        b"y,,",
        b"p=tls-exporter,,",
        b"p=tls-server-end-point,,",
        b"a=user",
        b"user",
        b"secret",
        b"AAAA",
        b"\xc2\xa0",
        b"\xc2\xad",
        b"\xe2\x84\xaa",
    ],
    len_max: 2_000,
    rounds: 300_000,
};

pub(crate) const USER: &str = "user";
pub(crate) const PASSWORD: &str = "secret";

/// Verifier for [`PASSWORD`], made once as it takes tens of milliseconds.
pub(crate) fn verifier() -> &'static PasswordVerifier {
    static VERIFIER: OnceLock<PasswordVerifier> = OnceLock::new();
    VERIFIER.get_or_init(|| {
        let password = Password::prepare(PASSWORD.as_bytes()).expect("a good password");
        PasswordVerifier::new(&password, PasswordSalt::from_bytes([3; 16]))
    })
}

/// Cache that knows [`PASSWORD`], so that its hash is computed only once.
fn cache() -> &'static Arc<PasswordCache> {
    static CACHE: OnceLock<Arc<PasswordCache>> = OnceLock::new();
    CACHE.get_or_init(|| {
        let cache = PasswordCache::new(10, Duration::from_secs(86_400));
        let cache = Arc::new(cache.expect("there are random bytes"));
        let (mut exchange, _) =
            SaslExchange::with_password(USER.as_bytes(), PASSWORD.as_bytes(), context(0));
        match exchange.provide_credentials(Some(credentials())) {
            SaslStep::Check(check) => {
                let verdict = check.check_hash(&cache);
                assert!(matches!(exchange.provide_password_verdict(verdict), SaslStep::Done(_)));
            }
            other => panic!("{other:?}"),
        }
        cache
    })
}

fn credentials() -> AccountPasswords {
    AccountPasswords { account: AccountId(1), version: 1, verifiers: vec![verifier().clone()] }
}

fn context(switches: u8) -> SaslContext {
    let bindings = ChannelBindings {
        tls_exporter: (switches & 4 != 0).then_some([1; 32]),
        tls_server_end_point: (switches & 8 != 0).then(|| vec![2; 32]),
    };
    SaslContext {
        bindings,
        fake_salts: FakeSaltKey::new([9; 32]),
        tokens: None,
        default_domain: None,
    }
}

/// Runs an exchange with the mechanism that the first byte chooses. Each line is a response, in
/// which `%N` stands for the nonce of the last challenge.
///
/// # Panics
/// If a login succeeds without the password, an unknown user is treated differently, or a stored
/// verifier prints as another.
pub fn sasl_exchange(input: &[u8]) {
    let mut choices = Choices::new(input);
    let switches = choices.byte();
    let bytes = choices.rest();
    let lines: Vec<&[u8]> = bytes.split(|byte| *byte == b'\n').collect();
    let known = exchange(switches, &lines, true);
    let unknown = exchange(switches, &lines, false);
    assert!(!unknown.contains(&"done".to_owned()), "nobody got in");
    // For a mechanism without a nonce, `%N` is empty.
    let said = String::from_utf8_lossy(bytes).replace("%N", "");
    let has_password = said.contains(PASSWORD);
    if known.last().is_some_and(|last| last == "done") {
        assert!(switches & 3 >= 2, "there is no proof without the nonce");
        // SASLprep maps other characters to those of the password.
        assert!(has_password || !bytes.is_ascii(), "in without the password");
    } else if !has_password && bytes.is_ascii() {
        assert_eq!(known, unknown, "it shows who exists");
    }
    wire(bytes);
}

fn wire(bytes: &[u8]) {
    let _ = Password::prepare(bytes);
    let field = String::from_utf8_lossy(bytes);
    if let Ok(ImportedPassword::Hash(hash)) = ImportedPassword::parse(&field, Some("CRYPT"), "u") {
        let again = ForeignHash::parse(hash.reveal()).map(|again| again.scheme());
        assert_eq!(again, Ok(hash.scheme()));
    }
    if let Ok(verifier) = PasswordVerifier::from_bytes(bytes) {
        let again =
            PasswordVerifier::from_bytes(&verifier.to_bytes()).map(|again| again.to_bytes());
        assert_eq!(again, Ok(verifier.to_bytes()));
    }
}

/// Kinds of the exchange's steps, up to the failure.
fn exchange(switches: u8, lines: &[&[u8]], user_exists: bool) -> Vec<String> {
    let mechanism = Mechanism::PASSWORD[usize::from(switches & 3)];
    let mut lines = lines.iter();
    let initial = if switches & 16 == 0 { lines.next() } else { None };
    let (mut exchange, mut step) =
        SaslExchange::start(mechanism, initial.copied(), context(switches));
    let mut steps = Vec::new();
    let mut nonce = Vec::new();
    loop {
        assert!(steps.len() < 20, "the exchange has no end");
        step = match step {
            SaslStep::Challenge(challenge) => {
                steps.push(format!("challenge of {}", challenge.len()));
                if let Some(sent) = challenge.strip_prefix(b"r=") {
                    nonce = sent.split(|byte| *byte == b',').next().unwrap_or_default().to_vec();
                }
                let Some(line) = lines.next() else {
                    return steps;
                };
                exchange.respond(&with_nonce(line, &nonce))
            }
            SaslStep::Lookup(user) => {
                steps.push(format!("lookup {user}"));
                let found = user_exists && user == USER;
                exchange.provide_credentials(found.then(credentials))
            }
            SaslStep::Check(check) => match check.check_cache(cache()) {
                Some(verdict) => exchange.provide_password_verdict(verdict),
                // Wrong password or unknown user: only the hash could tell, which takes too long
                // for a fuzzer.
                None => {
                    steps.push("check".to_owned());
                    return steps;
                }
            },
            SaslStep::Token(_) => panic!("there is no mechanism with a token among these"),
            SaslStep::Done(success) => {
                assert_eq!(success.user, USER);
                steps.push("done".to_owned());
                return steps;
            }
            SaslStep::Failed(failure) => {
                steps.push(format!("{failure:?}"));
                // Input after the end changes nothing.
                assert!(matches!(exchange.respond(b""), SaslStep::Failed(_)));
                return steps;
            }
        };
    }
}

fn with_nonce(line: &[u8], nonce: &[u8]) -> Vec<u8> {
    match line.windows(2).position(|window| window == b"%N") {
        Some(at) => [&line[..at], nonce, &line[at + 2..]].concat(),
        None => line.to_vec(),
    }
}

pub(crate) const SASL_TOKEN: Target = Target {
    name: "sasl_token",
    run: sasl_token,
    seeds: || {
        vec![
            b"\0n,a=user,\x01auth=Bearer good.token\x01\x01".to_vec(),
            b"\0n,,\x01host=a.test\x01port=143\x01auth=Bearer bad\x01\x01\n\x01".to_vec(),
            b"\x02\ny,,\x01auth=\x01\x01\n\x01".to_vec(),
            b"\x01user=user\x01auth=Bearer good.token\x01\x01".to_vec(),
            b"\x01user=boss\x01auth=Bearer good.token\x01\x01\n".to_vec(),
        ]
    },
    dictionary: &[
        b"\n",
        b"\x01",
        b"\x01\x01",
        b"n,,",
        b"n,a=",
        b"=2C",
        b"user=",
        b"auth=",
        b"auth=Bearer ",
        b"good.token",
        b"host=",
        b"==",
        b"\0",
        b"\xc3\xbc",
    ],
    len_max: 10_000,
    rounds: 300_000,
};

const TOKEN: &str = "good.token";

/// Runs an exchange with a token. The first byte chooses one of two mechanisms, and whether there
/// is an initial response. Each line is a response.
///
/// # Panics
/// If a login succeeds without the token or for another user, or a token exceeds its limit.
pub fn sasl_token(input: &[u8]) {
    let mut choices = Choices::new(input);
    let switches = choices.byte();
    let bytes = choices.rest();
    let mechanism = match switches & 1 {
        0 => Mechanism::OAuthBearer,
        _ => Mechanism::XOAuth2,
    };
    let context = SaslContext {
        tokens: Some(TokenRequirements {
            scope: None,
            openid_configuration: "https://id.test/".to_owned(),
        }),
        ..context(0)
    };
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let initial = if switches & 2 == 0 { lines.next() } else { None };
    let (mut exchange, mut step) = SaslExchange::start(mechanism, initial, context);
    // The longest exchange has an empty challenge, a token, a user and an error.
    for _ in 0..6 {
        let refused = exchange.pending_failure();
        step = match step {
            SaslStep::Challenge(challenge) => {
                let is_error = challenge.starts_with(b"{");
                assert_eq!(refused.is_some(), is_error && !challenge.is_empty());
                let Some(line) = lines.next() else { return };
                exchange.respond(line)
            }
            SaslStep::Token(token) => {
                let token = token.as_str();
                assert!(!token.is_empty() && token.len() <= TOKEN_LEN_MAX);
                exchange.provide_token_verdict(match token == TOKEN {
                    true => TokenVerdict::Valid(USER.to_owned()),
                    false => TokenVerdict::Invalid,
                })
            }
            SaslStep::Lookup(user) => {
                assert_eq!(user, USER);
                exchange.provide_credentials(Some(credentials()))
            }
            SaslStep::Done(success) => {
                let said = String::from_utf8_lossy(bytes);
                assert!(said.contains(TOKEN), "in without the token");
                assert_eq!((&*success.user, success.credential), (USER, None));
                return;
            }
            SaslStep::Failed(_) => {
                assert!(matches!(exchange.respond(b""), SaslStep::Failed(_)));
                return;
            }
            SaslStep::Check(_) => panic!("there is no password"),
        };
    }
    panic!("the exchange has no end");
}
