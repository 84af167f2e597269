//! Examples from the appendices of the RFCs.

use std::sync::Arc;

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_dns::{
    DnsName,
    resolve::{MxRecord, RecordData},
};
use mailrook_test_dns::FakeResolver;
use mailrook_types::{Address, ReversePath};

use crate::{
    ArcResult, DkimSignature, MessageAuthenticator, SpfOutcome, SpfResult,
    canonicalization::{BodyHash, Canonicalization},
    message::Message,
};

fn authenticator(dns: FakeResolver) -> MessageAuthenticator {
    let host = DnsName::parse("mx.example.net").unwrap();
    MessageAuthenticator::new(Arc::new(dns), host)
}

async fn signatures(keys: &[(&str, &str)], message: &str) -> Vec<DkimSignature> {
    let dns = FakeResolver::new();
    for (name, key) in keys {
        dns.add(name, RecordData::Txt(key.as_bytes().into()));
    }
    let message = message.replace('\n', "\r\n");
    let results = authenticator(dns)
        .verify_at(message.as_bytes(), SpfOutcome::default(), 1_600_000_000)
        .await;
    results.dkim
}

/// RFC 6376 appendix A.
#[tokio::test]
async fn rfc_6376_simple_and_rsa() {
    let key = "v=DKIM1; p=MIGfMA0GCSqGSIb3DQEBAQUAA4GNADCBiQKBgQDwIRP/UC3SBsEmGqZ9ZJW3/DkMoGeLnQg1fWn7/zYtIxN2SnFCjxOCKG9v3b4jYfcTNh5ijSsq631uBItLa7od+v/RtdC2UzJ1lWT947qR+Rcac2gbto/NMqJ0fzfVjH4OuKhitdY9tf6mcwGjaNBcWToIMmPSPDdQPNUYckcQ2QIDAQAB";
    let message = "DKIM-Signature: v=1; a=rsa-sha256; s=brisbane; d=example.com;
      c=simple/simple; q=dns/txt; i=joe@football.example.com;
      h=Received : From : To : Subject : Date : Message-ID;
      bh=2jUSOH9NhtVGCQWNr9BrIAPreKQjO6Sn7XIkfJVOzv8=;
      b=AuUoFEfDxTDkHlLXSZEpZj79LICEps6eda7W3deTVFOk4yAUoqOB
      4nujc7YopdG5dWLSdNg6xNAZpOPr+kHxt1IrE+NahM6L/LbvaHut
      KVdkLLkpVaVVQPzeRDI009SO2Il5Lu7rDNH6mZckBdrIx0orEtZV
      4bmp/YzhwvcubU4=;
Received: from client1.football.example.com  [192.0.2.1]
      by submitserver.example.com with SUBMISSION;
      Fri, 11 Jul 2003 21:01:54 -0700 (PDT)
From: Joe SixPack <joe@football.example.com>
To: Suzie Q <suzie@shopping.example.net>
Subject: Is dinner ready?
Date: Fri, 11 Jul 2003 21:00:37 -0700 (PDT)
Message-ID: <20030712040037.46341.5F8J@football.example.com>

Hi.

We lost the game. Are you hungry yet?

Joe.
";
    let keys = [("brisbane._domainkey.example.com", key)];
    let found = signatures(&keys, message).await;
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].error, None);
}

/// RFC 8463 appendix A.
#[tokio::test]
async fn rfc_8463_relaxed_and_ed25519() {
    let keys = [
        (
            "brisbane._domainkey.football.example.com",
            "v=DKIM1; k=ed25519; p=11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=",
        ),
        (
            "test._domainkey.football.example.com",
            "v=DKIM1; k=rsa; p=MIGfMA0GCSqGSIb3DQEBAQUAA4GNADCBiQKBgQDkHlOQoBTzWRiGs5V6NpP3idY6Wk08a5qhdR6wy5bdOKb2jLQiY/J16JYi0Qvx/byYzCNb3W91y3FutACDfzwQ/BC/e/8uBsCR+yz1Lxj+PL6lHvqMKrM3rG4hstT5QjvHO9PzoxZyVYLzBfO2EeC3Ip3G+2kryOTIKT+l/K4w3QIDAQAB",
        ),
    ];
    let message = "DKIM-Signature: v=1; a=ed25519-sha256; c=relaxed/relaxed;
 d=football.example.com; i=@football.example.com;
 q=dns/txt; s=brisbane; t=1528637909; h=from : to :
 subject : date : message-id : from : subject : date;
 bh=2jUSOH9NhtVGCQWNr9BrIAPreKQjO6Sn7XIkfJVOzv8=;
 b=/gCrinpcQOoIfuHNQIbq4pgh9kyIK3AQUdt9OdqQehSwhEIug4D11Bus
 Fa3bT3FY5OsU7ZbnKELq+eXdp1Q1Dw==
DKIM-Signature: v=1; a=rsa-sha256; c=relaxed/relaxed;
 d=football.example.com; i=@football.example.com;
 q=dns/txt; s=test; t=1528637909; h=from : to : subject :
 date : message-id : from : subject : date;
 bh=2jUSOH9NhtVGCQWNr9BrIAPreKQjO6Sn7XIkfJVOzv8=;
 b=F45dVWDfMbQDGHJFlXUNB2HKfbCeLRyhDXgFpEL8GwpsRe0IeIixNTe3
 DhCVlUrSjV4BwcVcOF6+FF3Zo9Rpo1tFOeS9mPYQTnGdaSGsgeefOsk2Jz
 dA+L10TeYt9BgDfQNZtKdN1WO//KgIqXP7OdEFE4LjFYNcUxZQ4FADY+8=
From: Joe SixPack <joe@football.example.com>
To: Suzie Q <suzie@shopping.example.net>
Subject: Is dinner ready?
Date: Fri, 11 Jul 2003 21:00:37 -0700 (PDT)
Message-ID: <20030712040037.46341.5F8J@football.example.com>

Hi.

We lost the game.  Are you hungry yet?

Joe.
";
    let found = signatures(&keys, message).await;
    assert_eq!(found.len(), 2);
    assert!(found.iter().all(|one| one.error.is_none()), "{found:?}");
}

/// Zone of RFC 7208 appendix A.
fn spf_zone() -> FakeResolver {
    let dns = FakeResolver::new();
    let name = |name: &str| DnsName::parse(name).unwrap();
    let hosts = [
        ("example.com", 10),
        ("example.com", 11),
        ("amy.example.com", 65),
        ("bob.example.com", 66),
        ("mail-a.example.com", 129),
        ("mail-b.example.com", 130),
        ("mail-c.example.org", 140),
    ];
    for (host, last) in hosts {
        dns.add(host, RecordData::A([192, 0, 2, last].into()));
        let reverse = format!("{last}.2.0.192.in-addr.arpa");
        dns.add(&reverse, RecordData::Ptr(name(host)));
    }
    // A reverse name that does not have the address.
    dns.add("4.0.0.10.in-addr.arpa", RecordData::Ptr(name("bob.example.com")));
    let mail_hosts = [
        ("example.com", 10, "mail-a.example.com"),
        ("example.com", 20, "mail-b.example.com"),
        ("example.org", 10, "mail-c.example.org"),
    ];
    for (domain, preference, host) in mail_hosts {
        dns.add(domain, RecordData::Mx(MxRecord { preference, exchange: name(host) }));
    }
    dns
}

async fn spf(dns: FakeResolver, client: &str, sender: &str) -> SpfResult {
    let sender = ReversePath::Address(Address::parse(sender).unwrap());
    let client = client.parse().unwrap();
    authenticator(dns).check_spf(client, "client.example", &sender).await.result
}

/// RFC 7208 appendix A.1.
#[tokio::test]
async fn rfc_7208_simple_examples() {
    let all = [10, 11, 65, 66, 129, 130, 140];
    let records: [(&str, &[u8]); 10] = [
        ("v=spf1 +all", &all),
        ("v=spf1 a -all", &[10, 11]),
        ("v=spf1 a:example.org -all", &[]),
        ("v=spf1 mx -all", &[129, 130]),
        ("v=spf1 mx:example.org -all", &[140]),
        ("v=spf1 mx mx:example.org -all", &[129, 130, 140]),
        ("v=spf1 mx/30 mx:example.org/30 -all", &[129, 130, 140]),
        ("v=spf1 ptr -all", &[10, 11, 65, 66, 129, 130]),
        ("v=spf1 ip4:192.0.2.128/28 -all", &[129, 130, 140]),
        ("v=spf1 -all", &[]),
    ];
    for (record, passing) in records {
        for last in all {
            let dns = spf_zone();
            dns.add("example.com", RecordData::Txt(record.as_bytes().into()));
            let client = format!("192.0.2.{last}");
            let expected = match passing.contains(&last) {
                true => SpfResult::Pass,
                false => SpfResult::Fail,
            };
            let result = spf(dns, &client, "user@example.com").await;
            assert_eq!(result, expected, "{record} {last}");
        }
    }
    let dns = spf_zone();
    dns.add("example.com", RecordData::Txt(b"v=spf1 ptr -all"[..].into()));
    let rogue = spf(dns, "10.0.0.4", "user@example.com").await;
    assert_eq!(rogue, SpfResult::Fail);
}

/// RFC 7208 appendices A.3 and A.4.
#[tokio::test]
async fn rfc_7208_users_and_several_demands() {
    let record = "v=spf1 mx include:mobile-users._spf.%{d} include:remote-users._spf.%{d} -all";
    let zone = || {
        let dns = spf_zone();
        let records = [
            ("example.com", record),
            ("mobile-users._spf.example.com", "v=spf1 exists:%{l1r+}.%{d}"),
            ("remote-users._spf.example.com", "v=spf1 exists:%{ir}.%{l1r+}.%{d}"),
            ("both.example.com", "v=spf1 -include:ip4._spf.%{d} -include:ptr._spf.%{d} +all"),
            ("ip4._spf.both.example.com", "v=spf1 -ip4:192.0.2.0/24 +all"),
            ("ptr._spf.both.example.com", "v=spf1 -ptr:example.com +all"),
        ];
        for (name, text) in records {
            dns.add(name, RecordData::Txt(text.as_bytes().into()));
        }
        let users = [
            "mary.mobile-users._spf.example.com",
            "15.15.168.192.joel.remote-users._spf.example.com",
        ];
        for user in users {
            dns.add(user, RecordData::A([127, 0, 0, 2].into()));
        }
        dns
    };
    for (sender, client, expected) in [
        ("mary@example.com", "198.51.100.1", SpfResult::Pass),
        ("mary+x@example.com", "198.51.100.1", SpfResult::Pass),
        ("joel@example.com", "192.168.15.15", SpfResult::Pass),
        ("joel@example.com", "192.168.15.16", SpfResult::Fail),
        ("fred@example.com", "198.51.100.1", SpfResult::Fail),
        ("a@both.example.com", "192.0.2.65", SpfResult::Pass),
        ("a@both.example.com", "192.0.2.140", SpfResult::Fail),
        ("a@both.example.com", "10.0.0.4", SpfResult::Fail),
    ] {
        assert_eq!(spf(zone(), client, sender).await, expected, "{sender}");
    }
}

/// RFC 8617 appendix B. Its keys are not published and have 512 bits, which RFC 8301 rules out: only the chain's
/// structure and the body hash can be checked.
#[tokio::test]
async fn rfc_8617_a_chain_of_three() {
    let message = "ARC-Seal: i=3; a=rsa-sha256; cv=pass; d=clochette.example.org; s=
        clochette; t=12345; b=CU87XzXlNlk5X/yW4l73UvPUcP9ivwYWxyBWcVrRs7
        +HPx3K05nJhny2fvymbReAmOA9GTH/y+k9kEc59hAKVg==
ARC-Message-Signature: i=3; a=rsa-sha256; c=relaxed/relaxed; d=
        clochette.example.org; h=message-id:date:from:to:subject; s=
        clochette; t=12345; bh=KWSe46TZKCcDbH4klJPo+tjk5LWJnVRlP5pvjXFZY
        LQ=; b=o71vwyLsK+Wm4cOSlirXoRwzEvi0vqIjd/2/GkYFYlSd/GGfKzkAgPqxf
        K7ccBMP7Zjb/mpeggswHjEMS8x5NQ==
ARC-Authentication-Results: i=3; clochette.example.org; spf=fail
    smtp.from=jqd@d1.example; dkim=fail (512-bit key)
    header.i=@d1.example; dmarc=fail; arc=pass (as.2.gmail.example=pass,
    ams.2.gmail.example=pass, as.1.lists.example.org=pass,
    ams.1.lists.example.org=fail (message has been altered))
ARC-Seal: i=2; a=rsa-sha256; cv=pass; d=gmail.example; s=20120806; t=
        12345; b=Zpukh/kJL4Q7Kv391FKwTepgS56dgHIcdhhJZjsalhqkFIQQAJ4T9BE
        8jjLXWpRNuh81yqnT1/jHn086RwezGw==
ARC-Message-Signature: i=2; a=rsa-sha256; c=relaxed/relaxed; d=
        gmail.example; h=message-id:date:from:to:subject; s=20120806; t=
        12345; bh=KWSe46TZKCcDbH4klJPo+tjk5LWJnVRlP5pvjXFZYLQ=; b=CVoG44
        cVZvoSs2mMig2wwqPaJ4OZS5XGMCegWqQs1wvRZJS894tJM0xO1RJLgCPsBOxdA5
        9WSqI9s9DfyKDfWg==
ARC-Authentication-Results: i=2; gmail.example; spf=fail
    smtp.from=jqd@d1.example; dkim=fail (512-bit key)
    header.i=@example.org; dmarc=fail; arc=pass
    (as.1.lists.example.org=pass, ams.1.lists.example.org=pass)
ARC-Seal: i=1; a=rsa-sha256; cv=none; d=lists.example.org; s=dk-lists;
         t=12345; b=TlCCKzgk3TrAa+G77gYYO8Fxk4q/Ml0biqduZJeOYh6+0zhwQ8u/
        lHxLi21pxu347isLSuNtvIagIvAQna9a5A==
ARC-Message-Signature: i=1; a=rsa-sha256; c=relaxed/relaxed; d=
        lists.example.org; h=message-id:date:from:to:subject; s=
        dk-lists; t=12345; bh=KWSe46TZKCcDbH4klJPo+tjk5LWJnVRlP5pvjXFZYL
        Q=; b=DsoD3n3hiwlrN1ma8IZQFgZx8EDO7Wah3hUjIEsYKuShRKYB4LwGUiKD5Y
        yHgcIwGHhSc/4+ewYqHMWDnuFxiQ==
ARC-Authentication-Results: i=1; lists.example.org; spf=pass
    smtp.mfrom=jqd@d1.example; dkim=pass (512-bit key)
    header.i=@d1.example; dmarc=pass
Message-ID: <54B84785.1060301@d1.example>
Date: Thu, 14 Jan 2015 15:00:01 -0800
From: John Q Doe <jqd@d1.example>
To: arc@dmarc.example
Subject: [List 2] Example 1

Hey gang,
This is a test message.
--J.
"
    .replace('\n', "\r\n");
    let message = message.as_bytes();
    let verdict = authenticator(FakeResolver::new()).verify(message, SpfOutcome::default()).await;
    let arc = verdict.arc;
    assert_eq!(arc.result, ArcResult::Fail);
    let sealers: Vec<_> = arc.sealers.iter().map(DnsName::as_str).collect();
    let expected = ["lists.example.org", "gmail.example", "clochette.example.org"];
    assert_eq!(sealers, expected);
    let results = arc.last_results.unwrap();
    assert!(results.starts_with("clochette.example.org; spf=fail smtp.from=jqd@d1.example;"));
    let hash = BodyHash::compute(Message::parse(message).body, Canonicalization::Relaxed).whole;
    let expected = "KWSe46TZKCcDbH4klJPo+tjk5LWJnVRlP5pvjXFZYLQ=";
    assert_eq!(STANDARD.encode(hash), expected);
}
