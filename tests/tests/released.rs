//! Data directories of released programs can be opened, are complete, and gain what is new.
//!
//! `data/released/COMMIT` has a directory as the program of that commit left it, the answers of that
//! program, and a backup with its throwaway key if the program made backups.

#![allow(clippy::unwrap_used, reason = "tests may")]

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime};

use mailrook_tests::client::{Imap, Jmap, Pop3};
use mailrook_tests::cluster::{ServerCertificate, Shim};
use mailrook_tests::harness::{HeldPorts, mailrook_bin, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tempfile::TempDir;

struct Release {
    commit: &'static str,
    /// Clock of the test: minutes after the data was written, so that its queued message has not
    /// expired.
    written_at: i64,
}

const FA0D0E2: Release = Release { commit: "fa0d0e2", written_at: 1_798_075_800 };

const F856F89: Release = Release { commit: "f856f89", written_at: 1_798_262_400 };

const V0_2_0: Release = Release { commit: "3f5eb1d", written_at: 1_798_608_600 };

const V0_3_0: Release = Release { commit: "c1f5e51", written_at: 1_798_761_900 };

const V0_4_0: Release = Release { commit: "a346120", written_at: 1_798_959_000 };

const V0_5_0: Release = Release { commit: "e477b06", written_at: 1_799_216_400 };

/// Feature level to which every older site raises itself before it serves.
const LEVEL_FLOOR: u32 = 16;

/// Commands in the answers that have since been renamed, each with its present spelling.
const RENAMED: [(&str, &str); 4] = [
    ("quota default", "quota show"),
    ("sending limits site", "sending limits --site"),
    ("sieve get user", "sieve get --account user"),
    ("sieve list user", "sieve list --account user"),
];

impl Release {
    fn file(&self, name: &str) -> PathBuf {
        let all = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/released");
        all.join(self.commit).join(name)
    }

    fn answers(&self) -> Answers {
        let answers = fs::read(self.file("answers.json")).unwrap();
        let mut answers: Answers = serde_json::from_slice(&answers).unwrap();
        // These values depend on the time of the query.
        for job in answers.queue["queued"].as_array_mut().unwrap() {
            let job = job.as_object_mut().unwrap();
            for name in ["age_ms", "next_try_in_ms", "next_try", "state", "tries"] {
                job.remove(name);
            }
            for recipient in job["recipients"].as_array_mut().unwrap() {
                recipient.as_object_mut().unwrap().remove("last");
            }
        }
        for (arguments, output) in &mut answers.listings {
            let rename = |line: String, (old, new): (&str, &str)| line.replace(old, new);
            let line = RENAMED.into_iter().fold(arguments.join(" "), rename);
            *arguments = line.split(' ').map(str::to_owned).collect();
            if line == "sending limits --site" {
                // The built-in limits were defaults of configuration keys.
                let limits = output["limits"].as_object_mut().unwrap().values_mut();
                for limit in limits.filter(|limit| limit["set_by"] == "configuration") {
                    limit["set_by"] = json!("default");
                }
            }
            if line == "bayes stats" {
                // Duplicates of `ham` and `spam`.
                output.as_object_mut().unwrap().retain(|name, _| name != "good" && name != "junk");
            }
        }
        let folders = answers.imap.values_mut().flat_map(|user| user.folders.values_mut());
        for (attributes, _) in folders.flat_map(|folder| &mut folder.messages) {
            *attributes = without_recent(attributes);
        }
        // Before 0.2.0, shared mail had the EMAILIDs of the user's own mail, which RFC 8474 §5.1
        // forbids. They begin with the owner's id.
        let folders = answers.imap.values_mut().flat_map(|user| &mut user.folders);
        for (_, shared) in folders.filter(|(name, _)| name.contains("Other Users/user1@")) {
            for (attributes, _) in &mut shared.messages {
                *attributes = attributes.replace("EMAILID (e", "EMAILID (a1-e");
            }
        }
        answers
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Source {
    DataDirectory,
    Backup,
}

/// Contents of `answers.json`. Unknown fields are errors, so that no answer goes unchecked.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Answers {
    imap: BTreeMap<String, Mailboxes>,
    queue: Value,
    domains: Value,
    aliases: Value,
    dns: Value,
    /// Arguments of further commands, each with its output.
    #[serde(default)]
    listings: Vec<(Vec<String>, Value)>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Mailboxes {
    password: String,
    subscribed: Option<Vec<String>>,
    folders: BTreeMap<String, Folder>,
    uidl: Vec<String>,
    app_password: Option<String>,
    jmap: Option<Value>,
    contacts: Option<Value>,
}

#[derive(Deserialize, Debug, PartialEq)]
struct Folder {
    uidvalidity: String,
    /// Attributes and the SHA-256 of the body.
    messages: Vec<(String, String)>,
}

/// A `mailrook serve` on a copy of a released directory, with the clock of that time.
struct Server {
    child: Child,
    config: PathBuf,
    ports: HeldPorts,
    certificate: ServerCertificate,
    source: Source,
    _folder: TempDir,
}

impl Server {
    fn start(release: &Release, source: Source) -> Self {
        let folder = tempfile::Builder::new().prefix("mailrook-released-").tempdir().unwrap();
        // The user `nobody` must be able to enter it.
        fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let data = folder.path().join("data");
        fs::create_dir(&data).unwrap();
        let (archive, into) = match source {
            Source::DataDirectory => ("store.tar.gz", data.as_path()),
            Source::Backup => ("backup.tar.gz", folder.path()),
        };
        run(Command::new("tar").arg("-xzf").arg(release.file(archive)).arg("-C").arg(into));
        let mut user = "";
        if rustix::process::geteuid().is_root() {
            user = "user = \"nobody\"\n";
            run(Command::new("chown").arg("-R").arg("nobody").arg(&data));
        }

        let ports = HeldPorts::take(3).unwrap();
        let certificate = ServerCertificate::make(folder.path()).unwrap();
        let config = folder.path().join("mailrook.toml");
        let text = format!(
            "hostname = \"mail.example.test\"\ndata_dir = \"data\"\n{user}\
             [listen]\nsmtp = []\nsubmission = []\nsubmissions = []\nimaps = []\npop3s = []\nhttp = []\n\
             imap = [\"127.0.0.1:{}\"]\npop3 = [\"127.0.0.1:{}\"]\nhttps = [\"127.0.0.1:{}\"]\n\
             [[tls.certificate]]\nchain = {:?}\nkey = {:?}\n\
             [login]\nplaintext = true\n[outgoing]\nsend = false\n[store]\ndisk_reserve = \"0B\"\n",
            ports.base,
            ports.base + 1,
            ports.base + 2,
            certificate.chain,
            certificate.key,
        );
        fs::write(&config, text).unwrap();

        let control =
            Shim::build(folder.path()).unwrap().control(&folder.path().join("clock")).unwrap();
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
        control.clock_off_by(release.written_at - i64::try_from(now).unwrap()).unwrap();
        if source == Source::Backup {
            let mut restore = Command::new(mailrook_bin().unwrap());
            control.load(&mut restore);
            restore.args(["restore", "cluster", "--config"]).arg(&config);
            restore.arg("--from").arg(folder.path().join("backup"));
            run(restore.arg("--key").arg(folder.path().join("backup.key")));
        }
        let mut command = Command::new(mailrook_bin().unwrap());
        control.load(&mut command);
        command.args(["serve", "--config"]).arg(&config);
        let child = command.stderr(Stdio::null()).spawn().unwrap();
        let server = Self { child, config, ports, certificate, source, _folder: folder };
        wait_until(Duration::from_secs(60), "the server to be ready", || {
            server.run(&["domain", "list"]).status.success()
        })
        .unwrap();
        server
    }

    fn run(&self, arguments: &[&str]) -> std::process::Output {
        Command::new(mailrook_bin().unwrap())
            .args(arguments)
            .args(["--json", "--config"])
            .arg(&self.config)
            .output()
            .unwrap()
    }

    /// Output of a command as JSON.
    fn json(&self, arguments: &[&str]) -> Value {
        let output = self.run(arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn imap(&self, user: &str, password: &str) -> Imap {
        Imap::login(self.ports.base, user, password).unwrap()
    }

    fn jmap(&self, user: &str, password: &str) -> Jmap {
        let port = self.ports.base + 2;
        Jmap::login(port, &self.certificate.chain, user, password).unwrap()
    }

    fn stop(mut self) {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, Signal::TERM).unwrap();
        assert!(self.child.wait().unwrap().success());
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn run(command: &mut Command) {
    let status = command.status().unwrap();
    assert!(status.success(), "{command:?}: {status}");
}

/// Removes `\Recent`, which belongs to the session.
fn without_recent(attributes: &str) -> String {
    attributes.replace("\\Recent ", "").replace(" \\Recent", "").replace("\\Recent", "")
}

/// All messages of a mailbox, in the form of `answers.json`.
fn folder(imap: &mut Imap, name: &str) -> Folder {
    let name = name.trim_matches('"');
    let selected = imap.ok(&format!("EXAMINE \"{name}\"")).unwrap();
    let messages = if selected.exists() == Some(0) {
        Vec::new()
    } else {
        let items = "UID FLAGS INTERNALDATE RFC822.SIZE EMAILID";
        let told = imap.ok(&format!("FETCH 1:* ({items})")).unwrap();
        let bodies = imap.uid_fetch("1:*", "BODY.PEEK[]").unwrap();
        told.lines()
            .iter()
            .filter_map(|line| line.split_once("FETCH ("))
            .zip(bodies)
            .map(|((_, attributes), body)| {
                let body = body.get("BODY[]").unwrap().bytes();
                let digest = Sha256::digest(body);
                let digest = digest.iter().map(|b| format!("{b:02x}")).collect();
                let stored = without_recent(attributes);
                (stored.strip_suffix(')').unwrap().to_owned(), digest)
            })
            .collect()
    };
    Folder { uidvalidity: selected.code("UIDVALIDITY").unwrap().remove(0), messages }
}

/// Checks that `told` has each member of `expected` with the same value; newer programs may add
/// members.
fn assert_says(told: &Value, expected: &Value, place: &str) {
    match (told, expected) {
        (Value::Object(told), Value::Object(expected)) => {
            for (key, value) in expected {
                let place = format!("{place}.{key}");
                assert_says(told.get(key).unwrap_or(&Value::Null), value, &place);
            }
        }
        (Value::Array(told), Value::Array(expected)) => {
            assert_eq!(told.len(), expected.len(), "{place}: {told:?}");
            for (at, (told, expected)) in told.iter().zip(expected).enumerate() {
                assert_says(told, expected, &format!("{place}[{at}]"));
            }
        }
        _ => assert_eq!(told, expected, "{place}"),
    }
}

#[test]
fn data_directory_of_release_fa0d0e2_opens_intact() {
    let answers = FA0D0E2.answers();
    let server = Server::start(&FA0D0E2, Source::DataDirectory);
    assert_whole_across_upgrade(&server, &FA0D0E2);
    threads_are_gained_in_use(&server, &answers);
    server.stop();
}

#[test]
fn data_directory_of_release_f856f89_opens_intact() {
    let server = Server::start(&F856F89, Source::DataDirectory);
    assert_whole_across_upgrade(&server, &F856F89);
    server.stop();
}

#[test]
fn rewind_time_repairs_future_timestamps_in_data_of_release_f856f89() {
    let earlier = Release { written_at: F856F89.written_at - 300 * 86_400, ..F856F89 };
    let server = Server::start(&earlier, Source::DataDirectory);
    let is_ahead = || {
        let status = server.run(&["status"]).stdout;
        String::from_utf8_lossy(&status).contains("newest entry of the Raft log")
    };
    wait_until(Duration::from_secs(60), "the report", is_ahead).unwrap();
    server.json(&["cluster", "rewind-time"]);
    wait_until(Duration::from_secs(60), "the rewind", || !is_ahead()).unwrap();
    let mut answers = F856F89.answers();
    // The dates of queued mail have moved back.
    answers.queue = json!({"total": answers.queue["queued"].as_array().unwrap().len()});
    assert_whole(&server, &answers);
    server.stop();
}

#[test]
fn backup_of_release_f856f89_restores_intact() {
    let server = Server::start(&F856F89, Source::Backup);
    assert_whole_across_upgrade(&server, &F856F89);
    server.stop();
}

#[test]
fn data_directory_of_release_0_2_0_opens_intact() {
    let server = Server::start(&V0_2_0, Source::DataDirectory);
    assert_whole_across_upgrade(&server, &V0_2_0);
    server.stop();
}

#[test]
fn backup_of_release_0_2_0_restores_intact() {
    let server = Server::start(&V0_2_0, Source::Backup);
    assert_whole_across_upgrade(&server, &V0_2_0);
    server.stop();
}

#[test]
fn data_directory_of_release_0_3_0_opens_intact() {
    let server = Server::start(&V0_3_0, Source::DataDirectory);
    assert_whole_across_upgrade(&server, &V0_3_0);
    server.stop();
}

#[test]
fn backup_of_release_0_3_0_restores_intact() {
    let server = Server::start(&V0_3_0, Source::Backup);
    assert_whole_across_upgrade(&server, &V0_3_0);
    server.stop();
}

#[test]
fn data_directory_of_release_0_4_0_opens_intact() {
    let server = Server::start(&V0_4_0, Source::DataDirectory);
    assert_whole_across_upgrade(&server, &V0_4_0);
    server.stop();
}

#[test]
fn backup_of_release_0_4_0_restores_intact() {
    let server = Server::start(&V0_4_0, Source::Backup);
    assert_whole_across_upgrade(&server, &V0_4_0);
    server.stop();
}

#[test]
fn data_directory_of_release_0_5_0_opens_intact() {
    let server = Server::start(&V0_5_0, Source::DataDirectory);
    assert_whole_across_upgrade(&server, &V0_5_0);
    server.stop();
}

#[test]
fn backup_of_release_0_5_0_restores_intact() {
    let server = Server::start(&V0_5_0, Source::Backup);
    assert_whole_across_upgrade(&server, &V0_5_0);
    server.stop();
}

/// Checks the data at the floor, where the site stays until told otherwise, and then at the highest
/// level.
fn assert_whole_across_upgrade(server: &Server, release: &Release) {
    assert_eq!(server.json(&["status"])["upgrade"]["feature_level"], LEVEL_FLOOR);
    assert_whole(server, &release.answers());
    server.json(&["cluster", "upgrade"]);
    assert_whole(server, &release.answers());
}

fn assert_whole(server: &Server, answers: &Answers) {
    assert_says(&server.json(&["queue", "list"]), &answers.queue, "queue");
    assert_says(&server.json(&["domain", "list"]), &answers.domains, "domains");
    // The upgrade adds the default aliases, unless the release already had them.
    let is_default = |alias: &Value| alias["is_default"] == true;
    let mut aliases = server.json(&["alias", "list"]);
    if !answers.aliases.as_array().unwrap().iter().any(is_default) {
        aliases.as_array_mut().unwrap().retain(|alias| !is_default(alias));
    }
    assert_says(&aliases, &answers.aliases, "aliases");
    for (arguments, expected) in &answers.listings {
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        assert_says(&server.json(&arguments), expected, &arguments.join(" "));
    }
    // Only the DNS keys are stored; the other records follow from the configuration.
    let keys = |records: &Value| -> Vec<Value> {
        let records = records.as_array().unwrap().iter();
        records
            .filter(|record| record["name"].as_str().unwrap().contains("._domainkey."))
            .map(|record| record["value"].clone())
            .collect()
    };
    let dns = server.json(&["domain", "dns", "example.test"]);
    assert_eq!(keys(&answers.dns).len(), 2);
    assert_eq!(keys(&dns), keys(&answers.dns));

    for (user, expected) in &answers.imap {
        let mut imap = server.imap(user, &expected.password);
        let subscribed = imap.ok("LSUB \"\" *").unwrap().lines();
        let subscribed: Vec<&str> =
            subscribed.iter().map(|line| line.trim_start_matches("* LSUB ")).collect();
        if let Some(expected) = &expected.subscribed {
            assert_eq!(&subscribed, expected, "{user}");
        }
        for (name, expected) in &expected.folders {
            assert_eq!(&folder(&mut imap, name), expected, "{user}: {name}");
        }
        imap.logout().unwrap();
        let mut pop3 = Pop3::login(server.ports.base + 1, user, &expected.password).unwrap();
        let uidl: Vec<String> =
            pop3.uidl().unwrap().into_iter().map(|(number, id)| format!("{number} {id}")).collect();
        assert_eq!(uidl, expected.uidl, "{user}");
        pop3.quit().unwrap();
        if let Some(password) = &expected.app_password {
            server.imap(user, password).logout().unwrap();
        }
        if let Some(jmap) = &expected.jmap {
            let client = &mut server.jmap(user, &expected.password);
            assert_same_emails(client, jmap, server.source);
            assert_all_objects(client, "Identity/get", &jmap["identities"]);
        }
        if let Some(contacts) = &expected.contacts {
            let client = &mut server.jmap(user, &expected.password);
            client.set_using(&["urn:ietf:params:jmap:core", "urn:ietf:params:jmap:contacts"]);
            assert_all_objects(client, "ContactCard/get", contacts);
        }
    }
}

/// Checks the list that a `/get` method returns for the whole account.
fn assert_all_objects(jmap: &mut Jmap, method: &str, expected: &Value) {
    let answer = jmap.call(&[(method, json!({"ids": null}))]).unwrap();
    assert_says(&answer[0]["list"], expected, method);
}

/// Ids are the same, and a client with the state of then can go on from it, unless a restore has
/// begun a new history.
fn assert_same_emails(jmap: &mut Jmap, expected: &Value, source: Source) {
    let emails = expected["emails"].as_array().unwrap();
    let ids: Vec<&Value> = emails.iter().map(|email| &email["id"]).collect();
    let properties: Vec<&String> = emails[0].as_object().unwrap().keys().collect();
    let calls = [
        ("Email/get", json!({"ids": ids, "properties": properties})),
        ("Email/changes", json!({"sinceState": expected["state"]})),
    ];
    let answer = jmap.call(&calls).unwrap();
    assert_eq!(answer[0]["list"], expected["emails"]);
    let changes = &answer[1];
    match source {
        Source::DataDirectory => assert_eq!(changes["destroyed"], json!([]), "{changes}"),
        Source::Backup => assert_eq!(changes["type"], "cannotCalculateChanges", "{changes}"),
    }
}

/// Emails from before threads have one each once the server has raised its feature level, while somebody is logged in. Answers
/// to them join it.
fn threads_are_gained_in_use(server: &Server, answers: &Answers) {
    let (user, expected) = answers.imap.first_key_value().unwrap();
    let old = expected.folders.values().map(|folder| folder.messages.len());
    let old: usize = old.sum();
    let mut imap = server.imap(user, &expected.password);
    imap.ok("SELECT INBOX").unwrap();
    let mut jmap = server.jmap(user, &expected.password);
    let all =
        json!({"ids": null, "properties": ["messageId", "threadId", "subject", "mailboxIds"]});
    let mut emails = Vec::new();
    let upgraded = wait_until(Duration::from_secs(60), "the emails", || {
        let answer = jmap.call(&[("Email/get", all.clone())]).unwrap();
        emails = answer[0]["list"].as_array().cloned().unwrap_or_default();
        // Until then, clients are told to come again.
        answer[0]["type"] != "serverUnavailable"
    });
    upgraded.unwrap();
    // Copies of a message are one email in several mailboxes.
    let places = emails.iter().map(|email| email["mailboxIds"].as_object().unwrap().len());
    assert_eq!(places.sum::<usize>(), old, "{emails:?}");
    assert!(emails.iter().all(|email| email["threadId"].is_string()));
    let question = emails.iter().find(|email| email["messageId"].is_array());
    let question = question.unwrap();
    let (id, subject) = (&question["messageId"][0], &question["subject"]);
    let answer = format!(
        "Subject: Re: {}\r\nIn-Reply-To: <{}>\r\n\r\ntext\r\n",
        subject.as_str().unwrap(),
        id.as_str().unwrap()
    );
    imap.append("INBOX", "", answer.as_bytes()).unwrap();
    let thread = json!({"ids": [question["threadId"]]});
    let thread = jmap.call(&[("Thread/get", thread)]).unwrap();
    let emails = thread[0]["list"][0]["emailIds"].as_array().unwrap();
    assert!(emails.contains(&question["id"]) && emails.len() >= 2, "{emails:?}");
}
