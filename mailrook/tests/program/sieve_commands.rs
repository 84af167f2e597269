//! The administrator's commands for scripts, vacation and forwarding.

use serde_json::json;

use crate::by_hand::Machines;

#[test]
fn sieve_vacation_and_forward_commands_apply_changes_or_explain_refusal() {
    let mut machines = Machines::new(1);
    machines.nodes[0].configure("[sieve]\nremote_forwarding = false\n");
    machines.start(1);
    let node = &machines.nodes[0];
    let done = |line: &str| node.done(&line.split(' ').collect::<Vec<_>>());
    let put = |line: &str, text: &str| node.run_typing(&line.split(' ').collect::<Vec<_>>(), text);
    done("domain add a.test");
    done("domain add b.test");
    done("account add ann@a.test --no-password");
    done("account add bob@a.test --no-password");

    let text = "# Grüße\r\nkeep;";
    let (_, said, _) = put("sieve put --account ann@a.test rules", text);
    assert!(said.contains("It is not active"), "{said}");
    done("sieve activate --account ann@a.test rules");
    let (code, _, said) = put("sieve put --account ann@a.test rules -", "keep;\nfrobnicate;\n");
    assert!(code == 1 && said.contains("line 2"), "{said}");
    assert_eq!(done("sieve get --account ann@a.test"), text);
    for owner in ["--site", "--domain b.test"] {
        assert_eq!(put(&format!("sieve put {owner} before"), text).0, 0);
        assert_eq!(done(&format!("sieve get {owner} before")), text);
    }

    done("account forward set ann@a.test bob@a.test --keep-copy");
    let away = "account vacation set ann@a.test --subject Away --text Later --until";
    done(&format!("{away} 2999-01-06T12:00:00+01:00"));
    done("account rename ann@a.test anna@a.test --drop-old-address");
    let shown = node.json(&["account", "vacation", "show", "anna@a.test", "--json"]);
    assert_eq!(
        shown.unwrap()["vacation"],
        json!({"enabled": true, "from": null, "until": "2999-01-06T11:00:00Z",
               "subject": "Away", "text": "Later", "html": null})
    );
    let shown = done("account show anna@a.test");
    for part in ["on, until 2999-01-0", "to bob@a.test, keeping a copy", "rules"] {
        assert!(shown.contains(part), "{shown}");
    }

    for (line, reason) in [
        ("sieve remove --account anna@a.test rules", "sieve deactivate"),
        ("sieve remove --account anna@a.test rulez", "has no script"),
        ("sieve activate --account anna@a.test rulez", "has no script"),
        ("sieve remove --site after", "has no script"),
        ("sieve list --domain typo.test", "typo.test"),
        ("sieve put --account anna@a.test rules", "standard input is empty"),
        ("account vacation off ann@a.test", "ann@a.test"),
        ("account forward set anna@a.test x@c.test", "remote"),
        ("account forward set anna@a.test bop@a.test", "does not exist"),
    ] {
        let said = node.refused(&line.split(' ').collect::<Vec<_>>());
        assert!(said.contains(reason), "{line}: {said}");
    }

    for setting in ["vacation", "forward"] {
        let off = format!("account {setting} off anna@a.test");
        assert!(done(&off).contains(": off."));
        assert!(done(&off).contains("already off"));
    }
    done("sieve deactivate --account anna@a.test");
    done("sieve remove --account anna@a.test rules");
    assert_eq!(done("sieve list --account anna@a.test --json"), "[]\n");
    assert!(done("domain remove b.test --yes").contains("Sieve scripts were deleted"));
}

#[test]
fn broken_includes_and_forwarding_targets_are_reported() {
    let mut machines = Machines::new(1);
    machines.start(1);
    let node = &machines.nodes[0];
    let done = |line: &str| node.done(&line.split(' ').collect::<Vec<_>>());
    let run = |line: &str, text: &str| node.run_typing(&line.split(' ').collect::<Vec<_>>(), text);
    done("domain add a.test");
    done("account add ann@a.test --no-password");
    done("account add bob@a.test --no-password");

    for (owner, main, place) in
        [("--account ann@a.test", "main --activate", ":personal"), ("--site", "before", ":global")]
    {
        let text = format!("require \"include\"; include {place} \"part\";");
        assert_eq!(run(&format!("sieve put {owner} {main}"), &text).0, 0);
        let (_, said, _) = run(&format!("sieve put {owner} part"), "keep;");
        assert!(said.contains("It runs because"), "{said}");
        let (code, _, said) = run(&format!("sieve remove {owner} part"), "");
        assert!(code == 0 && said.contains("still includes"), "{said}");
    }
    let (code, _, said) = run("sieve put --site Before", "keep;");
    assert!(code == 1 && said.contains("lower case"), "{said}");
    let (code, _, said) = run("account vacation set ann@a.test --text=", "");
    assert!(code != 0 && said.contains("--text is empty"), "{said}");
    let (_, said, _) = run("account vacation set ann@a.test --text -", "Away.\nAnn");
    assert!(said.contains("Away.\nAnn"), "{said}");
    let said = done("account forward set ann@a.test bob@a.test,x@c.test");
    assert!(said.contains("to bob@a.test, x@c.test"), "{said}");

    done("account forward set ann@a.test bob@a.test");
    done("account rename bob@a.test rob@a.test --drop-old-address");
    let shown = done("account forward show ann@a.test");
    assert!(shown.contains("to rob@a.test, without"), "{shown}");
    done("account remove rob@a.test --yes");
    for show in ["account forward show", "account show"] {
        let shown = done(&format!("{show} ann@a.test"));
        let expected = "bob@a.test was removed, so the account keeps the mail";
        assert!(shown.contains(expected), "{shown}");
    }
}
