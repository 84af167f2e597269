//! `status` never says "all is well" over a failure. Each subsystem is broken in turn, on one node of
//! three; another node must show the problem in `status`, `doctor`, a metric and an alert.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
    sync::mpsc::{TryRecvError, channel},
    thread,
    time::{Duration, Instant},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use mailrook_test_wait::wait_until;
use serde_json::{Value, json};

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    harness::{Session, UNTRUSTED, failing_dns, http, outcome},
};

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/dist/prometheus/mailrook.rules.yml");
const USER: &str = "a@example.test";
const PASSWORD: &str = "correct horse battery";

/// Nothing listens on port 1, so the relay host fails at once, and nothing leaves the machine.
const SETTINGS: &str = "\
[outgoing]
delay_notice_after = \"1s\"
[[outgoing.route]]
domain = \"*\"
host = \"127.0.0.1\"
port = 1
";

/// A node with any variable keeps its user, so its files have one owner with and without `faketime`.
const KEEP_USER: (&str, &str) = ("TZ", "UTC");

/// Time in which the balancer acts: ten seconds for a new leader to settle, and a few passes.
const BALANCED_WITHIN: Duration = Duration::from_secs(13);

struct Failure {
    subsystem: &'static str,
    /// Words that the problem must contain.
    says: &'static str,
    cause: fn(&mut Cluster),
    repair: fn(&mut Cluster),
}

struct Cluster {
    machines: Machines,
    /// Configuration of the third node while it is healthy.
    healthy_config: String,
}

impl Cluster {
    fn start(settings: impl FnOnce(&Path) -> String) -> Cluster {
        let mut machines = Machines::new(3);
        let settings = settings(&machines.data(""));
        for node in &mut machines.nodes {
            node.environment = vec![KEEP_USER];
            node.configure(&failing_dns());
            node.configure(SETTINGS);
            node.configure(&settings);
        }
        machines.start(3);
        let node = &machines.nodes[0];
        node.done(&["domain", "add", "example.test"]);
        let added = node.run_typing(&["account", "add", USER, "--password-stdin"], PASSWORD);
        assert_eq!(added.0, 0, "{added:?}");
        let healthy_config = fs::read_to_string(machines.nodes[2].config()).unwrap();
        Cluster { machines, healthy_config }
    }

    /// Node that is asked.
    fn observer(&self) -> &Node {
        &self.machines.nodes[0]
    }

    /// Node that is broken.
    fn patient(&mut self) -> &mut Node {
        &mut self.machines.nodes[2]
    }

    fn path(&self, name: &str) -> PathBuf {
        self.machines.data(name)
    }

    fn restart_with(&mut self, edit: impl FnOnce(String) -> String) {
        let config = edit(self.healthy_config.clone());
        self.patient().kill();
        // The kill only saves time, and must not add a crash loop to the failure under test.
        fs::remove_file(self.path("n3/crashes")).unwrap();
        let node = self.patient();
        fs::write(node.config(), config).unwrap();
        node.serve();
    }

    fn restart_healthy(&mut self) {
        self.patient().environment = vec![KEEP_USER];
        self.restart_with(|config| config);
        self.patient().until_started();
    }

    fn submit(&self, recipient: &str) {
        let (mut smtp, _) = Session::open(self.observer().port("submission"));
        let login = BASE64_STANDARD.encode(format!("\0{USER}\0{PASSWORD}"));
        for (command, code) in [
            ("EHLO client.test".to_owned(), "250"),
            (format!("AUTH PLAIN {login}"), "235"),
            (format!("MAIL FROM:<{USER}>"), "250"),
            (format!("RCPT TO:<{recipient}>"), "250"),
            ("DATA".to_owned(), "354"),
            (format!("From: {USER}\r\nSubject: x\r\n\r\nx\r\n."), "250"),
        ] {
            let reply = smtp.ask(&command);
            assert!(reply.starts_with(code), "{command}: {reply}");
        }
    }

    fn imap(&self) -> Session {
        let (mut imap, _) = Session::open(self.observer().port("imap"));
        for command in [&format!("LOGIN {USER} \"{PASSWORD}\""), "SELECT INBOX"] {
            let reply = imap.tagged("a", command);
            assert!(reply.contains("a OK"), "{reply}");
        }
        imap
    }

    /// Waits until the groups have the wanted leaders; returns them with their terms.
    fn until_leaders(&self, is_wanted: fn(&[&str]) -> bool) -> String {
        let mut found = String::new();
        wait_until(TIMEOUT, "the expected leaders", || {
            let status = self.observer().json(&["status", "--json"])?;
            let groups = status["cluster"]["groups"].as_array().ok_or("no groups")?;
            let leaders = groups.iter().map(|group| group["leader"].as_str());
            let leaders = leaders.collect::<Option<Vec<_>>>().ok_or("no leader")?;
            let terms: Vec<_> = groups.iter().map(|group| &group["term"]).collect();
            found = format!("{leaders:?} {terms:?}");
            is_wanted(&leaders).then_some(()).ok_or(found.clone())
        })
        .unwrap();
        found
    }

    fn expect_healthy(&self) {
        wait_until(TIMEOUT, "all is well", || {
            let (code, printed, _) = self.observer().run(&["status", "--check"]);
            let is_well = code == 0 && printed.contains("ready, all is well.");
            is_well.then_some(()).ok_or(printed)
        })
        .unwrap();
    }

    fn expect_problem(&self, Failure { subsystem, says, .. }: &Failure) {
        let node = self.observer();
        let lists_it = |findings: &Value| {
            findings.as_array().into_iter().flatten().any(|finding| {
                finding["subsystem"] == *subsystem
                    && finding["found"].as_str().is_some_and(|found| found.contains(says))
            })
        };
        wait_until(TIMEOUT, &format!("{subsystem}: status --json"), || {
            let status = node.json(&["status", "--json"])?;
            lists_it(&status["problems"]).then_some(()).ok_or(status["problems"].to_string())
        })
        .unwrap();
        // Each command asks the other nodes again, and lists a late report as missing.
        wait_until(TIMEOUT, &format!("{subsystem}: status --check"), || {
            let (code, printed, _) = node.run(&["status", "--check"]);
            assert_eq!(code, 1, "{subsystem}: {printed}");
            assert!(!printed.contains("all is well"), "{subsystem}: {printed}");
            printed.contains(says).then_some(()).ok_or(printed)
        })
        .unwrap();

        wait_until(TIMEOUT, &format!("{subsystem}: doctor"), || {
            let (code, printed, said) = node.run(&["doctor", "--json"]);
            let diagnosis: Value = serde_json::from_str(&printed).expect(&said);
            assert_eq!(code, 1, "{subsystem}: {printed}");
            lists_it(&diagnosis["findings"]).then_some(()).ok_or(printed)
        })
        .unwrap();

        let series = format!("mailrook_problems{{subsystem=\"{subsystem}\",");
        let mut metrics = String::new();
        wait_until(TIMEOUT, &format!("{subsystem}: the metric"), || {
            metrics = http(node.port("http"), "/metrics").1;
            let is_raised = |line: &str| line.starts_with(&series) && !line.ends_with(" 0");
            metrics.lines().any(is_raised).then_some(()).ok_or(metrics.clone())
        })
        .unwrap();
        self.expect_alert(
            &metrics,
            &format!("alertname=\"MailrookProblem\", subsystem=\"{subsystem}\""),
        );
    }

    /// Has Prometheus evaluate the shipped rules over a quarter of an hour of this scrape.
    fn expect_alert(&self, metrics: &str, labels: &str) {
        let samples = metrics.lines().filter(|line| !line.starts_with('#'));
        let series = samples.map(|line| {
            let (series, value) = line.rsplit_once(' ').unwrap();
            json!({"series": series, "values": format!("{value}x15")})
        });
        let test = json!({"rule_files": [RULES], "tests": [{
            "interval": "1m",
            "input_series": series.collect::<Vec<_>>(),
            "promql_expr_test": [{
                "expr": format!("max(ALERTS{{alertstate=\"firing\", {labels}}})"),
                "eval_time": "15m",
                "exp_samples": [{"labels": "{}", "value": 1}],
            }],
        }]});
        let file = self.path("alert.yml");
        fs::write(&file, test.to_string()).unwrap();
        test_rules(&file);
    }

    fn break_each(&mut self, failures: &[Failure]) {
        self.expect_healthy();
        for failure in failures {
            (failure.cause)(self);
            self.expect_problem(failure);
            (failure.repair)(self);
            self.expect_healthy();
        }
    }
}

fn test_rules(file: &Path) {
    let run = Command::new("promtool").args(["test", "rules"]).arg(file).output();
    let (code, printed, said) = outcome(&run.expect("promtool, of Debian's package prometheus"));
    assert_eq!(code, 0, "{printed}{said}");
}

fn use_expired_certificate(cluster: &mut Cluster) {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut parameters = rcgen::CertificateParams::new(["n3.example.test".to_owned()]).unwrap();
    parameters.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let pem = parameters.self_signed(&key).unwrap().pem() + key.serialize_pem().as_str();
    let file = cluster.path("expired.pem");
    fs::write(&file, pem).unwrap();
    fs::set_permissions(&file, PermissionsExt::from_mode(0o644)).unwrap();
    cluster.restart_with(|config| {
        format!("{config}[[tls.certificate]]\nchain = {file:?}\nkey = {file:?}\n")
    });
}

fn use_unreachable_identity_provider(cluster: &mut Cluster, settings: &str) {
    let made = rcgen::generate_simple_self_signed(["n3.example.test".to_owned()]).unwrap();
    let file = cluster.path("webmail.pem");
    fs::write(&file, made.cert.pem() + made.signing_key.serialize_pem().as_str()).unwrap();
    fs::set_permissions(&file, PermissionsExt::from_mode(0o644)).unwrap();
    cluster.restart_with(|config| {
        let config = config.replace("[listen]\n", "[listen]\nhttps = [\"127.0.0.1:0\"]\n");
        format!(
            "{config}[[tls.certificate]]\nchain = {file:?}\nkey = {file:?}\n\
             [oauth]\nissuer = \"http://127.0.0.1:1\"\n{settings}\n"
        )
    });
}

fn deliver_with_site_script(cluster: &Cluster, commands: &str) {
    let script = format!("require \"fileinto\"; {commands}");
    let put = ["sieve", "put", "--site", "before"];
    let stored = cluster.observer().run_typing(&put, &script);
    assert_eq!(stored.0, 0, "{stored:?}");
    cluster.submit(USER);
}

/// Puts a file in the place of a folder of the repository, or the reverse: permissions would not stop root.
/// Sends spam to the broken node from loopback, which its configuration does not list.
fn send_spam_from_loopback(cluster: &mut Cluster) {
    let filter = "[filter]\ngreeting_pause = '0s'\ngreylist = 'never'\nspam_threshold = 1.0\n\
                  reject_threshold = 1.0\n";
    cluster.restart_with(|config| format!("{config}{UNTRUSTED}{filter}"));
    let node = cluster.patient();
    node.until_started();
    let (mut smtp, _) = Session::open(node.port("smtp"));
    for command in
        ["EHLO client.test", "MAIL FROM:<a@b.test>", &format!("RCPT TO:<{USER}>"), "DATA"]
    {
        let reply = smtp.ask(command);
        assert!(reply.starts_with(['2', '3']), "{command}: {reply}");
    }
    let reply = smtp.ask("Subject: no author, no date\r\n\r\nx\r\n.");
    assert!(reply.starts_with("451 4.7.1") && reply.contains("deferred as spam"), "{reply}");
    let entry = r#"`[[smtp_client]]` `preset = "gateway"` `networks = ["127.0.0.1"]`"#;
    cluster.observer().until_status(entry);
}

fn block(cluster: &Cluster, name: &str) {
    let (path, aside) = (cluster.path("backup").join(name), cluster.path("aside"));
    fs::rename(&path, &aside).unwrap();
    match aside.is_dir() {
        true => fs::write(path, "").unwrap(),
        false => fs::create_dir(path).unwrap(),
    }
}

fn unblock(cluster: &Cluster, name: &str) {
    let path = cluster.path("backup").join(name);
    fs::remove_file(&path).or_else(|_| fs::remove_dir(&path)).unwrap();
    fs::rename(cluster.path("aside"), path).unwrap();
}

#[test]
#[ignore = "needs --system"]
fn backup_failures_show_in_every_health_report() {
    let mut cluster = Cluster::start(|folder| {
        let key = mailrook_backup::Identity::generate().unwrap().recipient();
        let to = folder.join("backup");
        format!("[backup]\nto = {to:?}\nrecipients = [\"{key}\"]\nverify_every = \"0s\"\n")
    });
    cluster.observer().done(&["backup", "create"]);
    let failures = [
        Failure {
            subsystem: "backup",
            says: "the last snapshot failed",
            cause: |cluster| {
                block(cluster, "uses");
                cluster.observer().refused(&["backup", "create"]);
            },
            repair: |cluster| {
                unblock(cluster, "uses");
                cluster.observer().done(&["backup", "create"]);
            },
        },
        Failure {
            subsystem: "backup",
            says: "the Raft log is not archived",
            cause: |cluster| {
                block(cluster, "logs");
                cluster.submit(USER);
            },
            repair: |cluster| unblock(cluster, "logs"),
        },
        Failure {
            subsystem: "backup",
            says: "old backups cannot be removed",
            cause: |cluster| {
                block(cluster, "log-begin");
                cluster.observer().refused(&["backup", "prune"]);
            },
            repair: |cluster| {
                unblock(cluster, "log-begin");
                cluster.observer().done(&["backup", "prune"]);
            },
        },
    ];
    let is_long = std::env::var_os("MAILROOK_LONG").is_some();
    cluster.break_each(if is_long { &failures } else { &failures[..1] });
}

#[test]
#[ignore = "needs --long"]
fn unmounted_cold_tier_shows_in_every_health_report() {
    let mut cluster = Cluster::start(|folder| {
        let key = mailrook_backup::Identity::generate().unwrap().recipient();
        let (backup, cold) = (folder.join("backup"), folder.join("cold"));
        format!("[backup]\nto = {backup:?}\nrecipients = [\"{key}\"]\n[cold]\nto = {cold:?}\n")
    });
    cluster.observer().done(&["backup", "create"]);
    wait_until(TIMEOUT, "a report of every shard", || {
        let status = cluster.observer().json(&["cold", "status", "--json"])?;
        (status["is_complete"] == true).then_some(()).ok_or(status.to_string())
    })
    .unwrap();
    cluster.break_each(&[Failure {
        subsystem: "cold",
        says: "The cold tier is unreachable",
        cause: |cluster| fs::rename(cluster.path("cold"), cluster.path("aside")).unwrap(),
        repair: |cluster| fs::rename(cluster.path("aside"), cluster.path("cold")).unwrap(),
    }]);
}

#[test]
#[ignore = "needs --long"]
fn unwritable_word_index_shows_in_every_health_report() {
    Cluster::start(|_| String::new()).break_each(&[Failure {
        subsystem: "server",
        says: "The word index of n3 cannot be updated",
        cause: |cluster| {
            fs::write(cluster.path("n3/store/words"), "").unwrap();
            cluster.submit(USER);
        },
        repair: |cluster| fs::remove_file(cluster.path("n3/store/words")).unwrap(),
    }]);
}

#[test]
#[ignore = "needs --long"]
fn crash_loop_shows_in_every_health_report_and_keeps_leaders_away() {
    Cluster::start(|_| String::new()).break_each(&[Failure {
        subsystem: "server",
        says: "n3 has crashed or was killed 4 times in a row",
        cause: |cluster| {
            for crashes in 1..=4 {
                let node = cluster.patient();
                node.kill();
                node.serve();
                node.until_started();
                if crashes == 1 {
                    cluster.expect_healthy();
                }
            }
            let metrics = http(cluster.patient().port("http"), "/metrics").1;
            cluster.expect_alert(&metrics, "alertname=\"MailrookCrashLooping\"");
            // Without the backoff, the balancer would give each node one group.
            let mut last_led = Instant::now();
            wait_until(TIMEOUT, "n3 leads no group", || {
                let leaders = cluster.until_leaders(|_| true);
                if leaders.contains("n3") {
                    last_led = Instant::now();
                }
                (last_led.elapsed() > BALANCED_WITHIN).then_some(()).ok_or(leaders)
            })
            .unwrap();
        },
        repair: |cluster| {
            cluster.patient().stop();
            cluster.patient().serve();
            cluster.until_leaders(|leaders| leaders.contains(&"n3"));
        },
    }]);
}

#[test]
#[ignore = "needs --long"]
fn overload_names_the_account_and_degrades_no_node() {
    let cluster = Cluster::start(|_| String::new());
    let mut imap = cluster.imap();
    // A message may have 1,000 copies, so these 8,192 can be copied 60 times.
    let messages = (0..512).map(|number| format!(" {{17+}}\r\nSubject: {number:03}\r\n\r\nx"));
    let append = format!("APPEND INBOX{}", messages.collect::<String>());
    for command in
        ["CREATE Copies", &append, "NOOP"].into_iter().chain(["COPY 1:* INBOX", "NOOP"].repeat(4))
    {
        let reply = imap.tagged("a", command);
        assert!(reply.contains("a OK"), "{command}: {reply}");
    }
    drop(imap);
    let sessions = [(); 10].map(|()| cluster.imap());
    let is_balanced =
        |leaders: &[&str]| ["n1", "n2", "n3"].iter().all(|name| leaders.contains(name));
    let leaders = cluster.until_leaders(is_balanced);
    thread::scope(|scope| {
        // Dropping the senders stops the load, also if an assertion fails.
        let _senders = sessions.map(|mut imap| {
            let (sender, stop) = channel::<()>();
            scope.spawn(move || {
                while stop.try_recv() == Err(TryRecvError::Empty) {
                    imap.tagged("a", "COPY 1:* Copies");
                }
            });
            sender
        });
        for node in &cluster.machines.nodes {
            wait_until(TIMEOUT, "the overload at each node", || {
                let printed = node.run(&["status"]).1;
                for blame in ["degraded", "stalled", "0 of 3"] {
                    assert!(!printed.contains(blame), "{printed}");
                }
                assert_eq!(node.readiness().unwrap().0, 200);
                printed.contains("Overload of shard").then_some(()).ok_or(printed)
            })
            .unwrap();
        }
        cluster.expect_problem(&Failure {
            subsystem: "load",
            says: "a@example.test (COPY,",
            cause: |_| {},
            repair: |_| {},
        });
    });
    assert_eq!(cluster.until_leaders(|_| true), leaders);
}

/// A logged error would be reported for a day after space was freed.
#[test]
fn full_disk_is_not_also_reported_as_a_logged_error() {
    let mut machines = Machines::new(1);
    machines.start(1);
    let node = &mut machines.nodes[0];
    // The node has to start, however far the free space is below the reserve.
    node.stop();
    let config = fs::read_to_string(node.config()).unwrap();
    fs::write(node.config(), config.replace("1MiB", "100TiB")).unwrap();
    node.serve();
    let mut printed = String::new();
    wait_until(TIMEOUT, "the full disk is reported", || {
        printed = node.run(&["status"]).1;
        let is_reported = printed.contains("The disk is full") && printed.contains(": ready");
        is_reported.then_some(()).ok_or(printed.clone())
    })
    .unwrap();
    assert!(!printed.contains("An error was logged"), "{printed}");
}

#[test]
#[ignore = "needs --system"]
fn the_shipped_alert_rules_pass_their_tests() {
    test_rules(&Path::new(RULES).with_extension("test.yml"));
}

#[test]
#[ignore = "needs --system"]
fn node_failures_show_in_every_health_report() {
    Cluster::start(|_| String::new()).break_each(&[
        Failure {
            subsystem: "replica",
            says: "The node n3 cannot be reached",
            cause: |cluster| {
                cluster.patient().kill();
                let mut metrics = String::new();
                wait_until(TIMEOUT, "the node is missed", || {
                    metrics = http(cluster.observer().port("http"), "/metrics").1;
                    let is_down = metrics.contains("mailrook_cluster_node_up{node=\"n3\"} 0");
                    is_down.then_some(()).ok_or(metrics.clone())
                }).unwrap();
                cluster.expect_alert(&metrics, "alertname=\"MailrookNodeUnreachable\", node=\"n3\"");
            },
            repair: Cluster::restart_healthy,
        },
        Failure {
            subsystem: "disk",
            says: "The disk is full",
            cause: |cluster| cluster.restart_with(|config| config.replace("\"1MiB\"", "\"100TiB\"")),
            repair: Cluster::restart_healthy,
        },
        Failure {
            subsystem: "certificate",
            says: "expired at 2020-01-01",
            cause: use_expired_certificate,
            repair: Cluster::restart_healthy,
        },
        Failure {
            subsystem: "oauth",
            says: "Single sign-on for the webmail is failing",
            cause: |cluster| {
                let webmail = "[oauth.webmail]\nclient_id = \"webmail\"";
                use_unreachable_identity_provider(cluster, webmail);
            },
            repair: Cluster::restart_healthy,
        },
        Failure {
            subsystem: "oauth",
            says: "Logins with OAuth tokens are failing",
            cause: |cluster| {
                use_unreachable_identity_provider(cluster, "audience = [\"mail\"]");
            },
            repair: Cluster::restart_healthy,
        },
        Failure {
            subsystem: "acme",
            says: "There is no certificate for n3.example.test",
            cause: |cluster| {
                cluster.restart_with(|config| {
                    config.replace("[listen]\n", "[listen]\nacme = [\"127.0.0.1:0\"]\n")
                        + "[acme]\naccept_terms = true\ndirectory = \"https://127.0.0.1:1/directory\"\n"
                });
            },
            repair: Cluster::restart_healthy,
        },
        Failure {
            subsystem: "clock",
            says: "The clock of the node n3 is",
            cause: |cluster| {
                cluster.patient().environment = vec![
                    ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1"),
                    ("FAKETIME", "+90"),
                    ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
                ];
                cluster.restart_with(|config| config);
            },
            repair: Cluster::restart_healthy,
        },
        Failure {
            subsystem: "configuration",
            says: "n3 differs in rewrite from that of n1, n2",
            cause: |cluster| {
                let node = cluster.patient();
                node.configure("[[rewrite]]\nfrom = \"@old.test\"\nto = \"@example.test\"\n");
                node.done(&["reload"]);
            },
            repair: Cluster::restart_healthy,
        },
        Failure {
            subsystem: "queue",
            says: "Mail to far.test has been deferred",
            cause: |cluster| cluster.submit("b@far.test"),
            repair: |cluster| {
                cluster.observer().done(&["queue", "delete", "--all", "--yes"]);
            },
        },
    ]);
}

#[test]
#[ignore = "needs --system"]
fn automatic_outbound_hold_shows_in_every_health_report() {
    Cluster::start(|_| String::new()).break_each(&[Failure {
        subsystem: "sending",
        says: "Outbound mail of a@example.test is on hold",
        cause: |cluster| {
            let limits = ["sending", "limits", "--site", "--hold-recipients", "1"];
            cluster.patient().done(&limits);
            for recipient in ["b@one.test", "b@two.test", "b@three.test"] {
                cluster.submit(recipient);
            }
        },
        repair: |cluster| {
            let release = ["queue", "release", "--ongoing", "--account", USER, "--delete", "--yes"];
            cluster.patient().done(&release);
        },
    }]);
}

#[test]
#[ignore = "needs --long"]
fn filter_and_spool_failures_show_in_every_health_report() {
    Cluster::start(|_| String::new()).break_each(&[
        Failure {
            subsystem: "filter",
            says: "The Sieve script site/before failed",
            cause: |cluster| deliver_with_site_script(cluster, "fileinto \"Missing\";"),
            repair: |cluster| deliver_with_site_script(cluster, "keep;"),
        },
        Failure {
            subsystem: "filter",
            says: "Mail from the unlisted local client 127.0.0.1",
            cause: send_spam_from_loopback,
            repair: Cluster::restart_healthy,
        },
        Failure {
            subsystem: "filter",
            says: "The last call to the filter absent failed: cannot connect",
            cause: |cluster| {
                let socket = cluster.path("absent.sock");
                cluster.restart_with(|config| {
                    format!(
                        "{config}[[hook]]\nkind = \"milter\"\nname = \"absent\"\naddress = \"unix:{}\"\n\
                         applies_to = [\"submission\"]\non_failure = \"defer\"\n",
                        socket.display()
                    )
                });
                let node = cluster.patient();
                wait_until(TIMEOUT, "the node is ready", || {
                    let printed = node.run(&["status"]).1;
                    printed.contains(": ready").then_some(()).ok_or(printed)
                }).unwrap();
                let (mut smtp, _) = Session::open(node.port("submission"));
                let login = BASE64_STANDARD.encode(format!("\0{USER}\0{PASSWORD}"));
                smtp.ask("EHLO client.test");
                assert!(smtp.ask(&format!("AUTH PLAIN {login}")).starts_with("235"));
                let reply = smtp.ask(&format!("MAIL FROM:<{USER}>"));
                assert!(reply.starts_with("451"), "{reply}");
            },
            repair: Cluster::restart_healthy,
        },
        Failure {
            subsystem: "filter",
            says: "Training rspamd failed for the filter absent: cannot connect",
            cause: |cluster| {
                let address = format!("unix:{}", cluster.path("absent.sock").display());
                cluster.restart_with(|config| {
                    format!(
                        "{config}[[hook]]\nkind = \"rspamd\"\nname = \"absent\"\n\
                         address = {address:?}\ncontroller = {address:?}\n"
                    )
                });
                let file = cluster.path("spam.eml");
                fs::write(&file, "From: a@b.test\r\nSubject: x\r\n\r\nx\r\n").unwrap();
                let node = cluster.patient();
                wait_until(TIMEOUT, "the message is trained", || {
                    let ran = node.run(&["bayes", "train", "--spam", file.to_str().unwrap()]);
                    (ran.0 == 0).then_some(()).ok_or(ran.1)
                }).unwrap();
            },
            repair: Cluster::restart_healthy,
        },
        Failure {
            subsystem: "queue",
            says: "of n3.example.test cannot be read",
            // Permissions would not stop root.
            cause: |cluster| {
                fs::rename(cluster.path("n3/spool"), cluster.path("aside")).unwrap();
                fs::write(cluster.path("n3/spool"), "").unwrap();
            },
            repair: |cluster| {
                fs::remove_file(cluster.path("n3/spool")).unwrap();
                fs::rename(cluster.path("aside"), cluster.path("n3/spool")).unwrap();
            },
        },
    ]);
}

#[test]
#[ignore = "needs --system"]
fn ldap_outage_and_failed_sync_show_in_every_health_report() {
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = server.local_addr().unwrap();
    // It hangs up on every client.
    thread::spawn(move || server.incoming().for_each(drop));
    let cluster = Cluster::start(|folder| {
        let file = folder.join("ldap-password");
        fs::write(&file, PASSWORD).unwrap();
        fs::set_permissions(&file, PermissionsExt::from_mode(0o644)).unwrap();
        format!(
            "[ldap]\nurls = [\"ldap://{address}\"]\npreset = \"openldap\"\nbind_dn = \"cn=mail,dc=test\"\n\
             bind_password_file = {file:?}\nbase_dn = \"dc=test\"\nsync_interval = \"1d\"\n"
        )
    });
    let (code, _, said) = cluster.machines.nodes[2].run(&["account", "sync"]);
    assert!(code == 1 && said.contains("the sync failed"), "{said}");
    for says in ["n3 cannot use the LDAP server", "The last LDAP sync failed"] {
        cluster.expect_problem(&Failure { subsystem: "ldap", says, cause: |_| {}, repair: |_| {} });
    }
    let metrics = http(cluster.observer().port("http"), "/metrics").1;
    assert!(metrics.contains("mailrook_ldap_server_up{"), "{metrics}");
    assert!(metrics.contains("mailrook_ldap_sync_failing "), "{metrics}");
}
