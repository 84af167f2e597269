//! Senders and recipients: addresses and `@domain` match exactly, other text as a substring.

use mailrook_rules::MailboxPattern;

use super::*;

/// Delivers a message whose subject is `label`.
async fn deliver_field(server: &Server, label: &str, name: &str, value: &str) {
    let text = format!("Subject: {label}\r\n{name}: {value}\r\n\r\n{name}: ann@x.test\r\n");
    deliver(server, (ANN, "INBOX"), 1, "", &text).await;
}

async fn labels(server: &Server, criterion: &str, text: &str) -> String {
    let messages = found(server, json!({criterion: text})).await;
    Vec::from_iter(messages.into_iter().map(|message| message.subject)).join(" ")
}

#[tokio::test]
async fn addresses_and_domains_match_as_in_access_rules() {
    let server = site().await;
    let (mut addresses, mut patterns) = (Vec::new(), Vec::new());
    for domain in [
        "supplier.ex",
        "Supplier.EXAMPLE",
        "mail.supplier.ex",
        "supplier.ex.test",
        "mail_out.test",
        "bücher.test",
        "xn--bcher-kva.test",
        "[192.0.2.1]",
    ] {
        patterns.push(format!("@{domain}"));
        for local in ["ann", "\"ANN\"", "joann", "jo.ann", "ann+a", "ann+", "Änn"] {
            addresses.push(format!("{local}@{domain}"));
        }
    }
    for (at, address) in addresses.iter().enumerate() {
        deliver_field(&server, &at.to_string(), "From", address).await;
    }
    for text in patterns.iter().chain(&addresses) {
        let pattern = MailboxPattern::parse(text).unwrap();
        let matching = (0..addresses.len()).filter(|at| {
            let address = Address::parse_lenient(&addresses[*at]).unwrap();
            MailboxPattern::matching(&address).contains(&pattern)
        });
        let expected = Vec::from_iter(matching.map(|at| at.to_string())).join(" ");
        assert_eq!(labels(&server, "from", text).await, expected, "{text}");
    }
}

#[tokio::test]
async fn only_the_addresses_of_a_field_match_exactly() {
    for (criterion, name) in [("from", "From"), ("to", "To"), ("to", "Cc"), ("to", "Bcc")] {
        let server = site().await;
        let repeated = format!("eve@y.test\r\n{name}: ann@x.test");
        for (label, value) in [
            ("second", "eve@y.test,\r\n Ann <ann@x.test>"),
            ("member", "Team: eve@y.test, ann@x.test;"),
            ("repeated", repeated.as_str()),
            ("unclosed", "Ann <ann@x.test."),
            ("obsolete", "<@relay.test:ann (Ann) @ x . test>"),
            ("longer", "joann@x.test"),
            ("name", "\"ann@x.test\" <eve@y.test>"),
            ("unquoted", "ann@x.test <eve@y.test>"),
            ("comment", "eve@y.test (ann@x.test)"),
            ("group", "\"ann@x.test\": eve@y.test, joe@y.test;"),
            ("local", "\"ann@x.test\"@y.test"),
        ] {
            deliver_field(&server, label, name, value).await;
        }
        for (text, expected) in [
            ("<ann@x.test>", "second member repeated unclosed obsolete"),
            ("@x.test", "second member repeated unclosed obsolete longer"),
            ("@x.tes", ""),
            ("oann@", "longer"),
            ("Team", "member"),
        ] {
            let found = labels(&server, criterion, text).await;
            assert_eq!(found, expected, "{name}: {text}");
        }
    }
}

#[tokio::test]
async fn recipient_is_found_beyond_the_stored_envelope() {
    let server = site().await;
    let name = "n".repeat(60);
    let others = Vec::from_iter((0..5000).map(|at| format!("{name} <user{at}@y.test>,\r\n ")));
    for last in ["ann", "joann"] {
        let list = format!("{}{last}@x.test", others.concat());
        deliver_field(&server, last, "To", &list).await;
    }
    assert_eq!(labels(&server, "to", "ann@x.test").await, "ann");
}
