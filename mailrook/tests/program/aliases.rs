//! Commands on aliases and accounts report what happened, and what depended on it.

use std::fs;

use crate::{by_hand::Machines, harness::failing_dns};

#[test]
fn alias_and_account_commands_report_their_actual_effects() {
    let mut machines = Machines::new(1);
    machines.nodes[0].configure(&failing_dns());
    machines.nodes[0].configure(
        "[[rewrite]]\nfrom = \"@old.test\"\nto = \"@a.test\"\n\
         [[outgoing.route]]\ndomain = \"a.test\"\nhost = \"127.0.0.1\"\n",
    );
    machines.start(1);
    let node = &machines.nodes[0];
    let run = |line: &str| node.run(&line.split(' ').collect::<Vec<_>>());
    let done = |line: &str| node.done(&line.split(' ').collect::<Vec<_>>());
    done("domain add a.test");
    done("account add \u{feff}ann@a.test --no-password");
    done("account add bob@a.test --no-password");
    done("alias add all@a.test ann@a.test bob@a.test");
    done("alias add sales@a.test bob@a.test");
    done("alias add orders@a.test sales@a.test");

    assert!(done("alias add all@a.test Ann@a.test").starts_with("Nothing changed."));
    let (code, _, said) = run("alias remove all@a.test anm@a.test");
    assert_eq!(code, 1);
    assert!(said.contains("it expands to ann@a.test, bob@a.test"), "{said}");
    let said = done("alias remove sales@a.test");
    assert!(said.contains("now reject all mail: orders@a.test"), "{said}");
    let (_, said, _) = run("doctor a.test");
    assert!(said.contains("orders@a.test points to sales@a.test, which does not exist"), "{said}");

    assert!(said.contains("[[outgoing.route]] for a.test is never used"), "{said}");
    let (code, _, warned) = run("config check");
    assert!(code == 0 && warned.contains("for a.test is never used"), "{warned}");
    let (_, said, _) = run("doctor old.test");
    assert!(said.contains("old.test") && !said.contains("is not a local domain"), "{said}");
    assert!(done("domain dns old.test").contains("MX"));

    done("quota set --account ann@a.test 5G --messages 1000");
    assert!(done("quota set --account ann@a.test 6GB").ends_with("messages 1000.\n"));
    assert!(!done("quota set --account ann@a.test 6GB --messages none").contains("1000"));

    done("alias add info@a.test bob@a.test");
    done("domain catch-all a.test bob@a.test");
    let (code, _, asked) = run("account remove bob@a.test");
    assert_eq!(code, 2);
    for said in [asked, done("account remove bob@a.test --yes")] {
        for effect in
            ["lose this target: all@a.test", "only target: info@a.test", "stops working: a.test"]
        {
            assert!(said.contains(effect), "{said}");
        }
    }

    done("domain catch-all a.test ann@a.test");
    done("account add cy@a.test --no-password");
    done("account rename cy@a.test di@a.test");
    let said = done("account remove di@a.test --yes");
    for freed in ["cy@a.test", "di@a.test"] {
        assert!(said.contains(&format!("{freed} goes to the catch-all of a.test")), "{said}");
    }

    let text = fs::read_to_string(node.config()).unwrap();
    fs::write(node.config(), text.replace("n1.example.test", "localhost")).unwrap();
    assert!(run("config check").2.contains("hostname = \"localhost\""));
}
