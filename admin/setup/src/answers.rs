//! Validation of the values entered during setup. Each error explains what is expected.

use std::net::IpAddr;

use mailrook_config::{self, ListenConfig};
use mailrook_sasl::Password;
use mailrook_types::{Address, Domain};

/// Minimum password length, as required by NIST SP 800-63B §5.1.1.2.
const PASSWORD_CHARS_MIN: usize = 8;

/// Minimum number of distinct characters in a password; fewer indicate a repeating pattern.
const PASSWORD_KINDS_MIN: usize = 4;

/// Common passwords that would pass the length check.
const PASSWORDS_GUESSED: [&str; 16] = [
    "password",
    "passw0rd",
    "password1",
    "password123",
    "12345678",
    "123456789",
    "1234567890",
    "qwertyui",
    "qwertyuiop",
    "qwerty123",
    "iloveyou",
    "sunshine",
    "princess",
    "letmein1",
    "changeme",
    "mailrook",
];

/// Error for an answer that is not accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidAnswer {
    /// Message that explains what is expected.
    pub why: String,
    /// Suggested correction of the input.
    pub meant: Option<String>,
}

impl InvalidAnswer {
    /// An error without a suggested correction.
    pub fn new(why: impl Into<String>) -> InvalidAnswer {
        InvalidAnswer { why: why.into(), meant: None }
    }

    fn meaning(self, meant: &str) -> InvalidAnswer {
        InvalidAnswer { meant: Some(meant.to_owned()), ..self }
    }
}

/// Parses a server's host name.
pub fn host_name(text: &str) -> Result<Domain, InvalidAnswer> {
    let name = dns_name(text, "mail.example.org")?;
    let is_own = name.as_str() == "localhost.localdomain" || name.as_str().ends_with(".localhost");
    if is_own {
        return Err(InvalidAnswer::new(format!(
            "{name} is a loopback name; enter this machine's public DNS name, such as mail.example.org"
        )));
    }
    Ok(name)
}

/// Parses a mail domain.
pub fn mail_domain(text: &str) -> Result<Domain, InvalidAnswer> {
    dns_name(text, "example.org")
}

fn dns_name(text: &str, example: &str) -> Result<Domain, InvalidAnswer> {
    let text = text.trim();
    if text.is_empty() {
        return Err(InvalidAnswer::new(format!("a name is required, such as {example}")));
    }
    let bare = text.trim_start_matches('[').trim_end_matches(']');
    if bare.parse::<IpAddr>().is_ok() {
        return Err(InvalidAnswer::new(format!(
            "{text} is an IP address; enter a DNS name, such as {example}"
        )));
    }
    if let Some((_, after)) = text.rsplit_once('@') {
        let wrong = InvalidAnswer::new(format!(
            "{text} is a mail address; enter only the part after the @"
        ));
        return Err(match Domain::parse(after) {
            Ok(domain) => wrong.meaning(domain.as_str()),
            Err(_) => wrong,
        });
    }
    let plain = text.trim_end_matches('.').to_lowercase();
    let Ok(name) = Domain::parse(&plain) else {
        return Err(InvalidAnswer::new(format!(
            "{text:?} is not a valid DNS name; use letters, digits, hyphens and dots, as in {example}"
        )));
    };
    if !plain.contains('.') {
        return Err(InvalidAnswer::new(format!(
            "{plain} has no dot; enter a fully qualified name, such as {example}"
        )));
    }
    if plain != text {
        let why = format!("enter {text} as {plain}, in lower case and without a trailing dot");
        return Err(InvalidAnswer::new(why).meaning(&plain));
    }
    Ok(name)
}

/// Parses the first account: an address in `domain`, or just its local part.
pub fn account(text: &str, domain: &Domain) -> Result<Address, InvalidAnswer> {
    let text = text.trim();
    if text.is_empty() {
        return Err(InvalidAnswer::new(format!("an address is required, such as alice@{domain}")));
    }
    let whole = match text.contains('@') {
        true => text.to_owned(),
        false => format!("{text}@{domain}"),
    };
    let address = Address::parse(&whole).map_err(|error| {
        InvalidAnswer::new(format!(
            "{whole:?} is not a valid mail address ({error}); enter one such as alice@{domain}"
        ))
    })?;
    if address.domain != *domain {
        let right = format!("{}@{domain}", address.local);
        let why = format!(
            "{address} is not in {domain}; enter {right}, or choose {} as the domain",
            address.domain
        );
        return Err(InvalidAnswer::new(why).meaning(&right));
    }
    Ok(address)
}

/// Extracts the domain from an account's address, for use when no domain was given.
pub fn domain_of_account(text: &str) -> Option<Domain> {
    let (_, domain) = text.trim().rsplit_once('@')?;
    mail_domain(&domain.to_lowercase()).ok()
}

/// Refuses passwords that are easy to guess.
pub fn password(text: &str, account: &Address) -> Result<(), InvalidAnswer> {
    const REMEDY: &str = "choose a longer one, or use --generate";
    let wrong = |what: &str| Err(InvalidAnswer::new(format!("the password {what}; {REMEDY}")));
    if text.is_empty() {
        return wrong("is empty");
    }
    if let Err(error) = Password::prepare(text.as_bytes()) {
        return Err(InvalidAnswer::new(format!(
            "the password cannot be used ({error}); use letters, digits and punctuation found on every keyboard"
        )));
    }
    let count = text.chars().count();
    if count < PASSWORD_CHARS_MIN {
        return wrong(&format!(
            "has {count} characters, but at least {PASSWORD_CHARS_MIN} are required"
        ));
    }
    let lower = text.to_lowercase();
    let own = account.to_string().to_lowercase();
    let kinds: std::collections::BTreeSet<char> = lower.chars().collect();
    if own.contains(&lower) || PASSWORDS_GUESSED.contains(&lower.as_str()) {
        return wrong("is too easy to guess");
    }
    if kinds.len() < PASSWORD_KINDS_MIN {
        return wrong("repeats the same characters");
    }
    Ok(())
}

/// Address for a service: `SERVICE=ADDRESS`, or `SERVICE=none`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceAddress {
    /// Name of the service in `[listen]`.
    pub service: &'static str,
    /// `None` turns the service off.
    pub address: Option<mailrook_config::ListenAddress>,
}

impl ServiceAddress {
    /// Parses the value of `--listen`.
    pub fn parse(text: &str) -> Result<ServiceAddress, String> {
        let services = crate::SERVICES;
        let (name, address) = text
            .split_once('=')
            .ok_or("expected SERVICE=ADDRESS, such as smtp=192.0.2.1:25 or smtp=none")?;
        let service = services.into_iter().find(|service| *service == name);
        let service = service.ok_or_else(|| {
            format!("unknown service {name:?}; expected one of: {}", services.join(", "))
        })?;
        let address = match address {
            "none" => None,
            address => Some(mailrook_config::ListenAddress::parse(address)?),
        };
        Ok(ServiceAddress { service, address })
    }

    /// Groups the addresses by service.
    pub fn gathered(
        all: &[ServiceAddress],
    ) -> Vec<(&'static str, Vec<mailrook_config::ListenAddress>)> {
        let mut gathered: Vec<(&'static str, Vec<mailrook_config::ListenAddress>)> = Vec::new();
        for one in all {
            let at = gathered.iter().position(|(name, _)| *name == one.service);
            let at = at.unwrap_or_else(|| {
                gathered.push((one.service, Vec::new()));
                gathered.len() - 1
            });
            gathered[at].1.extend(one.address.clone());
        }
        gathered
    }

    /// True if the configuration has exactly these listen addresses for the given services.
    pub fn are_in(all: &[ServiceAddress], listen: &ListenConfig) -> bool {
        let services = listen.services();
        ServiceAddress::gathered(all).iter().all(|(name, wanted)| {
            services.iter().any(|(service, addresses)| service == name && *addresses == wanted)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn why<T: std::fmt::Debug>(answer: Result<T, InvalidAnswer>) -> String {
        answer.unwrap_err().why
    }

    #[test]
    fn a_name_is_taken_as_the_dns_has_it() {
        assert_eq!(host_name(" mail.example.org ").unwrap().as_str(), "mail.example.org");
        assert_eq!(mail_domain("bücher.example").unwrap().as_str(), "xn--bcher-kva.example");
        for (text, right) in [
            ("Example.ORG", "example.org"),
            ("example.org.", "example.org"),
            ("alice@example.org", "example.org"),
        ] {
            assert_eq!(mail_domain(text).unwrap_err().meant.as_deref(), Some(right), "{text}");
        }
        for (text, said) in [
            ("", "a name is required"),
            ("mail", "has no dot"),
            ("192.0.2.1", "is an IP address"),
            ("[192.0.2.1]", "is an IP address"),
            ("2001:db8::1", "is an IP address"),
            ("exa mple.org", "is not a valid DNS name"),
            ("https://example.org/", "is not a valid DNS name"),
            ("a..example.org", "is not a valid DNS name"),
        ] {
            let why = why(mail_domain(text));
            assert!(why.contains(said) && why.contains("example.org"), "{text}: {why}");
        }
        assert!(why(host_name("localhost.localdomain")).contains("is a loopback name"));
    }

    #[test]
    fn an_account_is_in_its_domain() {
        let domain = Domain::parse("example.org").unwrap();
        assert_eq!(account("alice", &domain).unwrap().to_string(), "alice@example.org");
        assert_eq!(account("alice@example.org", &domain).unwrap().to_string(), "alice@example.org");
        let other = account("alice@example.net", &domain).unwrap_err();
        assert_eq!(other.meant.as_deref(), Some("alice@example.org"));
        assert!(why(account("a b", &domain)).contains("is not a valid mail address"));
        for text in ["alice@example.org", "alice@Example.ORG"] {
            assert_eq!(domain_of_account(text).as_ref(), Some(&domain));
            assert_eq!(account(text, &domain).unwrap().to_string(), "alice@example.org");
        }
        assert_eq!(domain_of_account("alice"), None);
    }

    #[test]
    fn a_password_is_not_guessed() {
        let alice = Address::parse("alice.smith@example.org").unwrap();
        for (text, said) in [
            ("", "is empty"),
            ("s3cr3t", "has 6 characters"),
            ("Password1", "too easy to guess"),
            ("alice.smith", "too easy to guess"),
            ("example.org", "too easy to guess"),
            ("abababab", "repeats"),
            ("tab\there!", "cannot be used"),
        ] {
            let why = why(password(text, &alice));
            assert!(why.contains(said), "{text}: {why}");
            assert!(!why.contains('\n'), "{why}");
        }
        assert_eq!(password("correct horse", &alice), Ok(()));
        assert_eq!(password("äöüß-1234", &alice), Ok(()));
    }

    #[test]
    fn services_are_moved_or_switched_off() {
        let read = |text| ServiceAddress::parse(text).unwrap();
        let all = [read("smtp=127.0.0.1:2525"), read("smtp=[::1]:2525"), read("pop3=none")];
        let gathered = ServiceAddress::gathered(&all);
        assert_eq!(gathered.len(), 2);
        assert_eq!((gathered[0].0, gathered[0].1.len()), ("smtp", 2));
        assert_eq!(gathered[1], ("pop3", Vec::new()));
        assert!(ServiceAddress::parse("smpt=none").unwrap_err().contains("submissions"));
        assert!(ServiceAddress::parse("smtp").is_err());
        assert!(ServiceAddress::parse("smtp=25").is_err());
    }
}
