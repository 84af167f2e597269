//! Tokens of whole messages.

use std::time::Duration;

use super::*;

fn names(message: &str) -> Vec<String> {
    let (tokens, names) = MessageTokens::with_names(message.as_bytes());
    assert_eq!(tokens, MessageTokens::from_message(message.as_bytes()));
    assert_eq!(tokens.iter().len(), names.len());
    let mut names: Vec<_> = names.into_values().collect();
    names.sort_unstable();
    names
}

#[test]
fn a_message_is_read_as_its_reader_sees_it() {
    let names = names(
        "From: \"Bank\" <Service@mail.bank.test>\r\nTo: a@b.test\r\nSubject: =?utf-8?q?Gr=C3=BC=C3=9Fe?= now\r\n\
         Received: from x.relay.test (x.relay.test [192.0.2.77]) by us.test\r\nX-Spam-Status: Yes\r\n\
         Content-Type: text/html\r\nContent-Transfer-Encoding: quoted-printable\r\n\r\n\
         <p>Win <b>=24</b>500 <a href=3D\"http://www.evil.test/\">here</a><i style=3D\"display:none\">honest</i>\r\n",
    );
    let expected = [
        "from:bank",
        "from:service@mail.bank.test",
        "from:bank.test",
        "subject:grüsse now",
        "received:x.relay.test",
        "received:192.0.2",
        "received:192.0",
        "win",
        "here",
        "link:evil.test",
        "html:(hidden)",
        "hidden:honest",
        "to(one)",
    ];
    for expected in expected {
        assert!(names.iter().any(|name| name == expected), "{expected} in {names:#?}");
    }
    // Hidden text is kept apart from visible text.
    let others = ["spam-status", "yes"];
    assert!(
        !names
            .iter()
            .any(|name| name == "honest" || others.iter().any(|other| name.contains(other)))
    );
}

#[test]
fn tokens_are_read_back_from_their_text() {
    let tokens = MessageTokens::from_message(b"Subject: some words\r\n\r\nand some more");
    assert_eq!(MessageTokens::from_text(&tokens.to_text()), Ok(tokens));
    for foreign in ["", "0:", "1:0", "1:00000000zz", "1:äääää", "1:+000000001"] {
        assert_eq!(MessageTokens::from_text(foreign), Err(TokenVersionError), "{foreign}");
    }
}

#[test]
fn attachments_tell_their_names() {
    let names = names(
        "Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\ntext\r\n--b\r\nContent-Type: application/zip\r\n\
         Content-Disposition: attachment; filename=\"Invoice 123.pdf.exe\"\r\n\r\nx\r\n--b--\r\n",
    );
    for expected in ["type:application/zip", "file:.exe", "file:invoice"] {
        assert!(names.iter().any(|name| name == expected), "{expected} in {names:#?}");
    }
}

/// Padding that readers do not see.
#[test]
fn nothing_takes_the_room_of_what_is_read() {
    let filling = |words: u32| (1_000..1_000 + words).map(to_letters).collect::<Vec<_>>().join(" ");
    let (some, many) = (filling(9_000), filling(40_000));
    let html = |inner: &str| format!("Content-Type: text/html\r\n\r\n{inner}<p>viagra\r\n");
    let alternative = format!(
        "Content-Type: multipart/alternative; boundary=b\r\n\r\n--b\r\n\r\n{many}\r\n--b\r\n{}--b--\r\n",
        html("")
    );
    for message in [
        format!("Subject: {some}\r\n\r\nviagra\r\n"),
        format!("X-Mailer: {some}\r\n\r\nviagra\r\n"),
        html(&format!("<p style='color:white'>{some}</p>")),
        html(&format!("<p hidden>{some}</p>")),
        alternative,
    ] {
        let (tokens, names) = MessageTokens::with_names(message.as_bytes());
        let start = &message[..60];
        assert!(names.values().any(|name| name == "viagra"), "{start}");
        assert_eq!(tokens.training_tokens().len(), limits::TRAINING_TOKENS_MAX, "{start}");
    }
    let (_, names) = MessageTokens::with_names(html(&format!("<!-- {many} -->")).as_bytes());
    assert!(names.values().any(|name| name == "text(cut)"));
}

/// CPU time of this thread, which other work on the machine does not lengthen.
fn cpu_time() -> Duration {
    let stats = std::fs::read_to_string("/proc/thread-self/schedstat").expect("Linux");
    let nanoseconds = stats.split(' ').next().and_then(|first| first.parse().ok());
    Duration::from_nanos(nanoseconds.expect("a number"))
}

/// Reads a hostile message within the limits. A second is fifty times what an unoptimised build needs.
fn read_bounded(message: &[u8]) {
    let begun = cpu_time();
    let tokens = MessageTokens::from_message(message);
    assert!(tokens.iter().len() <= limits::TOKENS_MAX);
    let took = cpu_time() - begun;
    assert!(took < Duration::from_secs(5), "{took:?}");
}

#[test]
fn hostile_messages_take_a_bounded_time() {
    let mut number = 1_u32;
    let mut word = || {
        number = number.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        format!("{:c<6}{} ", char::from(b'a' + (number >> 24) as u8 % 26), to_letters(number))
    };
    let mut words = String::from("\r\n");
    while words.len() < 50 << 20 {
        words.push_str(&word().repeat(200));
    }
    read_bounded(words.as_bytes());
    let million: String = (0..1_000_000).map(to_letters).collect::<Vec<_>>().join(" ");
    read_bounded(format!("Subject: {million}\r\n\r\n{million}").as_bytes());
    read_bounded(format!("From: {}\r\n\r\n", "a@b.c, ".repeat(100_000)).as_bytes());
    let html = |inner: &str| format!("Content-Type: text/html\r\n\r\n{}", inner.repeat(200_000));
    for inner in [
        "<div>",
        "<div style=display:none>",
        "<a b=\"",
        "<!--",
        "&",
        "<style>",
        "</",
        "http://a.b@",
        "<a href=",
    ] {
        read_bounded(html(inner).as_bytes());
    }
}

fn to_letters(mut number: u32) -> String {
    let mut letters = String::new();
    while number > 0 {
        letters.push(char::from(b'a' + (number % 26) as u8));
        number /= 26;
    }
    letters
}
