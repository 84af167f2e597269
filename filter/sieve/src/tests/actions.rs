//! Actions and their interaction.

use super::*;

fn first(source: &str) -> ActionKind {
    outcome(source).actions.remove(0).kind
}

#[test]
fn implicit_keep_survives_only_harmless_actions() {
    for (source, actions) in [
        ("stop; discard;", "keep"),
        ("discard; keep;", "discard, keep"),
        (r#"fileinto "A";"#, "A"),
        (r#"fileinto :copy "A"; redirect :copy "a@b.c";"#, "A, redirect a@b.c, keep"),
        (r#"redirect "a@b.c";"#, "redirect a@b.c"),
        (r#"ereject "no"; notify "mailto:a@b.c";"#, "reject no, notify a@b.c"),
        (r#"vacation "away";"#, "vacation away, keep"),
        (r#"if false { stop; } elsif true { discard; } else { keep; }"#, "discard"),
    ] {
        assert_actions(source, actions);
    }
}

#[test]
fn repeated_actions_are_merged() {
    assert_actions(r#"fileinto "A"; fileinto "A"; fileinto "a"; keep; keep;"#, "A, a, keep");
    assert_actions(r#"keep; fileinto :flags "x" "inbox";"#, "INBOX +x");
    assert_actions(r#"fileinto :copy "Inbox";"#, "INBOX");
    assert_actions(
        r#"redirect "A <a@B.c>"; redirect "a@b.c"; redirect "A@b.c";"#,
        "redirect a@b.c, redirect A@b.c",
    );
    assert_actions(
        r#"notify "mailto:a@b.c"; notify "mailto:a@b.c,d@e.f"; discard;"#,
        "notify a@b.c, notify d@e.f, discard",
    );
}

#[test]
fn conflict_undoes_the_script_and_keeps_the_message() {
    for other in
        ["keep", r#"fileinto "A""#, r#"redirect "a@b.c""#, r#"vacation "a""#, r#"ereject "a""#]
    {
        assert_failed(&outcome(&format!("reject \"a\"; {other};")), "cannot be combined");
        assert_failed(&outcome(&format!("{other}; reject \"a\";")), "cannot be combined");
    }
    let outcome = outcome("addflag \"a\"; addheader \"A\" \"b\"; vacation \"a\";\nvacation \"b\";");
    assert_failed(&outcome, "'vacation' of line 1");
    assert_eq!((outcome.error.unwrap().line, &outcome.actions[0].header), (2, &None));
}

#[test]
fn redirect_takes_one_valid_address() {
    for address in
        ["a", "a@", "@b", "a b@c.d", "a@b..c", "a@b.c, d@e.f", "a@b.c, D <d@e.f>", "a@b.c\r\nRSET"]
    {
        assert_refused(try_script(&format!("redirect \"{address}\";")), "invalid address");
        assert_failed(
            &outcome(&format!("set \"a\" \"{address}\"; redirect \"${{a}}\";")),
            "invalid address",
        );
    }
    assert_actions(r#"redirect "\"a@b\" <\"é x\"@[192.0.2.1]>";"#, "redirect \"é x\"@[192.0.2.1]");
}

#[test]
fn fileinto_passes_its_options() {
    let expected = Store {
        mailbox: "Spam".into(),
        create: true,
        special_use: Some("\\Junk".into()),
        ..Store::default()
    };
    assert_eq!(
        first(r#"fileinto :create :specialuse "\\Junk" "Spam";"#),
        ActionKind::Store(expected)
    );
    assert_refused(try_script(r#"fileinto :specialuse "Junk" "Spam";"#), "invalid special-use");
    assert_failed(&outcome(r#"fileinto "${hex:ff}";"#), "not valid UTF-8");
}

#[test]
fn vacation_passes_its_arguments() {
    let expected = Vacation {
        reason: "r".into(),
        mime: true,
        subject: Some("s".into()),
        from: Some("R <r@example.org>".into()),
        addresses: vec!["a@b.c".into()],
        period_seconds: Some(2 * 86_400),
        handle: "h".into(),
    };
    let source = r#"vacation :days 2 :subject "s" :from "R <r@example.org>" :addresses "a@b.c" :mime :handle "h" "r";"#;
    assert_eq!(first(source), ActionKind::Vacation(expected));
    assert!(
        matches!(first(r#"vacation :seconds 0 "r";"#), ActionKind::Vacation(vacation) if vacation.period_seconds == Some(0))
    );
}

#[test]
fn default_vacation_handle_ignores_the_values_of_variables() {
    let handle = |value: &str, arguments: &str| match first(&format!(
        r#"set "a" "{value}"; vacation {arguments};"#
    )) {
        ActionKind::Vacation(vacation) => vacation.handle,
        other => panic!("{other:?}"),
    };
    assert_eq!(
        handle("1", r#":subject "${a}" "r""#),
        handle("2", r#":days 3 :subject "${a}" "r""#)
    );
    assert_ne!(handle("1", r#":subject "a" "bc""#), handle("1", r#":subject "ab" "c""#));
}

#[test]
fn notify_decodes_its_uri() {
    let method = "MAILTO:a@b.c%2Cd@e.f?cc=g@h.i&Subject=x%20y&body=z&from=j@k.l&Content-Type=m";
    let expected = Notify {
        method: method.into(),
        to: vec!["a@b.c".into(), "d@e.f".into()],
        cc: vec!["g@h.i".into()],
        headers: vec![("Subject".into(), "x y".into())],
        body: Some("z".into()),
        from: None,
        importance: 1,
        message: Some("m".into()),
    };
    assert_eq!(
        first(&format!(r#"notify :importance "1" :message "m" "{method}";"#)),
        ActionKind::Notify(expected)
    );
    assert_refused(try_script(r#"notify :importance "4" "mailto:a@b.c";"#), "invalid importance");
    assert_all(
        MESSAGE,
        r#"valid_notify_method ["mailto:", "mailto:a@b.c"]
        not valid_notify_method ["mailto:a@b.c", "xmpp:a@b.c"]
        not valid_notify_method "mailto:a@b.c?subject=%2"
        not valid_notify_method "mailto:a@b.c?x%0Ay=z"
        notify_method_capability "mailto:a@b.c" "Online" "maybe"
        not notify_method_capability :contains "mailto:a@b.c" "frob" """#,
    );
}

#[test]
fn old_notify_substitutes_and_can_be_cancelled() {
    let script = bare(
        r#"require "notify";
        notify :method "mailto" :low :options "a+b@b.c" :message "$5 $env-from$ $SUBJECT$ $text[4]$";
        notify :id "x1" :options "d@e.f"; notify :high :options "g@h.i";
        denotify :matches "x*"; denotify :high;"#,
    );
    let outcome = outcome_with(&script.unwrap(), MESSAGE, |_| {});
    assert_eq!(summary(&outcome), "notify a+b@b.c, keep");
    let body = "$5 coyote@desert.example [acme] Café for you Look";
    assert!(matches!(&outcome.actions[0].kind, ActionKind::Notify(notify)
        if notify.importance == 3 && notify.body.as_deref() == Some(body)));
}
