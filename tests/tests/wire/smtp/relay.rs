//! The server is no open relay, for any form of address.

use mailrook_tests::script::Script;

use crate::smtp::hello;

#[test]
fn relaying_is_denied_for_every_form_of_remote_address() {
    let (fixture, _) = hello();
    for sender in ["a@x.example", "", "postmaster@<<domain>>", "<<user>>"] {
        for recipient in [
            "victim@elsewhere.example",
            "victim%elsewhere.example@<<domain>>",
            "@<<domain>>:victim@elsewhere.example",
            "@elsewhere.example:nobody-here@<<domain>>",
            "\"victim@elsewhere.example\"",
            "\"victim@elsewhere.example\"@<<domain>>",
            "elsewhere.example!victim",
            "elsewhere.example!victim@<<domain>>",
            "victim@[127.0.0.1]",
            "victim@[192.0.2.1]",
            "victim@[IPv6:::1]",
            "victim@elsewhere.example@<<domain>>",
            "victim@<<domain>>@elsewhere.example",
            "victim@localhost",
            "victim@<<domain>>.",
            "victim@sub.<<domain>>",
        ] {
            // One connection each, as a server may disconnect a client after repeated errors.
            fixture.named(Script::new(fixture.server.ports().smtp)).play(&format!(
                "S: 220 ...
                 C: EHLO client.example.test
                 S~ 250 ...
                 C: MAIL FROM:<{sender}>
                 S: 250 ...
                 C: RCPT TO:<{recipient}>
                 S: 5...
                 C: DATA
                 S: 5..."
            ));
        }
    }
}
