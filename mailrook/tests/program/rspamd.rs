//! Users' reports reach a real rspamd.

use std::{
    fs,
    net::TcpStream,
    os::unix::process::CommandExt,
    path::Path,
    process::{Child, Command, Stdio},
};

use mailrook_test_wait::wait_until;
use rustix::process::{Pid, Signal, kill_process_group};

use crate::{
    by_hand::{Machines, TIMEOUT},
    harness::{HeldPorts, Session, failing_dns},
};

const CONFIG: &str = concat!(
    include_str!("../../../filter/hooks/tests/peers/rspamd.conf"),
    include_str!("../../../filter/hooks/tests/peers/controller.conf"),
);
const MESSAGE: &str = "Subject: offer\r\n\r\nalpha bravo charlie delta echo foxtrot golf hotel india \
                       juliet kilo lima mike november\r\n";

struct Rspamd(Child);

impl Rspamd {
    fn start(dir: &Path, port: u16) -> Rspamd {
        let config = CONFIG.replace("@DIR@", dir.to_str().unwrap());
        let config = config.replace("@PORT@", &port.to_string());
        fs::write(dir.join("conf"), config.replace("\"warning\"", "\"info\"")).unwrap();
        fs::write(dir.join("rules.lua"), "").unwrap();
        fs::write(dir.join("tld"), "test\n").unwrap();
        let mut command = Command::new("/usr/bin/rspamd");
        command.args(["-f", "-i", "-c"]).arg(dir.join("conf"));
        let log = fs::File::create(dir.join("log")).unwrap();
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        let rspamd = Rspamd(command.process_group(0).spawn().unwrap());
        wait_until(TIMEOUT, "rspamd listens", || {
            let stream = TcpStream::connect(("127.0.0.1", port));
            stream.map(drop).map_err(|error| error.to_string())
        })
        .unwrap();
        rspamd
    }
}

impl Drop for Rspamd {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "needs --system"]
fn rspamd_learns_a_report_and_a_rescue_just_before_a_stop() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), HeldPorts::take(1));
    let _rspamd = Rspamd::start(dir.path(), ports.base);
    let learnt = |text: &str| {
        wait_until(TIMEOUT, text, || {
            let log = fs::read_to_string(dir.path().join("log")).unwrap();
            log.contains(text).then_some(()).ok_or(log)
        })
        .unwrap();
    };
    let mut machines = Machines::new(1);
    let password = machines.data("password");
    fs::write(&password, "secret\n").unwrap();
    machines.nodes[0].configure(&failing_dns());
    machines.nodes[0].configure(&format!(
        "[[hook]]\nkind = \"rspamd\"\naddress = \"127.0.0.1:{0}\"\n\
         controller = \"127.0.0.1:{0}\"\ncontroller_password_file = \"{1}\"\n",
        ports.base,
        password.display()
    ));
    machines.start(1);
    let node = &mut machines.nodes[0];
    node.done(&["domain", "add", "example.test"]);
    let add = ["account", "add", "a@example.test", "--password-stdin"];
    assert_eq!(node.run_typing(&add, "correct horse battery").0, 0);

    let (mut imap, _) = Session::open(node.port("imap"));
    let mut run = |command: &str| {
        let reply = imap.tagged("a", command);
        assert!(reply.contains("a OK"), "{command}: {reply}");
    };
    run("LOGIN a@example.test \"correct horse battery\"");
    run(&format!("APPEND INBOX {{{}+}}\r\n{MESSAGE}", MESSAGE.len()));
    run("SELECT INBOX");
    run("MOVE 1 Junk");
    learnt("learned message as spam");
    run("SELECT Junk");
    run("MOVE 1 INBOX");
    node.stop();
    learnt("learned message as ham");
}
