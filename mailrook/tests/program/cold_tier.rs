//! Old attachments move to a shared directory. Only their reads need it, and a backup repairs it.

mod site;

use std::{
    fs,
    time::{Duration, Instant},
};

use mailrook_test_wait::wait_until;
use serde_json::{Value, json};

use self::site::{ColdSite, LARGE_LEN, Letter, noise, ok, pop3_text};
use crate::{
    attachments::send,
    by_hand::{TIMEOUT, name},
    harness::http,
    pair::until_pair,
    recover::site::{USERS, words},
};

/// Time for several rounds of a leader, in which it would delete a pack that is due.
const DELETION_WINDOW: Duration = Duration::from_secs(20);

#[test]
fn cold_attachments_survive_an_outage_a_lost_pack_a_move_and_a_recall() {
    let [a, b] = USERS;
    let mut cold = ColdSite::new(3, "1s");
    cold.site.form(0..3);
    cold.store_mail();
    cold.until_document_is_found();
    let status = cold.until("local parts", |status| status["local_bytes"].as_u64() > Some(0));
    assert!(status["cold_bytes"] == 0 && cold.packs().is_empty(), "{status}");

    cold.site.run("backup create");
    // No backup holds this one, so it must stay.
    let late = cold.append(a, Letter::new(&noise("late", 100_000)));
    cold.until_moved();
    let first_packs = cold.packs();
    cold.assert_packs_are_encrypted();
    cold.assert_mail_is_exact(a);
    assert!(cold.metric("mailrook_cold_read_requests_total") > 0.0);
    assert!(cold.metric("mailrook_cold_read_bytes_total") >= LARGE_LEN as f64);

    cold.without_tier(|cold| {
        assert_only_attachments_fail(cold);
        let text = &cold.mail[a][late - 1].text;
        assert!(ok(&mut cold.imap(a), &format!("FETCH {late} BODY.PEEK[]")).contains(text));
        // Its attachment is in a pack already.
        let smtp = cold.site.node().port("smtp");
        send(smtp, &["EHLO client.test"], ("you@example.org", a), &cold.mail[a][0].text);
        let reply = ok(&mut cold.imap(a), &format!("FETCH {} BODY.PEEK[TEXT]", late + 1));
        assert!(reply.contains(cold.mail[a][0].body()));
        cold.site.run("backup create");
        assert_outage_is_no_damage(cold);
    });

    let moved = cold.attachment_bytes();
    cold.until("the late parts", |status| status["cold_bytes"].as_u64() >= Some(moved));
    for pack in cold.packs().iter().filter(|pack| !first_packs.contains(pack)) {
        fs::remove_file(pack).unwrap();
    }
    let reply = cold.imap(a).tagged("a", &format!("FETCH {late} BODY.PEEK[3]"));
    assert!(reply.contains("a NO [UNAVAILABLE]"), "{reply}");
    cold.until("the lost pack", |status| status["lost_packs"].as_u64() > Some(0));
    wait_until(TIMEOUT, "its account in the status", || {
        let problems = cold.problems();
        (problems.contains(a) && !problems.contains(b)).then_some(()).ok_or(problems)
    })
    .unwrap();
    let said = cold.site.run(&format!("restore account {a} --key {}", cold.key()));
    assert!(said.contains("Repaired"), "{said}");
    cold.until("the repair", |status| status["lost_packs"] == 0);

    let to = cold.site.shard_of(b).as_u64().unwrap() % 2 + 1;
    cold.site.run(&format!("cluster move {b} --to shard:{to}"));
    cold.without_tier(|cold| cold.assert_mail_is_exact(b));

    cold.site.node().retry(&["cold", "recall"]);
    let status = cold.until("the recall", |status| status["is_recalling"] == true);
    assert!(status["cold_bytes"] == 0 && status["unknown_packs"] == 0, "{status}");
    cold.without_tier(|cold| cold.assert_mail_is_exact(a));
}

#[test]
fn cold_tier_that_cannot_be_used_is_refused() {
    let mut cold = ColdSite::new(1, "1s");
    let (tier, file) = (cold.tier(), cold.site.node().config().to_owned());
    let config = fs::read_to_string(&file).unwrap();
    fs::write(file, config.replace(&format!("to = {tier:?}\n"), "")).unwrap();
    cold.site.form(0..1);
    let (node, to) = (cold.site.node(), tier.to_str().unwrap());
    node.until_ready();
    let unmounted = format!("{to}/unmounted/cold");
    let said = node.refused(&["config", "set", "cold.to", &unmounted, "--yes"]);
    assert!(said.contains("nothing was changed") && said.contains("does not exist"), "{said}");
    fs::write(tier.join("format"), "backups").unwrap();
    let said = node.refused(&["config", "set", "cold.to", to, "--yes"]);
    assert!(said.contains("holds other data"), "{said}");
    fs::remove_file(tier.join("format")).unwrap();
    node.done(&["config", "set", "cold.to", to, "--dry-run"]);
    assert_eq!(fs::read_dir(&tier).unwrap().count(), 0);
    node.done(&["config", "set", "cold.to", to, "--yes"]);
    cold.until("the tier", |status| status["to"] == to);
}

#[test]
#[ignore = "needs --long"]
fn cluster_is_restored_although_the_cold_tier_is_gone() {
    let mut cold = ColdSite::new(2, "1s");
    cold.site.form(0..1);
    cold.store_mail();
    cold.site.back_up();
    cold.until_moved();
    // This snapshot has the locations of the parts.
    cold.site.back_up();
    cold.site.machines.kill(&[0]);
    fs::remove_dir_all(cold.tier()).unwrap();
    // A file keeps the restored cluster from starting a new tier.
    fs::write(cold.tier(), "").unwrap();

    cold.site.at = 1;
    cold.site.run(&format!("restore cluster --key {}", cold.key()));
    cold.site.form(1..2);
    cold.site.node().until_ready();
    USERS.into_iter().for_each(|user| cold.assert_mail_is_exact(user));
    cold.until_document_is_found();

    fs::remove_file(cold.tier()).unwrap();
    fs::create_dir(cold.tier()).unwrap();
    cold.site.back_up();
    cold.until_moved();
    USERS.into_iter().for_each(|user| cold.assert_mail_is_exact(user));
}

/// All three nodes are replaced, so that the search cannot use the index of an original one.
#[test]
#[ignore = "needs --long"]
fn replaced_nodes_find_a_cold_document_without_the_tier() {
    let mut cold = ColdSite::new(6, "1s");
    cold.site.form(0..3);
    cold.store_mail();
    cold.until_indexed(0..3);
    cold.site.back_up();
    cold.until_moved();
    cold.without_tier(|cold| {
        for old in 0..3 {
            cold.until_indexed(old..old + 3);
            cold.site.machines.kill(&[old]);
            cold.site.at = old + 1;
            cold.site.node().retry(&["node", "replace", &name(old), "--yes"]);
            cold.site.machines.join(old + 3, old + 1);
            let names = [old + 1, old + 2, old + 3].map(name);
            cold.site.node().until_copies(&names.each_ref().map(String::as_str));
            cold.site.machines.nodes[old + 3].until_ready();
            cold.site.node().retry(&["cluster", "verify"]);
        }
        cold.until_document_is_found();
    });
    cold.until_moved();
    USERS.into_iter().for_each(|user| cold.assert_mail_is_exact(user));
}

#[test]
#[ignore = "needs --long"]
fn pair_deletes_no_pack_between_a_failover_and_its_merge() {
    let mut cold = ColdSite::new(2, "1h");
    // `recover` refuses files that belong to root.
    for node in &mut cold.site.machines.nodes {
        node.keeps_root = false;
        node.configure("[search]\nattachments = false\n");
    }
    cold.site.form(0..1);
    cold.site.machines.join(1, 0);
    cold.site.machines.nodes[1].until_started();
    cold.site.node().retry(&words("cluster set --primary n1 --yes"));
    until_pair(&mut cold.site, 0);
    cold.store_mail();
    cold.site.back_up();
    cold.until_moved();
    // A recall retires these packs, and the parts then move into new ones.
    let retired = cold.packs();
    cold.site.node().retry(&["cold", "recall"]);
    cold.site.run("cold recall --cancel");
    cold.site.back_up();
    cold.until_moved();
    until_pair(&mut cold.site, 0);
    let packs = cold.packs();
    assert!(packs.len() > retired.len(), "{packs:?}");

    cold.site.machines.kill(&[1]);
    // Only the old history has this message, and this copy of a cold one.
    let [a, b] = USERS;
    cold.append(a, Letter::new(&noise("old side", 9_000)));
    let mut imap = cold.imap(b);
    ok(&mut imap, "CREATE Copies");
    ok(&mut imap, "COPY 2 Copies");
    cold.site.machines.kill(&[0]);
    for node in &cold.site.machines.nodes {
        let config = fs::read_to_string(node.config()).unwrap();
        let config = config.replace("delete_after = \"1h\"", "delete_after = \"1s\"");
        fs::write(node.config(), config).unwrap();
    }
    cold.site.at = 1;
    cold.site.machines.nodes[1].serve();
    cold.site.node().until_status("serves nothing");
    cold.site.run("recover --lost n1 --yes");
    cold.site.node().until_ready();
    // The repository then confirms the new history, and so is no obstacle.
    cold.site.back_up();
    let failed_over = Instant::now();
    while failed_over.elapsed() < DELETION_WINDOW {
        cold.assert_mail_is_exact(b);
        assert!(packs.iter().all(|pack| pack.exists()), "{:?}", cold.packs());
    }

    cold.site.machines.nodes[0].serve();
    until_pair(&mut cold.site, 1);
    wait_until(TIMEOUT, "the deletion of the retired packs", || {
        retired.iter().all(|pack| !pack.exists()).then_some(()).ok_or_else(|| cold.problems())
    })
    .unwrap();
    cold.assert_mail_is_exact(b);
    // The merge may choose another mailbox.
    let mut imap = cold.imap(a);
    let listed = ok(&mut imap, "LIST \"\" *");
    let mut all = String::new();
    for (_, mailbox) in listed.lines().filter_map(|line| line.split_once(" \"/\" ")) {
        imap.tagged("a", &format!("EXAMINE {mailbox}"));
        all += &imap.tagged("a", "UID FETCH 1:* BODY.PEEK[]");
    }
    assert!(cold.mail[a].iter().all(|letter| all.contains(&letter.text)), "{listed}");
}

/// Uses the first account's cold mail in every way that must not need the tier.
fn assert_only_attachments_fail(cold: &ColdSite) {
    let user = USERS[0];
    let (mut imap, mut pop3, jmap) = (cold.imap(user), cold.pop3(user), cold.jmap(user));
    let ids = jmap.ids_of(&cold.mail[user]);
    let properties = ["blobId", "preview", "textBody", "attachments", "bodyValues"];
    let emails = jmap.call(
        "Email/get",
        json!({"ids": ids, "properties": properties, "fetchTextBodyValues": true}),
    );
    for (number, letter) in (1..=3_usize).zip(&cold.mail[user]) {
        for (items, expected) in [
            ("(FLAGS ENVELOPE RFC822.SIZE BODYSTRUCTURE)", "parcel"),
            ("BODY.PEEK[HEADER]", "Subject: parcel"),
            ("BODY.PEEK[3.MIME]", "octet-stream"),
            ("BODY.PEEK[1]", Letter::GREETING),
            ("BINARY.PEEK[2]", Letter::ENCODED_LINE),
        ] {
            let reply = ok(&mut imap, &format!("FETCH {number} {items}"));
            assert!(reply.contains(expected), "{number} {items}: {reply}");
        }
        let top = pop3_text(&mut pop3, &format!("TOP {number} 0"));
        assert!(letter.text.starts_with(&top) && top.contains("Subject: parcel"), "{top}");
        let email = &emails["list"][number - 1];
        let values = email["bodyValues"].to_string();
        assert!(values.contains(Letter::GREETING), "{emails}");
        assert!(values.contains(Letter::ENCODED_LINE), "{emails}");

        let reply = imap.tagged("a", &format!("FETCH {number} BODY.PEEK[3]"));
        assert!(reply.contains("a NO [UNAVAILABLE]"), "{number}: {reply}");
        assert_eq!(jmap.download(&email["attachments"][0]["blobId"]).0, "503", "{email}");
    }
    pop3.send("RETR 1");
    let reply = pop3.line();
    assert!(reply.starts_with("-ERR [SYS/TEMP]"), "{reply}");

    cold.until_document_is_found();
    let found = ok(&mut imap, "SEARCH 1:3 BODY marmalade");
    assert!(found.contains("* SEARCH 1 2 3\r\n"), "{found}");
    assert!(ok(&mut imap, "SEARCH TEXT nowhere").contains("* SEARCH\r\n"));
    let snippets = |word: &str| -> Value {
        jmap.call("SearchSnippet/get", json!({"emailIds": ids, "filter": {"text": word}}))
    };
    let found = snippets("marmalade");
    assert!(found["list"][1]["preview"].to_string().contains("<mark>marmalade"), "{found}");
    let found = snippets("garcia");
    assert_eq!(found["list"].as_array().map(Vec::len), Some(ids.len()), "{found}");

    for command in [
        "STORE 1:3 +FLAGS (\\Flagged)",
        "CREATE Copies",
        "CREATE Moved",
        "COPY 1:3 Copies",
        "SELECT Copies",
        "MOVE 1:2 Moved",
        "STORE 1 +FLAGS (\\Deleted)",
        "EXPUNGE",
    ] {
        ok(&mut imap, command);
    }
    assert!(ok(&mut imap, "STATUS Moved (MESSAGES)").contains("MESSAGES 2"));
}

fn assert_outage_is_no_damage(cold: &ColdSite) {
    wait_until(TIMEOUT, "the outage in the status", || {
        let problems = cold.problems();
        problems.contains("cold tier").then_some(()).ok_or(problems)
    })
    .unwrap();
    for node in &cold.site.machines.nodes {
        assert_eq!(node.readiness().unwrap().0, 200);
        let metrics = http(node.port("http"), "/metrics").1;
        assert!(metrics.contains("\nmailrook_degraded 0\n"), "{metrics}");
        let status: Value = serde_json::from_str(&node.run(&["status", "--json"]).1).unwrap();
        let scrub = &status["scrub"];
        assert!(scrub["repaired_chunks"] == 0 && scrub["damage"][0].is_null(), "{scrub}");
    }
    let status = cold.until("a report of every shard", |_| true);
    assert_eq!(status["lost_packs"], 0, "{status}");
}
