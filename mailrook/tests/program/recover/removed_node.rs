//! `mailrook recover --merge` with the data directory of a lost node.

use super::site::{Site, words};
use crate::{backup_kills::PASSWORD, by_hand::Machines, cluster::deliver};

const OLD: &str = "old@example.test";
const NEW: &str = "new@example.test";

#[test]
fn lost_node_is_merged_once_and_revives_nothing() {
    let mut site = Site::new(Machines::new(5), false);
    site.form(0..3);
    site.populate();
    // Kept mail would show what the site has had.
    site.run("autoexpunge set --keep-deleted none --yes");
    add_account_with_mail(&site, OLD);
    // Each group's last entry may be tied with a lost one, so the account and the mail are not last.
    site.run("admin token add early --role site");
    site.deliver("deleted after the recovery");
    site.deliver("deleted at once");
    site.delete("deleted at once");
    site.node().retry(&["cluster", "verify"]);
    expect_refusal(&site, "n2", "belongs to a member");

    site.machines.nodes[0].stop();
    site.at = 1;
    site.deliver("only on the lost nodes");
    deliver(site.node().port("smtp"), OLD, "for a removed account");
    add_account_with_mail(&site, NEW);
    let put = format!("sieve put --account {NEW} rules --activate");
    assert_eq!(site.node().run_typing(&words(&put), "keep;").0, 0);
    site.machines.kill(&[1, 2]);
    site.at = 0;
    site.machines.nodes[0].serve();
    site.node().until_status("--lost n2,n3");
    site.run("recover --lost n2,n3 --yes");
    site.node().until_ready();
    site.delete("deleted after the recovery");
    site.run(&format!("account remove {OLD} --yes"));
    site.run("admin token add later --role site");

    site.machines.nodes[3].done(&["cluster", "init"]);
    expect_refusal(&site, "n4", "belongs to another cluster");
    expect_refusal(&site, "n1", "belongs to this node");
    expect_refusal(&site, "missing", "is no data directory");

    let line = format!("recover --merge {}", site.machines.data("n2").display());
    let said = site.run(&format!("{line} --dry-run"));
    assert!(said.contains("Would restore 3 messages to 3 accounts"), "{said}");
    assert!(said.contains(&format!("new mail of {OLD}")) && !said.contains("MAY RETURN"), "{said}");
    let (code, preview, _) = site.node().run(&words(&line));
    assert!(code == 2 && preview.contains("Would restore 3 messages"), "{preview}");
    assert!(!site.run("account list --json").contains(NEW));

    // Only the first node has noted the positions of the fork.
    site.machines.join(4, 0);
    site.at = 4;
    site.node().until_ready();
    for result in ["Restored 3 messages", "Restored 0 messages"] {
        let said = site.run(&format!("{line} --yes"));
        assert!(said.contains(result), "{said}");
        site.check_mail();
        let accounts = site.run("account list --json");
        assert!(accounts.contains(NEW), "{accounts}");
        let scripts = site.node().json(&["sieve", "list", "--account", NEW, "--json"]).unwrap();
        assert!(scripts[0]["name"] == "rules" && scripts[0]["active"] == false, "{scripts}");
        assert!(!accounts.contains(OLD) && !accounts.contains("recovered-"), "{accounts}");
        assert_eq!(site.rights(), ["password", "token", "role", "share"]);
        assert!(site.run("admin token list").contains("later"));
    }

    site.run(&format!("account remove {NEW} --yes"));
    let said = site.run(&format!("{line} --yes"));
    assert!(said.contains("removed after an earlier merge"), "{said}");
    assert!(!site.run("account list --json").contains(NEW));

    site.at = 0;
    site.machines.nodes[1].serve();
    site.node().until_status("n2 was declared lost, but is running");
    expect_refusal(&site, "n2", "is in use");
}

fn add_account_with_mail(site: &Site, address: &str) {
    let add = ["account", "add", address, "--password-stdin"];
    let outcome = site.node().run_typing(&add, PASSWORD);
    assert_eq!(outcome.0, 0, "{outcome:?}");
    deliver(site.node().port("smtp"), address, "welcome");
}

fn expect_refusal(site: &Site, name: &str, why: &str) {
    let dir = site.machines.data(name).display().to_string();
    let said = site.node().refused(&["recover", "--merge", &dir, "--yes"]);
    assert!(said.contains(why), "{said}");
}
