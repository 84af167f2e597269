//! Content rules, on mail from an authenticated stranger.

use std::time::Duration;

use mailrook_config::GreylistScopeConfig;
use mailrook_directory::display_name::DisplayName;
use mailrook_dns::DnsName;
use mailrook_shared_state::policies;
use mailrook_store_api::{
    AccountDirectory,
    meta::{MetaCommand, NewAccount},
};
use mailrook_types::{Address, Domain};

use super::rig::{Front, GOOD, Rig};
use crate::ReputationSubject;

const GTUBE: &str = "XJS*C4JDBQADN1.NSBN3*2IDNEN*GTUBE-STANDARD-ANTI-UBE-TEST-EMAIL*C.34X";
const HTML: &str = "Content-Type: text/html";
const FREEMAIL: &str = "Reply-To: b@gmail.com";

/// Delivers a message, adding the usual fields that `header` lacks. Returns its mailbox and rules.
async fn deliver(front: &Front, header: &str, body: &str) -> String {
    let mut fields: Vec<&str> = header.lines().collect();
    for usual in
        ["From: a@good.test", "To: user@example.test", "Date: Fri, 18 Dec 2026 12:00:00 +0000"]
    {
        if !fields.iter().any(|field| field.starts_with(&usual[..3])) {
            fields.push(usual);
        }
    }
    let message = format!("{}\n\n{body}", fields.join("\n"));
    let reply = front.send(GOOD, "a@good.test", &message).await;
    assert!(reply.starts_with("250"), "{reply}");
    let (mailbox, added) = match front.mail("Junk").await.pop() {
        Some(added) => ("Junk", added),
        None => ("INBOX", front.mail("INBOX").await.pop().unwrap()),
    };
    let added = added.replace(",\r\n\t", ",");
    let (_, rules) = added.split_once("tests=").unwrap();
    format!("{mailbox} {}", rules.split_whitespace().next().unwrap())
}

async fn check(header: &str, body: &str, expected: &str) {
    let rig = Rig::new().await;
    let front = rig.front_with(|settings| settings.greylist = GreylistScopeConfig::Never);
    assert_eq!(deliver(&front, header, body).await, expected, "{header}\n{body}");
}

async fn add_person(rig: &Rig, address: &str, name: &str) {
    let directory: &dyn AccountDirectory = &rig.twin;
    let address = Address::parse(address).unwrap();
    let add = MetaCommand::AddAccount(NewAccount {
        address: address.clone(),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    });
    directory.command(add).await.unwrap();
    let account = directory.account_by_address(&address).await.unwrap();
    let change = DisplayName::change(account.unwrap().id, DisplayName::sanitize(name).as_ref());
    policies::change(directory, vec![change]).await.unwrap().unwrap();
}

#[tokio::test]
async fn gtube_is_spam() {
    check("", GTUBE, "Junk GTUBE=1000.0").await;
    check(HTML, &format!("<p>{GTUBE}</p>"), "Junk GTUBE=1000.0").await;
}

#[tokio::test]
async fn recipient_in_a_fragment_is_found_in_any_encoding() {
    for fragment in [
        "User@Example.test",
        "/user@example.test",
        "user%40example%2Etest",
        "dXNlckBleGFtcGxlLnRlc3Q=",
        "eHVzZXJAZXhhbXBsZS50ZXN0",
    ] {
        let url = format!("https://evil.test/a#{fragment}");
        let expected = "INBOX LINK_HAS_RECIPIENT=4.5";
        check("", &url, expected).await;
        check(HTML, &format!("<img src=x><a href='{url}'>Go</a>"), expected).await;
    }
}

#[tokio::test]
async fn link_label_with_our_domain_scores() {
    for body in [
        "<a href='https://evil.test'>https://<b>mail.example.test</b>/login</a>",
        "<a href='https://example.test@evil.test/'>example.test",
    ] {
        check(HTML, body, "INBOX LINK_SHOWS_OUR_DOMAIN=3.0").await;
    }
}

#[tokio::test]
async fn risky_attachments_score_by_type() {
    for (name, rules) in [
        ("invoice.PDF.exe.", "RISKY_ATTACHMENT=4.5"),
        ("=?utf-8?q?setup=2Eexe?=", "RISKY_ATTACHMENT=3.5"),
        ("report.html", "RISKY_ATTACHMENT=2.5"),
        ("ATT00001.htm", "none"),
        ("source.tar.gz", "none"),
    ] {
        let body = format!("--b\nContent-Disposition: attachment; filename=\"{name}\"\n\nx\n--b--");
        let header = "MIME-Version: 1.0\nContent-Type: multipart/mixed; boundary=b";
        check(header, &body, &format!("INBOX {rules}")).await;
    }
}

#[tokio::test]
async fn imitations_of_our_domain_score() {
    let header = "From: \"Example.test Support\" <a@good.test>";
    check(header, "x", "INBOX FROM_NAME_OUR_DOMAIN=3.5").await;
    for domain in [
        "examp1e.test",
        "exarnple.test",
        "exampel.test",
        "xn--xample-2of.test",
        "example.test.evil.test",
    ] {
        check(&format!("From: a@{domain}"), "x", "INBOX FROM_LOOKALIKE_DOMAIN=1.5").await;
    }
}

#[tokio::test]
async fn corroborated_match_is_spam() {
    check(FREEMAIL, "x", "INBOX REPLY_TO_FREEMAIL=3.0").await;
    for (field, body, rule) in [
        ("To: undisclosed-recipients:;", "x", "UNDISCLOSED_RECIPIENTS"),
        ("Subject: Hello", "You get $4,500,000", "LARGE_SUM"),
        ("X-Priority: 1", "x", "URGENT"),
        ("Subject: Business Proposal", "x", "FRAUD_PHRASE"),
        ("List-Id: <l.good.test>\nTo: friends:;", "x", "UNDISCLOSED_RECIPIENTS"),
    ] {
        check(field, body, "INBOX none").await;
        let expected = format!("Junk REPLY_TO_FREEMAIL=3.0,{rule}=2.0");
        check(&format!("{FREEMAIL}\n{field}"), body, &expected).await;
    }
    for (start, rule) in [
        ("Dear user@example.test, see https://evil.test", "RECIPIENT_QUOTED"),
        ("https://x.pages.dev", "LINK_SHARED_HOSTING"),
    ] {
        let expected = format!("Junk LINK_HAS_RECIPIENT=4.5,{rule}=2.0");
        check("", &format!("{start}/#user@example.test"), &expected).await;
    }
}

#[tokio::test]
async fn lists_forms_and_trackers_score_little() {
    let tracked = "<a href='https://esp.test/click/1'>example.test</a>";
    for (header, body, rules) in [
        ("List-Id: <l.good.test>\nReply-To: b@gmail.com", "a million", "REPLY_TO_FREEMAIL=1.0"),
        ("From: \"b@example.test via Docs\" <a@good.test>", "x", "none"),
        ("From: \"myexample.test\" <a@good.test>", "x", "none"),
        ("Reply-To: A@gmail.com", "x", "none"),
        ("", "https://esp.test/?to=user@example.test#top", "none"),
        (HTML, "<a href=//esp.test>Hi</a> example.test", "none"),
        (HTML, "<a href=//www.example.test>example.test</a>", "none"),
        (HTML, tracked, "LINK_SHOWS_OUR_DOMAIN=1.0"),
        (
            "",
            "Sent to user@example.test https://esp.test/unsubscribe#user@example.test",
            "LINK_HAS_RECIPIENT=1.0",
        ),
        (
            "From: \"example.test\" <a@good.test>\nReply-To: b@gmail.com\nX-Priority: 1",
            "b@gmail.com offers 300,000",
            "REPLY_TO_FREEMAIL=1.0,FROM_NAME_OUR_DOMAIN=1.0",
        ),
    ] {
        check(header, body, &format!("INBOX {rules}")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn colleague_is_a_person_in_the_recipients_domain() {
    let rig = Rig::new().await;
    let front = rig.front();
    assert_eq!(deliver(&front, "", "x").await, "INBOX none");
    let directory: &dyn AccountDirectory = &rig.twin;
    let add = MetaCommand::AddDomain(Domain::parse("other.test").unwrap());
    directory.command(add).await.unwrap();
    add_person(&rig, "zoe@example.test", "Zoë Stone").await;
    add_person(&rig, "help@example.test", "Support").await;
    add_person(&rig, "bob@other.test", "Bob Miller").await;
    tokio::time::advance(Duration::from_secs(1)).await;
    for (name, is_colleague) in [
        ("\"STONE, Zoe M.\"", true),
        ("=?utf-8?q?Z=D0=BEe_Stone?=", true),
        ("\"Zoe Stone (via Docs)\"", false),
        ("Support", false),
        ("Bob Miller", false),
    ] {
        let result = deliver(&front, &format!("From: {name} <a@good.test>"), "x").await;
        assert_eq!(result.contains("FROM_NAME_COLLEAGUE"), is_colleague, "{name}");
    }
}

#[tokio::test]
async fn sender_cannot_supply_the_explanation() {
    let rig = Rig::new().await;
    let front = rig.front();
    let forged = "x-spam-status: No, tests=FORGED=-9.0";
    assert_eq!(deliver(&front, forged, "x").await, "INBOX none");
    let (_, message) = front.texts("INBOX").await.remove(0);
    assert!(!message.contains("FORGED"), "{message}");
}

#[tokio::test]
async fn gtube_to_the_postmaster_is_spam() {
    let rig = Rig::new().await;
    let front = rig.front_with(|settings| settings.greylist = GreylistScopeConfig::Never);
    let message = format!("From: a@good.test\n\n{GTUBE}");
    front.send_to(GOOD, "a@good.test", "postmaster@example.test", &message).await;
    assert_eq!(front.mail("Junk").await.len(), 1);
}

#[tokio::test]
async fn forwarded_phishing_has_the_original_recipient() {
    let link = "https://evil.test/#me@old.test";
    check("To: me@old.test", link, "INBOX LINK_HAS_RECIPIENT=4.5").await;
}

#[tokio::test]
async fn reputation_excuses_a_list_but_no_fraud() {
    let rig = Rig::new().await;
    add_person(&rig, "zoe@example.test", "Zoe Stone").await;
    let front = rig.front();
    let post = "From: Zoe Stone <a@good.test>\nList-Id: <l.good.test>";
    assert_eq!(deliver(&front, post, "x").await, "INBOX FROM_NAME_COLLEAGUE=1.5");
    let reputation = front.filter.reputation();
    let domain = ReputationSubject::Domain(DnsName::parse("good.test").unwrap());
    reputation.record_message(vec![domain; 10], false);
    reputation.sync().await;
    assert_eq!(deliver(&front, post, "y").await, "INBOX GOOD_REPUTATION=-1.0");
    let expected = "Junk REPLY_TO_FREEMAIL=3.0,LARGE_SUM=2.0";
    assert_eq!(deliver(&front, FREEMAIL, "a million").await, expected);
}

#[tokio::test(start_paused = true)]
async fn new_alias_domain_has_colleagues_within_seconds() {
    let rig = Rig::new().await;
    add_person(&rig, "zoe@example.test", "Zoe Stone").await;
    let front = rig.front_with(|settings| settings.greylist = GreylistScopeConfig::Never);
    deliver(&front, "", "x").await;
    let directory: &dyn AccountDirectory = &rig.twin;
    let add = MetaCommand::AddDomainAlias {
        alias: Domain::parse("other.test").unwrap(),
        primary: Domain::parse("example.test").unwrap(),
    };
    directory.command(add).await.unwrap();
    tokio::time::advance(Duration::from_secs(3)).await;
    let message = "From: Zoe Stone <a@good.test>\n\nx";
    front.send_to(GOOD, "a@good.test", "user@other.test", message).await;
    assert!(front.mail("INBOX").await[1].contains("FROM_NAME_COLLEAGUE"));
}

#[tokio::test]
async fn link_to_the_senders_own_domain_is_no_excuse() {
    for (path, label, expected) in [
        (
            "#user@example.test",
            "https://example.test/login",
            "Junk LINK_HAS_RECIPIENT=4.5,LINK_SHOWS_OUR_DOMAIN=3.0",
        ),
        (
            "#user@example.test",
            "Mail for user@example.test",
            "Junk LINK_HAS_RECIPIENT=4.5,RECIPIENT_QUOTED=2.0",
        ),
        ("#email=user@example.test", "Confirm user@example.test", "INBOX LINK_HAS_RECIPIENT=4.5"),
        ("#/reset?email=user@example.test", "Reset", "INBOX LINK_HAS_RECIPIENT=1.0"),
        ("monitor", "https://example.test/", "INBOX LINK_SHOWS_OUR_DOMAIN=1.0"),
    ] {
        let body = format!("<a href='https://good.test/{path}'>{label}</a>");
        check(HTML, &body, expected).await;
    }
}

#[tokio::test]
async fn form_may_name_the_site_only_in_its_header() {
    for (field, more) in [
        ("From: \"example.test\" <a@good.test>", ",FROM_NAME_OUR_DOMAIN=1.0"),
        ("Subject: [example.test] Enquiry", ""),
    ] {
        let expected = format!("INBOX REPLY_TO_FREEMAIL=1.0{more}");
        check(&format!("{FREEMAIL}\n{field}"), "$1,200,000?", &expected).await;
    }
}

#[tokio::test]
async fn only_an_authenticated_service_may_name_a_colleague() {
    let rig = Rig::new().await;
    add_person(&rig, "zoe@example.test", "Zoe Stone").await;
    let front = rig.front_with(|settings| settings.greylist = GreylistScopeConfig::Never);
    let via = "\"zoe@example.test (via Docs)\"";
    for (name, domain, expected) in [
        ("Zoe Stone", "good", "INBOX none"),
        (via, "good", "INBOX none"),
        ("Zoe Stone", "plain", "INBOX FROM_NAME_COLLEAGUE=1.5"),
        (via, "plain", "INBOX FROM_WITHIN_UNPROVEN=2.5"),
        ("Zoe Stone", "examp1e", "Junk FROM_LOOKALIKE_DOMAIN=3.5,FROM_NAME_COLLEAGUE=1.5"),
    ] {
        let header = format!("From: {name} <notifications@{domain}.test>\nList-Id: <l.test>");
        assert_eq!(deliver(&front, &header, "x").await, expected, "{header}");
    }
}
