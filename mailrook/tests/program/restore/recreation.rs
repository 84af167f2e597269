//! Settings and references that return with a recreated object, however often the restore is
//! interrupted.

use std::{
    collections::HashSet,
    fs,
    io::{BufRead, BufReader, Read, Write},
    os::unix::net::{UnixListener, UnixStream},
    path::Path,
    process::Stdio,
    thread,
};

use super::{USER, append, content, login, put_script, shares, start_with_user};
use crate::{
    by_hand::{Machines, Node},
    harness::{mailrook, outcome},
};

const IDENTITIES: &str = "/private/vendor/mailrook/identities";

/// Runs one command per line, and returns their output.
fn run(node: &Node, lines: &str) -> String {
    let done = |line: &str| node.done(&Vec::from_iter(line.split_whitespace()));
    lines.lines().map(done).collect()
}

/// Starts a server whose user has the annotated mailbox Staff. Returns the command that makes a
/// backup, and the options that read it.
fn start(machines: &mut Machines) -> (String, String) {
    let [backup, key] = ["backup", "key"].map(|name| machines.data(name).display().to_string());
    start_with_user(&mut machines.nodes[0]);
    machines.nodes[0].done(&["backup", "key", &key]);
    let mut imap = login(&machines.nodes[0]);
    let identities = format!(r#"SETMETADATA "" ({IDENTITIES} "[]")"#);
    for command in
        ["CREATE Staff", r#"SETMETADATA Staff (/private/comment "payroll")"#, &identities]
    {
        let said = imap.tagged("e", command);
        assert!(said.contains("e OK"), "{said}");
    }
    append(&mut imap, "Staff", "one");
    (
        format!("backup create --to {backup} --recipient {key}"),
        format!("--from {backup} --key {key}"),
    )
}

/// Mail, rights and settings of the site.
fn site_state(node: &Node) -> String {
    let mut state = run(
        node,
        "domain dkim list example.test --json
         domain dkim list alias.test --json
         alias list --json
         rule list --json
         journal list --json
         account send-as list --json
         share list --account alice@example.test --mailboxes --json
         share list --account cy@other.test --mailboxes --json",
    );
    for user in [USER, "bob@example.test", "cy@other.test"] {
        let shown = node.json(&["account", "show", user, "--json"]).unwrap();
        state += &format!("{} {}\n", shown["sieve"], shown["account"]["disabled_by"]);
    }
    let mut imap = login(node);
    state += &imap.tagged("e", "GETMETADATA Staff /private/comment");
    state += &imap.tagged("e", &format!(r#"GETMETADATA "" {IDENTITIES}"#));
    state + &format!("{:?}", content(&mut imap, "Staff"))
}

/// Reads an HTTP request or response; empty if the peer sends none.
fn read_http(stream: &UnixStream) -> Vec<u8> {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while reader.read_line(&mut head).unwrap() > 2 {}
    let fields = head.to_lowercase();
    let length = fields.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body).unwrap();
    [head.into_bytes(), body].concat()
}

/// Relays requests up to the first that is not in `seen`. That one takes effect, but its reply is
/// lost and the listener closes, so the client cannot clean up.
///
/// Requests for the lease always pass: they name the process, so each attempt's would be new. An
/// interrupted attempt cannot release its lease, and the next one has to take it over.
fn relay(listener: UnixListener, server: &Path, seen: &mut HashSet<Vec<u8>>) {
    loop {
        let (mut client, _) = listener.accept().unwrap();
        let request = read_http(&client);
        if request.is_empty() {
            return;
        }
        let mut upstream = UnixStream::connect(server).unwrap();
        upstream.write_all(&request).unwrap();
        let reply = read_http(&upstream);
        let text = String::from_utf8_lossy(&request);
        let always_passes = text.contains("list\"") || text.contains(r#""step":"lease""#);
        if !always_passes && seen.insert(step_key(request)) {
            return;
        }
        client.write_all(&reply).unwrap();
    }
}

/// Identifies a request. One for mail has the IDs of an unfinished folder, which differ in each run, so
/// only its kind and its words count.
fn step_key(request: Vec<u8>) -> Vec<u8> {
    let address_end = request.windows(5).position(|part| part == b".test").map(|at| at + 5);
    let Some(end) = address_end.filter(|_| request.starts_with(b"POST /v1/mail")) else {
        return request;
    };
    let words =
        request[end..].split(|byte| !byte.is_ascii_alphabetic()).filter(|word| word.len() > 4);
    let kind = request[end.saturating_sub(20)..=end].iter().filter(|byte| !byte.is_ascii_digit());
    kind.chain(words.flatten()).copied().collect()
}

/// Relays requests, but garbles the name of one step of the restore, so that the server refuses it.
fn relay_without_step(step: &str, listener: UnixListener, server: &Path) {
    let field = format!(r#""step":"{step}""#).into_bytes();
    loop {
        let (mut client, _) = listener.accept().unwrap();
        let mut request = read_http(&client);
        if request.is_empty() {
            return;
        }
        if let Some(at) = request.windows(field.len()).position(|part| part == field) {
            request[at + field.len() - 2] = b'_';
        }
        let mut upstream = UnixStream::connect(server).unwrap();
        upstream.write_all(&request).unwrap();
        client.write_all(&read_http(&upstream)).unwrap();
    }
}

/// Relays requests until the restore is about to remove its marks.
fn relay_until_the_end(listener: UnixListener, server: &Path) {
    loop {
        let (mut client, _) = listener.accept().unwrap();
        let request = read_http(&client);
        if request.is_empty() || String::from_utf8_lossy(&request).contains("\"set\":false") {
            return;
        }
        let mut upstream = UnixStream::connect(server).unwrap();
        upstream.write_all(&request).unwrap();
        client.write_all(&read_http(&upstream)).unwrap();
    }
}

/// Runs a command whose requests pass through `relay`.
fn run_relayed(
    node: &Node,
    line: &str,
    relay: impl FnOnce(UnixListener, &Path) + Send,
) -> (i32, String, String) {
    let server = node.config().with_extension("").join("admin.sock");
    let [socket, config] = ["sock", "relay"].map(|end| node.config().with_extension(end));
    let text = fs::read_to_string(node.config()).unwrap();
    fs::write(&config, format!("{text}[admin]\nsocket = {socket:?}\n")).unwrap();
    let listener = UnixListener::bind(&socket).unwrap();
    let output = thread::scope(|scope| {
        scope.spawn(|| relay(listener, &server));
        let mut command = mailrook(&[]);
        command.arg("--config").arg(&config).args(line.split(' '));
        let output = command.stdin(Stdio::null()).output();
        // Ends the relay, unless it has closed already.
        let _ = UnixStream::connect(&socket);
        output
    });
    fs::remove_file(&socket).unwrap();
    outcome(&output.unwrap())
}

/// Repeats a command until it succeeds, interrupting it once after each of its steps. Calls `check`
/// after each interruption, and returns their number.
fn interrupt_each_step(node: &Node, line: &str, check: &dyn Fn()) -> usize {
    let mut seen = HashSet::new();
    loop {
        let before = seen.len();
        let (code, printed, said) =
            run_relayed(node, line, |listener, server| relay(listener, server, &mut seen));
        if seen.len() == before {
            assert_eq!(code, 0, "{printed}{said}");
            return before;
        }
        assert!(before < 200, "no progress: {printed}{said}");
        check();
    }
}

#[test]
#[ignore = "needs --long"]
fn interrupted_restores_end_as_one_whole_restore_does() {
    let mut machines = Machines::new(1);
    let (back_up, from) = start(&mut machines);
    let node = &machines.nodes[0];
    run(
        node,
        "domain alias add alias.test example.test
         domain dkim rotate example.test --every 180d
         domain dkim rotate alias.test --every 90d
         domain add other.test
         admin postmaster other.test
         account add bob@example.test --no-password
         account add cy@other.test --no-password
         alias add team@example.test alice@example.test bob@example.test
         alias senders team@example.test local
         rule add --sender spam@far.test --action reject --domain example.test
         account send-as add bob@example.test alice@example.test
         share add alice@example.test team@example.test read --mailbox INBOX
         share add alice@example.test bob@example.test read --mailbox Staff
         share add cy@other.test alice@example.test read --mailbox INBOX
         account forward set cy@other.test alice@example.test
         account forward set alice@example.test bob@example.test
         account forward set bob@example.test bob@far.test
         journal add alice@example.test --domain example.test
         account disable bob@example.test",
    );
    let before = site_state(node);
    let remove = format!(
        "{back_up}
         journal remove alice@example.test --domain example.test
         account remove alice@example.test --yes
         account remove bob@example.test --yes
         domain alias remove alias.test --yes
         domain remove example.test --yes"
    );
    let restore = format!("restore domain example.test {from}");

    run(node, &remove);
    let said = run(node, &restore);
    for item in [
        "DKIM keys of alias.test",
        "webmail identities",
        "share of Staff of alice",
        "share of INBOX of cy",
        "forwarding of cy",
    ] {
        assert!(said.contains(&format!("Restored: {item}")), "{said}");
    }
    assert_eq!(site_state(node), before);

    let show = |user: &str| node.json(&["account", "show", user, "--json"]);
    let id = show("bob@example.test").unwrap()["account"]["id"].take();
    let staged = format!("restoring-{}@example.test", id.as_str().unwrap());
    let bob_does_not_forward = || {
        if let Ok(bob) = show("bob@example.test").or_else(|_| show(&staged)) {
            let sieve = bob["sieve"].to_string();
            assert!(!sieve.contains("far.test") || sieve.contains("get no mail"), "{bob}");
        }
    };
    run(node, &remove);
    assert!(interrupt_each_step(node, &restore, &bob_does_not_forward) > 30);
    assert_eq!(site_state(node), before);

    // The restore has ended, so the objects keep their settings.
    run(node, "account send-as remove bob@example.test alice@example.test");
    let said = run(node, &restore);
    assert!(!said.contains("Restored:"), "{said}");
}

#[test]
#[ignore = "needs --long"]
fn shares_return_with_a_mailbox_or_account_but_not_to_successors() {
    let mut machines = Machines::new(1);
    let (back_up, from) = start(&mut machines);
    let node = &machines.nodes[0];
    let lines = format!(
        "account add bob@example.test --no-password
         account add cy@example.test --no-password
         account add di@example.test --no-password
         alias add team@example.test cy@example.test
         alias add info@example.test alice@example.test
         alias senders info@example.test local
         share add alice@example.test bob@example.test read --mailbox Staff
         share add alice@example.test cy@example.test read --mailbox Staff
         share add alice@example.test team@example.test read --mailbox Staff
         account send-as add team@example.test alice@example.test
         account forward set alice@example.test di@example.test
         {back_up}
         account rename bob@example.test rob@example.test --drop-old-address
         alias remove team@example.test
         account remove cy@example.test --yes
         account remove di@example.test --yes
         account add cy@example.test --no-password
         alias add team@example.test cy@example.test"
    );
    run(node, &lines);
    let aliases = run(node, "alias list --json");
    let restore = format!("restore account {USER} {from}");

    assert!(login(node).tagged("e", "DELETE Staff").contains("e OK"));
    interrupt_each_step(node, &restore, &|| {});
    assert_eq!(shares(node), ["Staff:rob@example.test"]);
    let comment = login(node).tagged("e", "GETMETADATA Staff /private/comment");
    assert!(comment.contains("payroll"), "{comment}");

    run(node, "account remove alice@example.test --yes");
    for step in ["lease", "find-restored", "defer", "unfinished"] {
        let (code, _, said) =
            run_relayed(node, &restore, |from, to| relay_without_step(step, from, to));
        assert!(code == 1 && said.contains("seems to run an older version"), "{step}: {said}");
    }
    interrupt_each_step(node, &restore, &|| {});
    assert_eq!(shares(node), ["Staff:rob@example.test"]);
    assert_eq!(run(node, "alias list --json"), aliases);
    assert!(!run(node, "account send-as list").contains("team@"));
    assert!(!super::sieve(node).to_string().contains("di@"));
}

#[test]
fn repeated_restore_gives_nothing_to_successors_or_revoked_grantees() {
    let mut machines = Machines::new(1);
    let (back_up, from) = start(&mut machines);
    let node = &machines.nodes[0];
    run(
        node,
        "account add bob@example.test --no-password
         account add cy@example.test --no-password
         alias add team@example.test cy@example.test
         alias add desk@example.test bob@example.test
         alias add inner@example.test bob@example.test
         alias add outer@example.test inner@example.test
         alias add board@example.test inner@example.test
         share add alice@example.test outer@example.test read --mailbox Staff
         alias add info@example.test alice@example.test
         account send-as add bob@example.test alice@example.test
         share add alice@example.test bob@example.test read --mailbox Staff
         account forward set alice@example.test team@example.test desk@example.test",
    );
    put_script(node, USER, "rules", r#"redirect "cy@example.test";"#);
    let lines = format!(
        "{back_up}
         account remove alice@example.test --yes
         account remove cy@example.test --yes
         account add cy@example.test --no-password
         alias add inner@example.test cy@example.test
         alias remove board@example.test inner@example.test
         alias add team@example.test cy@example.test"
    );
    run(node, &lines);
    let restore = format!("restore account {USER} {from}");
    let said = run(node, &format!("{restore} --dry-run"));
    for note in ["Would stay inactive", "not be restored: forwarding to team@"] {
        assert!(said.contains(note), "{said}");
    }
    assert_ne!(run_relayed(node, &restore, relay_until_the_end).0, 0);
    assert_eq!(shares(node), ["Staff:bob@example.test"]);

    let said = login(node).tagged("e", "DELETEACL Staff bob@example.test");
    assert!(said.contains("e OK"), "{said}");
    run(
        node,
        "account send-as remove bob@example.test alice@example.test
         alias remove info@example.test alice@example.test",
    );
    let said = run(node, &restore);
    assert!(!said.contains("Restored:"), "{said}");
    assert!(said.contains("cy@example.test has new recipients"), "{said}");
    assert!(shares(node).is_empty());
    let sieve = super::sieve(node);
    assert_eq!(sieve["scripts"][0]["active"], false, "{sieve}");
    assert_eq!(sieve["forwarding"]["targets"], serde_json::json!(["desk@example.test"]));

    let restore = format!("restore domain example.test {from}");
    run_relayed(node, &restore, relay_until_the_end);
    let aliases = run(node, "alias list --json");
    assert!(aliases.contains("info@") && !aliases.contains("board@"), "{aliases}");
}

#[test]
fn restored_account_gets_no_address_that_was_released_or_reassigned() {
    let mut machines = Machines::new(1);
    let (back_up, from) = start(&mut machines);
    let node = &machines.nodes[0];
    let lines = format!(
        "account add bob@example.test --no-password
         account add zoe@example.test --no-password
         account add kept@example.test --no-password
         account rename kept@example.test released@example.test
         account rename released@example.test given@example.test --drop-old-address
         account rename given@example.test taken@example.test
         account rename taken@example.test kim@example.test --drop-old-address
         alias add desk@example.test kim@example.test
         alias add box@example.test kim@example.test
         alias add shop@example.test bob@example.test
         alias add team@example.test kim@example.test bob@example.test
         account send-as add kim@example.test shop@example.test
         {back_up}
         account remove kim@example.test --yes
         alias remove shop@example.test
         account release released@example.test
         account release given@example.test
         alias add given@example.test zoe@example.test
         alias add taken@example.test zoe@example.test
         alias add desk@example.test zoe@example.test
         alias add shop@example.test zoe@example.test
         alias add team@example.test zoe@example.test
         account add box@example.test --no-password
         account rename bob@example.test rob@example.test --drop-old-address"
    );
    run(node, &lines);
    for (option, verb) in [("--dry-run", "Missing"), ("", "Restored")] {
        let said = run(node, &format!("restore account kim@example.test {from} {option}"));
        let said = said.replace("@example.test", "");
        for note in [
            &format!("{verb}: alias team to kim."),
            &format!("{verb}: alias kept to kim."),
            &format!("{verb}: former address kept of kim."),
            "Not restored, because given has a new owner: alias given to kim.",
            "Not restored, because desk has a new owner: alias desk to kim.",
            "Not restored, because box has a new owner: alias box to kim.",
            "Not restored, because shop has a new owner: send-as grant of shop for kim.",
            "Not restored, because taken has a new owner: former address taken of kim.",
            "released or reassigned: former address given of kim.",
            "released or reassigned: former address released of kim.",
        ] {
            assert!(said.contains(note), "no {note:?} in: {said}");
        }
    }
    let aliases = run(node, "alias list");
    let own = aliases.lines().filter(|line| line.contains("kim@"));
    assert!(own.filter_map(|line| line.split('@').next()).eq(["kept", "team"]), "{aliases}");
    assert!(!run(node, "account send-as list").contains("shop@"));
}

#[test]
fn references_follow_in_an_emptied_cluster_but_not_in_another() {
    let mut machines = Machines::new(2);
    let (back_up, from) = start(&mut machines);
    let lines = format!(
        "domain add other.test
         admin postmaster other.test
         account add cy@other.test --no-password
         account forward set cy@other.test {USER}
         account remove {USER} --yes
         domain remove example.test --yes
         restore domain example.test {from}"
    );
    run(&machines.nodes[0], &back_up);
    let said = run(&machines.nodes[0], &lines);
    assert!(said.contains("Restored: forwarding of cy"), "{said}");

    // Here, another person has had the same address and ID.
    start_with_user(&mut machines.nodes[1]);
    let said = run(&machines.nodes[1], &lines);
    assert!(said.contains("no record of the removal of alice"), "{said}");
    assert!(!said.contains("Restored: forwarding of cy"), "{said}");
}

#[test]
fn script_with_a_computed_target_returns_inactive() {
    let mut machines = Machines::new(1);
    let (back_up, from) = start(&mut machines);
    let node = &machines.nodes[0];
    let script = r#"require "variables"; set "a" "c"; redirect "${a}y@example.test";"#;
    put_script(node, USER, "rules", script);
    run(node, &format!("{back_up}\naccount remove {USER} --yes"));
    let said = run(node, &format!("restore account {USER} {from}"));
    assert!(said.contains("target has a variable"), "{said}");
    let sieve = super::sieve(node);
    assert_eq!(sieve["scripts"][0]["active"], false, "{sieve}");
}
