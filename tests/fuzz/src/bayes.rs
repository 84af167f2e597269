//! Tokens of the Bayes filter: their number is bounded, they are the same every time, and their
//! text parses to the same. Rows of its models are read as they were written.

use mailrook_bayes::{MessageTokens, fuzzing::check_row, limits};

use crate::Target;

pub(crate) const JUNK_TOKENS: Target = Target {
    name: "junk_tokens",
    run: junk_tokens,
    seeds: || vec![HTML.to_vec(), PLAIN.to_vec()],
    dictionary: &[
        b"<",
        b">",
        b"</",
        b"<!--",
        b"-->",
        b"<style>",
        b"</style>",
        b" style=\"display:none\"",
        b"<a href='",
        b"http://a.b:1@c.co.uk/",
        b"&nbsp;",
        b"&#x200b;",
        b"&#1114112;",
        b"\r\n\r\n",
        b"Received: from a.b ([192.0.2.1]) ",
        b"Content-Type: text/html\r\n",
        b"=?utf-8?q?=E6=9D=B1=E4=BA=AC?=",
        b"\xe6\x9d\xb1\xe4\xba\xac",
        b"\xe0\xb8\x81",
        b"\xc4\xb0",
        b"\0",
    ],
    len_max: 6_000,
    rounds: 10_000,
};

pub(crate) const SPAM_MODEL: Target = Target {
    name: "spam_model",
    run: check_row,
    seeds: || {
        // A journal entry with one token, as releases without samples write it.
        let entry = b"\x07\x02\0\x01\x02\0\x01token".to_vec();
        let mut with_samples = entry.clone();
        with_samples.push(4);
        for (id, label) in [(1_u8, 0_u8), (2, 0), (3, 0), (3, 1)] {
            with_samples.extend([id; 16]);
            with_samples.extend([1, label]);
            with_samples.extend_from_slice(b"\0\x01\x05\x01token");
        }
        let root = vec![2; 12];
        vec![entry, with_samples, root]
    },
    dictionary: &[b"\x01token", b"\xff\xff\xff\xff\x0f"],
    len_max: 4_000,
    rounds: 100_000,
};

const HTML: &[u8] = b"From: \"A\" <a@b.test>\r\nReply-To: c@d.test\r\nSubject: =?utf-8?q?Gr=C3=BC=C3=9Fe?=\r\n\
Received: from x.test (x.test [192.0.2.1]) by y.test for <z@y.test>; now\r\nContent-Type: text/html; charset=utf-8\r\n\r\n\
<p>Win <b>$500</b> &amp; <a href=\"http://www.example.co.uk/x\">more</a><i style='font-size:0'>less</i><!-- x --></p>\r\n";
const PLAIN: &[u8] = b"Subject: x\r\nDate: Tue, 1 Jul 2003 10:52:37 +0200\r\n\r\n\xe6\x9d\xb1\xe4\xba\xac\xe9\x83\xbd don't http://0.0.0.0/\r\n";

/// Splits a message into tokens.
///
/// # Panics
/// If there are too many tokens, or others the second time.
pub fn junk_tokens(input: &[u8]) {
    let tokens = MessageTokens::from_message(input);
    assert!(tokens.iter().len() <= limits::TOKENS_MAX);
    let (same, names) = MessageTokens::with_names(input);
    assert_eq!(tokens, same, "read twice");
    assert_eq!(names.len(), tokens.iter().len());
    assert_eq!(MessageTokens::from_text(&tokens.to_text()), Ok(tokens));
}
