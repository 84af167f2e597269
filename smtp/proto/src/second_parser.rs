//! Differential tests against Stalwart's `smtp-proto`: both parsers must interpret generated
//! commands in the same way.
//!
//! `smtp-proto` rejects addresses without a domain and ORCPT address types other than `rfc822`
//! (RFC 3461 §4.2), and accepts domains with characters that RFC 5321 §4.1.2 excludes. Invalid
//! commands are therefore compared only if both parsers accept them.

use proptest::{
    prelude::*,
    test_runner::{Config, RngAlgorithm, TestRng, TestRunner},
};
use smtp_proto::Request;

use crate::{
    BodyType, ForwardPath, RetParameter,
    command::{self, ClientCommand},
};

/// Runs a property test with deterministic inputs. A short run takes a quarter of the cases.
fn run(cases: u32, lines: impl Strategy<Value = String>, test: impl Fn(&str)) {
    let is_long = std::env::var_os("MAILROOK_LONG").is_some();
    let config = Config {
        cases: if is_long { cases } else { cases / 4 },
        failure_persistence: None,
        ..Config::default()
    };
    let rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let result = TestRunner::new_with_rng(config, rng).run(&lines, |line| {
        test(&line);
        Ok(())
    });
    if let Err(error) = result {
        panic!("{error}");
    }
}

/// Our parser's interpretation of a command, or `None` if it rejects the command.
fn ours(line: &str) -> Option<String> {
    Some(match command::parse(line).ok()? {
        ClientCommand::Hello(verb, name) => format!("{verb:?} {}", name.as_str()).to_lowercase(),
        ClientCommand::Mail(mail) => {
            let address = match (&mail.local, &mail.reverse_path) {
                (Some(local), _) => local.as_str().to_owned(),
                (None, mailrook_types::ReversePath::Null) => String::new(),
                (None, mailrook_types::ReversePath::Address(address)) => {
                    format!("{}@{}", address.local.as_str(), address.domain)
                }
            };
            let flags = [
                (mail.body == Some(BodyType::SevenBit), "7bit"),
                (mail.body == Some(BodyType::EightBitMime), "8bitmime"),
                (mail.body == Some(BodyType::BinaryMime), "binarymime"),
                (mail.ret == Some(RetParameter::Full), "full"),
                (mail.ret == Some(RetParameter::Headers), "hdrs"),
                (mail.smtputf8, "smtputf8"),
                (mail.require_tls, "requiretls"),
            ];
            let flags = flags.iter().filter(|(on, _)| *on).map(|(_, name)| *name);
            let flags: Vec<&str> = flags.collect();
            let (size, envid) = (mail.size.unwrap_or_default(), mail.envid.unwrap_or_default());
            format!("mail {} {flags:?} {size} {envid}", address.to_lowercase())
        }
        ClientCommand::Rcpt(rcpt) => {
            let address = match &rcpt.path {
                ForwardPath::Postmaster => String::new(),
                ForwardPath::Local(local) => local.as_str().to_owned(),
                ForwardPath::Address(address) => {
                    format!("{}@{}", address.local.as_str(), address.domain)
                }
            };
            let notify = rcpt.notify.map_or_else(String::new, |notify| {
                format!("{} {} {}", notify.success, notify.failure, notify.delay)
            });
            let original = rcpt.original.map(|original| original.address);
            format!("rcpt {} {notify} {}", address.to_lowercase(), original.unwrap_or_default())
        }
        ClientCommand::Bdat { octets, last } => format!("bdat {octets} {last}"),
        ClientCommand::Auth { mechanism, .. } => match mechanism.as_str() {
            "PLAIN" | "LOGIN" | "SCRAM-SHA-256" => format!("auth {mechanism}"),
            _ => "auth another".to_owned(),
        },
        other => format!("{other:?}").to_lowercase(),
    })
}

/// The second parser's interpretation of a command, or `None` if it rejects the command.
fn theirs(line: &str) -> Option<String> {
    use smtp_proto as theirs;
    let line = format!("{line}\r\n");
    Some(match Request::parse(&mut line.as_bytes().iter()).ok()? {
        Request::Ehlo { host } => format!("ehlo {host}").to_lowercase(),
        Request::Lhlo { host } => format!("lhlo {host}").to_lowercase(),
        Request::Helo { host } => format!("helo {host}").to_lowercase(),
        Request::Mail { from } => {
            let flags = [
                (theirs::MAIL_BODY_7BIT, "7bit"),
                (theirs::MAIL_BODY_8BITMIME, "8bitmime"),
                (theirs::MAIL_BODY_BINARYMIME, "binarymime"),
                (theirs::MAIL_RET_FULL, "full"),
                (theirs::MAIL_RET_HDRS, "hdrs"),
                (theirs::MAIL_SMTPUTF8, "smtputf8"),
                (theirs::MAIL_REQUIRETLS, "requiretls"),
            ];
            let flags = flags.iter().filter(|(flag, _)| from.flags & flag != 0);
            let flags: Vec<&str> = flags.map(|(_, name)| *name).collect();
            let envid = from.env_id.unwrap_or_default();
            format!("mail {} {flags:?} {} {envid}", from.address.to_lowercase(), from.size)
        }
        Request::Rcpt { to } => {
            let has = |flag: u64| to.flags & flag != 0;
            let notify = [
                theirs::RCPT_NOTIFY_SUCCESS,
                theirs::RCPT_NOTIFY_FAILURE,
                theirs::RCPT_NOTIFY_DELAY,
            ]
            .map(has);
            let is_given = notify.contains(&true) || has(theirs::RCPT_NOTIFY_NEVER);
            let notify = match is_given {
                true => notify.map(|on| on.to_string()).join(" "),
                false => String::new(),
            };
            let original = to.orcpt.unwrap_or_default();
            format!("rcpt {} {notify} {original}", to.address.to_lowercase())
        }
        Request::Bdat { chunk_size, is_last } => format!("bdat {chunk_size} {is_last}"),
        Request::Auth { mechanism, .. } => format!(
            "auth {}",
            match mechanism {
                theirs::AUTH_PLAIN => "PLAIN",
                theirs::AUTH_LOGIN => "LOGIN",
                theirs::AUTH_SCRAM_SHA_256 => "SCRAM-SHA-256",
                _ => "another",
            }
        ),
        other => other.name().to_lowercase(),
    })
}

/// Generates a keyword in varying case.
fn keyword(word: &'static str) -> impl Strategy<Value = String> {
    any::<bool>().prop_map(move |lower| match lower {
        true => word.to_lowercase(),
        false => word.to_owned(),
    })
}

/// Mailbox of RFC 5321 §4.1.2, with a domain name.
fn mailbox() -> impl Strategy<Value = String> {
    let atom = "[a-zA-Z0-9!#$%&'*+/=?^_`{|}~-]{1,8}";
    let local = prop_oneof![
        4 => atom.prop_map(|atom: String| atom),
        2 => (atom, atom).prop_map(|(first, second)| format!("{first}.{second}")),
        1 => r#"[a-z .,@<>:]{1,8}"#.prop_map(|text| format!("\"{text}\"")),
        1 => "[a-z]{1,4}".prop_map(|text| format!(r#""{text}\"{text}\\{text}""#)),
    ];
    (local, "[a-z][a-z0-9]{0,6}(-[a-z0-9]{1,4})?(\\.[a-z]{2,5}){1,2}")
        .prop_map(|(local, domain)| format!("{local}@{domain}"))
}

fn path() -> impl Strategy<Value = String> {
    let route = prop_oneof![
        6 => Just(""),
        1 => Just("@relay.test:"),
        1 => Just("@a.test,@b.test:"),
    ];
    (route, mailbox()).prop_map(|(route, mailbox)| format!("<{route}{mailbox}>"))
}

fn mail() -> impl Strategy<Value = String> {
    let parameter = [
        "(SIZE|size)=[0-9]{1,12}",
        "BODY=(7BIT|8BITMIME|BINARYMIME|8bitmime)",
        "SMTPUTF8",
        "RET=(FULL|HDRS|full)",
        "ENVID=[a-zA-Z0-9.-]{1,20}(\\+2B|\\+3D)?",
        "REQUIRETLS",
    ];
    let parameters = proptest::sample::subsequence(parameter.to_vec(), 0..=parameter.len());
    let parameters = parameters.prop_shuffle().prop_flat_map(|patterns| {
        let values: Vec<_> = patterns
            .into_iter()
            .map(|pattern| proptest::string::string_regex(pattern).unwrap())
            .collect();
        values
    });
    let from = prop_oneof![6 => path(), 1 => Just("<>".to_owned())];
    (keyword("MAIL FROM:"), from, parameters).prop_map(|(verb, from, parameters)| {
        let parameters = parameters.iter().map(|parameter| format!(" {parameter}"));
        format!("{verb}{from}{}", parameters.collect::<String>())
    })
}

fn rcpt() -> impl Strategy<Value = String> {
    let notify =
        "( NOTIFY=(NEVER|SUCCESS|FAILURE|DELAY|SUCCESS,FAILURE|DELAY,SUCCESS|failure,delay))?";
    let original = "( ORCPT=rfc822;[a-z0-9]{1,8}(\\+2B[a-z]{1,3})?@[a-z]{1,8}\\.test)?";
    let to = prop_oneof![8 => path(), 1 => Just("<Postmaster>".to_owned())];
    (keyword("RCPT TO:"), to, notify, original)
        .prop_map(|(verb, to, notify, original)| format!("{verb}{to}{notify}{original}"))
}

fn other() -> impl Strategy<Value = String> {
    let pattern = "(EHLO|HELO|LHLO|ehlo) [a-z0-9]{1,9}(\\.[a-z]{2,4}){0,2}|(EHLO|HELO) \\[192\\.0\\.2\\.[1-9]\\]\
        |DATA|data|RSET|QUIT|NOOP|NOOP [a-z]{1,5}|HELP|HELP [a-z]{1,5}|VRFY [a-z]{1,9}|EXPN [a-z]{1,9}|STARTTLS\
        |BDAT [0-9]{1,9}|BDAT [0-9]{1,9} (LAST|last)|AUTH (PLAIN|LOGIN|plain|SCRAM-SHA-256)( AGEAYg==| =)?";
    proptest::string::string_regex(pattern).unwrap()
}

#[test]
fn valid_commands_have_the_same_meaning() {
    run(3000, prop_oneof![3 => mail(), 3 => rcpt(), 2 => other()], |line| {
        let (ours, theirs) = (ours(line), theirs(line));
        assert!(ours.is_some(), "{line:?} is refused");
        assert_eq!(ours, theirs, "{line:?}");
    });
}

/// Changes one character of a valid command.
fn damaged() -> impl Strategy<Value = String> {
    let line = prop_oneof![3 => mail(), 3 => rcpt(), 2 => other()];
    (line, any::<proptest::sample::Index>(), "[ -~]?", any::<bool>()).prop_map(
        |(mut line, at, text, replaces)| {
            let at = at.index(line.len());
            line.replace_range(at..at + usize::from(replaces), &text);
            line
        },
    )
}

#[test]
fn damaged_commands_have_the_same_meaning_if_both_accept_them() {
    run(6000, damaged(), |line| {
        if let (Some(ours), Some(theirs)) = (ours(line), theirs(line)) {
            // RFC 5321 §4.1.4: an invalid HELO name is no reason to reject mail. Our parser
            // replaces characters that are unsafe in a header.
            let mut greetings = ["ehlo ", "helo ", "lhlo "].into_iter();
            if !greetings.any(|greeting| ours.starts_with(greeting)) {
                assert_eq!(ours, theirs, "{line:?}");
            }
        }
    });
}

/// Checks the reasons that docs/design/code.md gives for our own reply parser. Replace that parser
/// once none of them applies.
#[test]
fn smtp_proto_loses_details_of_replies() {
    let parse = |reply: &str| {
        let mut receiver = smtp_proto::response::parser::ResponseReceiver::default();
        receiver.parse(&mut reply.as_bytes().iter())
    };
    assert_eq!(parse("550 5.7.708 denied\r\n").unwrap().esc, [5, 7, 255]);
    assert_eq!(parse("250-fine\r\n550 no\r\n").unwrap().code, 250);
    let long = format!("550-{}\r\n", "x".repeat(500)).repeat(10) + "550 no\r\n";
    assert!(parse(&long).is_err());
}
