//! Header fields that servers add to a message on its way. They are half of a short message.

use base64::Engine as _;
use rand::rngs::StdRng;
use rand::{Rng, RngExt};

use super::BASE64;

/// Trace fields of a path from `domain` through a mailing list, and the list's own fields.
pub(super) fn list_fields(random: &mut StdRng, domain: &str, list: &str, date: &str) -> String {
    let hosts = [
        "imap.example.net".to_owned(),
        format!("mx{}.example.net", random.random_range(1..4)),
        format!("lists.{list}.example"),
        "localhost.localdomain".to_owned(),
        format!("mail.{domain}"),
        format!("pc{}.{domain}", random.random::<u8>()),
    ];
    let mut fields = String::new();
    for (by, from) in hosts.iter().zip(&hosts[1..]) {
        let software = ["Postfix", "8.17.1/8.17.1", "Exim 4.96 #2 (Debian)"][by.len() % 3];
        fields += &format!(
            "Received: from {from} ({from} [192.0.2.{}])\r\n\tby {by} ({software}) with ESMTP id {:X}\r\n\
             \tfor <{list}@lists.{list}.example>; {date}\r\n",
            from.len() * 5,
            random.random::<u32>()
        );
    }
    let (host, page) = (&hosts[2], format!("https://{}/mailman/listinfo/{list}", hosts[2]));
    fields += &format!(
        "Sender: {list}-bounces@{host}\r\nErrors-To: {list}-bounces@{host}\r\n\
         X-Mailman-Version: 2.1.39\r\nPrecedence: bulk\r\n\
         List-Id: Discussion of {list} <{list}.{host}>\r\nList-Post: <mailto:{list}@{host}>\r\n\
         List-Help: <mailto:{list}-request@{host}?subject=help>\r\n\
         List-Unsubscribe: <{page}>,\r\n\t<mailto:{list}-request@{host}?subject=unsubscribe>\r\n"
    );
    fields
}

/// Fields of a modern provider: RSA-2048 signatures, which do not verify, and opaque filter data.
pub(super) fn provider_fields(random: &mut StdRng, domain: &str) -> String {
    let names = ["DKIM-Signature", "X-Google-DKIM-Signature", "ARC-Message-Signature", "ARC-Seal"];
    let body_hash = BASE64.encode(random.random::<[u8; 32]>());
    let mut fields = String::new();
    for name in &names[..random.random_range(2..=names.len())] {
        fields += &format!(
            "{name}: v=1; a=rsa-sha256; c=relaxed/relaxed; d={domain}; s=s2026;\r\n\
             \th=to:subject:message-id:date:from:in-reply-to:references:mime-version;\r\n\
             \tbh={body_hash};\r\n\tb={}\r\n",
            folded_noise(random, 256)
        );
    }
    if random.random_ratio(2, 5) {
        fields +=
            &format!("X-Microsoft-Antispam-Message-Info:\r\n\t{}\r\n", folded_noise(random, 2_000));
    }
    fields
}

fn folded_noise(random: &mut StdRng, len: usize) -> String {
    let mut bytes = vec![0; len];
    random.fill_bytes(&mut bytes);
    let lines: Vec<_> = bytes.chunks(54).map(|line| BASE64.encode(line)).collect();
    lines.join("\r\n\t")
}
