//! The command line on another machine: by URL and API token, without a configuration file.

use std::{fs, process::Command};

use crate::harness::{Dev, HeldPorts, mailrook, outcome};

/// Runs a command, checks its exit status and a part of its output, and returns its standard output.
#[track_caller]
fn expect(command: &mut Command, status: i32, text: &str) -> String {
    let (code, output, error) = outcome(&command.output().unwrap());
    let checked = if status == 0 { &output } else { &error };
    assert!(code == status && checked.contains(text), "{command:?}: {code}: {output}{error}");
    output
}

#[test]
fn admin_token_is_limited_to_its_role_until_revoked() {
    let dev = Dev::start(&[], &[]);
    let folder = tempfile::tempdir().unwrap();
    let token_file = folder.path().join("laptop.token");
    let site = |line: &str| {
        let token = dev.info["administrator"]["token"].as_str().unwrap();
        dev.remote(0, token, &line.split(' ').collect::<Vec<_>>())
    };
    let laptop = |line: &str| {
        let mut command = site(line);
        command.arg("--admin-token-file").arg(&token_file);
        command
    };
    let add = "admin token add laptop --role domain --domain example.test --expires 1d";
    let token = expect(&mut site(add), 0, "mailrook_admin_");
    fs::write(&token_file, &token).unwrap();

    for (line, status, text) in [
        ("admin whoami", 0, "domain (example.test)"),
        ("account remove user2@example.test --yes", 0, "user2"),
        ("domain report dmarc example.test", 0, ""),
        ("domain add other.test", 1, "role"),
        ("admin set user1@example.test --role site", 1, "role"),
    ] {
        expect(&mut laptop(line), status, text);
    }
    for (line, text) in [
        ("admin set user1@example.test --role help-desk", "now has"),
        ("admin second-factor user1@example.test --yes", "otpauth:"),
        ("admin list", "help-desk  on"),
        ("admin remove user1@example.test", "Removed"),
        ("admin token list", "laptop"),
        ("admin token remove laptop", "Revoked"),
        ("audit user2@example.test", "laptop"),
    ] {
        assert!(!expect(&mut site(line), 0, text).contains(token.trim()));
    }
    expect(&mut laptop("account list"), 1, "rejected the token");
    assert!(!dev.log().contains(token.trim()));

    expect(site("status").env_remove("MAILROOK_ADMIN_CA_FILE"), 3, "not from a trusted CA");
    let closed = HeldPorts::take(1);
    // A proxy in the environment never sees the token.
    let proxy = format!("http://127.0.0.1:{}", closed.base);
    expect(site("admin whoami").env("ALL_PROXY", proxy).env("NO_PROXY", ""), 0, "");
    for (port, text) in [
        (dev.port("https"), "not from the admin API"),
        (dev.port("imap"), "TLS handshake failed"),
        (closed.base, "connection refused"),
    ] {
        expect(&mut site(&format!("doctor --admin-url localhost:{port}")), 3, text);
    }
}

#[test]
fn remote_commands_never_fall_back_to_the_local_server() {
    let folder = tempfile::tempdir().unwrap();
    let command = |line: &str| {
        let mut command = mailrook(&line.split(' ').collect::<Vec<_>>());
        command.current_dir(&folder).env("MAILROOK_CONFIG", "absent.toml");
        command
    };
    let closed = HeldPorts::take(1);
    let url = format!("127.0.0.1:{}", closed.base);
    let local = "acts on the local machine";
    for (line, text) in [
        ("serve", local),
        ("setup --dry-run", local),
        ("dev --nodes 0", local),
        ("config check", local),
        ("cluster init", local),
        ("recover", local),
        ("node join -", local),
        ("restore cluster --from backup --key key", local),
        ("vip check", local),
        ("sendmail -bp", local),
        ("backup list", "--from"),
        ("backup prune --from backup", "absolute path"),
        ("stop --config absent.toml", "use only one"),
        ("--config absent.toml stop", "use only one"),
    ] {
        expect(command(line).env("MAILROOK_ADMIN_URL", &url), 2, text);
    }
    for name in ["MAILROOK_ADMIN_TOKEN", "MAILROOK_ADMIN_TOKEN_FILE"] {
        expect(command("account list").env(name, "a"), 2, "needs --admin-url");
    }
    expect(&mut command("sendmail -bp --admin-url="), 2, local);
    expect(&mut command("stop --admin-url="), 2, "invalid --admin-url");
    expect(&mut command("stop --admin-token-file a"), 2, "need --admin-url");
}
