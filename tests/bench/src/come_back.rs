//! Time for which mail programs stand still when the front end that serves them is lost, and nothing but the DNS names
//! another one.
//!
//! All programs know the nodes by one name with three addresses, always in the same order, so that the lost node's comes
//! first: the worst case of a name whose addresses take turns. The result is the longest time without a success since
//! the loss.

use std::fmt::Write as _;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use mailrook_tests::client::{Imap, Smtp, dot_stuffed, set_patience};
use mailrook_tests::cluster::{Cluster, ClusterOptions, Network, PORTS, Space};
use mailrook_tests::harness::{Account, wait_until};
use mailrook_tests::outside::{Interpreter, MailProgram, Outside, Postfix, RunningProgram};

/// Node whose address comes first, and which is lost.
const LOST: usize = 0;
/// Node through which mail arrives meanwhile.
const STAYS: usize = 1;
/// Pause between two messages to all accounts: new mail is what some programs wait for.
const MAIL_INTERVAL: Duration = Duration::from_millis(300);
/// Time for all programs to start, on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Undisturbed work before the loss.
const BEFORE: Duration = Duration::from_secs(2);
/// Longest observation.
const OBSERVED_MAX: Duration = Duration::from_secs(400);
/// Successes by which a program is back: one may have been under way.
const SUCCESSES_WHEN_BACK: usize = 3;
/// Mail from the other mail system.
const REMOTE_USER: &str = "friend@postfix.example";
/// Name of the other mail system in the table.
const MTA: &str = "Postfix, two MX records";

const SETTINGS: &str = "\
[dns]
servers = [\"DNS\"]
dnssec = \"off\"
[filter]
greylist = \"never\"
[web]
mail_host = \"mail.example.test\"
[smtp]
client_messages_per_minute = 6000
";

const PROGRAMS: [MailProgram; 8] = [
    program(
        "Thunderbird, asked for mail after 5 s",
        Interpreter::PythonPackages,
        "comes_back_thunderbird.py",
    ),
    program("imapflow, in IDLE", Interpreter::Node, "comes_back_imapflow.mjs"),
    program("IMAPClient, timeout 30 s", Interpreter::PythonPackages, "comes_back_imapclient.py"),
    program("mbsync", Interpreter::RepeatedShell, "mbsync.sh"),
    program("curl, IMAP", Interpreter::RepeatedShell, "comes_back_curl.sh"),
    program("msmtp, submission", Interpreter::RepeatedShell, "msmtp.sh"),
    pop3("fetchmail, POP3", "fetchmail.sh"),
    pop3("mpop, POP3", "mpop.sh"),
];

const fn program(
    name: &'static str,
    interpreter: Interpreter,
    script: &'static str,
) -> MailProgram {
    MailProgram { name, interpreter, script, protocol: "IMAP" }
}

const fn pop3(name: &'static str, script: &'static str) -> MailProgram {
    MailProgram { protocol: "POP3", ..program(name, Interpreter::RepeatedShell, script) }
}

/// Ways in which a front end is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrontEndLoss {
    /// Stopped in good order.
    Stop,
    /// SIGKILL: the system ends its connections, and refuses new ones.
    Kill,
    /// The machine falls silent.
    Silence,
}

impl FrontEndLoss {
    /// All of them, in the table's order.
    pub const ALL: [FrontEndLoss; 3] = [Self::Stop, Self::Kill, Self::Silence];

    /// Name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Stop => "stop",
            Self::Kill => "kill",
            Self::Silence => "silence",
        }
    }

    fn strike(self, cluster: &mut Cluster) -> io::Result<()> {
        match self {
            Self::Stop => cluster.stop(LOST),
            Self::Kill => cluster.kill9(LOST),
            Self::Silence => {
                cluster.network.silence(LOST)?;
                // Nobody hears that its connections end.
                cluster.kill9(LOST)
            }
        }
    }
}

/// Results of one program.
#[derive(Debug, Clone)]
pub struct StandStill {
    /// Name of the program.
    pub program: &'static str,
    /// Seconds without a success, for each loss; `None` if it did not come back in time.
    pub seconds: Vec<(FrontEndLoss, Option<f64>)>,
}

/// Measures each loss this many times.
pub fn measure_come_back(
    times: usize,
    losses: &[FrontEndLoss],
    progress: &mut dyn Write,
) -> io::Result<Vec<StandStill>> {
    let mut cluster = Cluster::start(ClusterOptions {
        accounts: PROGRAMS.len() + 1,
        serves_network: true,
        settings: SETTINGS.replace("DNS", &Network::DNS.to_string()),
        ..ClusterOptions::default()
    })?;
    let mut outside = Outside::new(&cluster.network, &cluster.folder().join("outside"))?;
    outside.add_mail_host(&[LOST, STAYS, 2])?;
    let [first, second] = [LOST, STAYS].map(Network::address);
    outside.dns.add(&format!(
        "example.test MX 10 mx1.example.test\nmx1.example.test A {first}\n\
         example.test MX 20 mx2.example.test\nmx2.example.test A {second}"
    ))?;
    let postfix = outside.postfix(cluster.certificate())?;
    let names = PROGRAMS.iter().map(|program| program.name).chain([MTA]);
    let mut measured: Vec<StandStill> =
        names.map(|program| StandStill { program, seconds: Vec::new() }).collect();
    for &loss in losses {
        for time in 1..=times {
            let seconds = once(&mut cluster, &outside, &postfix, loss)?;
            writeln!(progress, "{}, {time} of {times}:", loss.name())?;
            for (one, seconds) in measured.iter_mut().zip(seconds) {
                writeln!(progress, "  {}: {}", one.program, in_words(seconds))?;
                one.seconds.push((loss, seconds));
            }
        }
    }
    Ok(measured)
}

/// One loss; returns the seconds of each program, and of mail from the other mail system.
fn once(
    cluster: &mut Cluster,
    outside: &Outside,
    postfix: &Postfix,
    loss: FrontEndLoss,
) -> io::Result<Vec<Option<f64>>> {
    let accounts = cluster.accounts().to_vec();
    let trusted = cluster.certificate().to_owned();
    let running = PROGRAMS.iter().zip(&accounts);
    let running: Vec<RunningProgram> = running
        .map(|(program, account)| outside.start_program(program, account, &trusted))
        .collect::<io::Result<_>>()?;
    let stays = Arc::clone(cluster.member(STAYS).space());
    let stop = AtomicBool::new(false);
    let arrivals = thread::scope(|scope| {
        let (users, stranger) = (&accounts[..PROGRAMS.len()], &accounts[PROGRAMS.len()]);
        let (stays, stop) = (&stays, &stop);
        scope.spawn(move || deliver(stays, users, stop));
        scope.spawn(move || send_from_outside(&outside.space, stranger, stop));
        let arriving = scope.spawn(move || watch_arrivals(stays, stranger, stop));
        let observed = observe(cluster, &running, loss);
        stop.store(true, Ordering::Relaxed);
        let arrivals = arriving.join().unwrap_or_default();
        observed.map(|(since, until)| (since, until, arrivals))
    });
    let (since, until, arrivals) = arrivals.map_err(|error| {
        let said: String = running
            .iter()
            .map(|program| format!("--- {}\n{}\n", program.name(), program.said()))
            .collect();
        let text = format!("{error}\n{said}{}", postfix.log_tail());
        io::Error::new(error.kind(), text)
    })?;
    let of_programs = running.iter().map(RunningProgram::successes);
    let seconds = of_programs
        .chain([arrivals])
        .map(|successes| longest_gap(&successes, since, until))
        .collect();
    running.iter().try_for_each(RunningProgram::ask_to_stop)?;
    drop(running);
    cluster.heal()?;
    cluster.wait_until_whole()?;
    Ok(seconds)
}

/// Strikes while all programs work; returns the time of the loss, and that of the end, when all are back or time is
/// up.
fn observe(
    cluster: &mut Cluster,
    running: &[RunningProgram],
    loss: FrontEndLoss,
) -> io::Result<(SystemTime, SystemTime)> {
    for program in running {
        let what = format!("{} to work", program.name());
        wait_until(START_TIMEOUT, &what, || program.successes().len() >= SUCCESSES_WHEN_BACK)?;
    }
    thread::sleep(BEFORE);
    let (since, begun) = (SystemTime::now(), Instant::now());
    loss.strike(cluster)?;
    let is_back = |program: &RunningProgram| {
        let successes = program.successes().into_iter();
        successes.filter(|at| *at > since).count() >= SUCCESSES_WHEN_BACK
    };
    while begun.elapsed() < OBSERVED_MAX && !running.iter().all(is_back) {
        thread::sleep(Duration::from_millis(200));
    }
    // Mail that waits for the other mail system's timeout arrives, too.
    let rest = Duration::from_secs(40).saturating_sub(begun.elapsed());
    if loss == FrontEndLoss::Silence {
        thread::sleep(rest);
    }
    Ok((since, SystemTime::now()))
}

/// Longest time without a success, in seconds; `None` if there was none at the end.
fn longest_gap(successes: &[SystemTime], since: SystemTime, until: SystemTime) -> Option<f64> {
    let after: Vec<SystemTime> =
        successes.iter().copied().filter(|at| *at > since && *at <= until).collect();
    if after.len() < SUCCESSES_WHEN_BACK {
        return None;
    }
    let mut last = since;
    let mut longest = Duration::ZERO;
    for at in after {
        longest = longest.max(at.duration_since(last).unwrap_or_default());
        last = at;
    }
    Some(longest.as_secs_f64())
}

/// Delivers messages to all accounts at a node that stays.
fn deliver(stays: &Space, accounts: &[Account], stop: &AtomicBool) {
    let users: Vec<&str> = accounts.iter().map(|account| account.user.as_str()).collect();
    let message = dot_stuffed(b"Subject: news\r\n\r\nnews\r\n");
    let send =
        || Smtp::connect(PORTS.smtp)?.send_stuffed("sender@client.example", &users, &message);
    repeat(stays, stop, || send().map(drop));
}

/// Submits messages to the other mail system, for an account of the cluster.
fn send_from_outside(outside: &Space, account: &Account, stop: &AtomicBool) {
    let text = format!("From: <{REMOTE_USER}>\r\nSubject: news\r\n\r\nnews\r\n");
    let message = dot_stuffed(text.as_bytes());
    let send = || Smtp::connect(25)?.send_stuffed(REMOTE_USER, &[&account.user], &message);
    repeat(outside, stop, || send().map(drop));
}

/// Times at which new messages were in the account's mailbox.
fn watch_arrivals(stays: &Space, account: &Account, stop: &AtomicBool) -> Vec<SystemTime> {
    let (mut arrivals, mut count, mut session) = (Vec::new(), 0, None);
    repeat(stays, stop, || {
        let mut imap = match session.take() {
            Some(imap) => imap,
            None => Imap::login(PORTS.imap, &account.user, &account.password)?,
        };
        let status = imap.ok("STATUS INBOX (MESSAGES)")?;
        let now = status.status_item("MESSAGES").unwrap_or_default();
        if now > count {
            arrivals.push(SystemTime::now());
        }
        count = now;
        session = Some(imap);
        Ok(())
    });
    arrivals
}

/// Repeats an operation in this network until the end. Errors are part of what is measured.
fn repeat(space: &Space, stop: &AtomicBool, mut operation: impl FnMut() -> io::Result<()>) {
    if space.enter().is_err() {
        return;
    }
    set_patience(Duration::from_secs(10));
    while !stop.load(Ordering::Relaxed) {
        let _ = operation();
        thread::sleep(MAIL_INTERVAL);
    }
}

fn in_words(seconds: Option<f64>) -> String {
    match seconds {
        Some(seconds) => format!("{seconds:.1} s"),
        None => format!("more than {} s", OBSERVED_MAX.as_secs()),
    }
}

/// Table of the results: the median, and the range in parentheses.
pub fn come_back_table(measured: &[StandStill], losses: &[FrontEndLoss]) -> String {
    let heads = losses.iter().map(|loss| match loss {
        FrontEndLoss::Stop => "stopped in good order",
        FrontEndLoss::Kill => "process killed",
        FrontEndLoss::Silence => "machine falls silent",
    });
    let heads: Vec<&str> = heads.collect();
    let mut text =
        format!("| program | {} |\n|---|{}\n", heads.join(" | "), "---|".repeat(heads.len()));
    for one in measured {
        let cells = losses.iter().map(|loss| {
            let of_loss = one.seconds.iter().filter(|(of, _)| of == loss);
            let mut seconds: Vec<f64> =
                of_loss.map(|(_, seconds)| seconds.unwrap_or(f64::INFINITY)).collect();
            seconds.sort_by(f64::total_cmp);
            cell(&seconds)
        });
        let cells: Vec<String> = cells.collect();
        let _ = writeln!(text, "| {} | {} |", one.program, cells.join(" | "));
    }
    text
}

/// Median and range of sorted times.
fn cell(seconds: &[f64]) -> String {
    let words = |at: usize| in_words(Some(seconds[at]).filter(|seconds| seconds.is_finite()));
    match seconds {
        [] => String::new(),
        [_] => words(0),
        [first, .., last] => match last.is_finite() {
            true => format!("{} ({first:.1}–{last:.1})", words(seconds.len() / 2)),
            false => words(seconds.len() / 2),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_gap_is_measured_from_the_front_end_loss() {
        let since = SystemTime::now();
        let at = |seconds: u64| since + Duration::from_secs(seconds);
        let gap = |successes: &[u64], until: u64| {
            let successes: Vec<SystemTime> = successes.iter().map(|s| at(*s)).collect();
            longest_gap(&successes, since, at(until))
        };
        assert_eq!(gap(&[1, 8, 9, 10], 11), Some(7.0));
        assert_eq!(gap(&[5, 6, 7], 8), Some(5.0));
        assert_eq!(gap(&[1], 300), None, "it was under way");
    }

    #[test]
    fn table_shows_a_client_that_never_reconnects() {
        let seconds = vec![
            (FrontEndLoss::Kill, Some(0.5)),
            (FrontEndLoss::Kill, Some(0.75)),
            (FrontEndLoss::Kill, Some(2.0)),
            (FrontEndLoss::Silence, None),
        ];
        let one = StandStill { program: "one", seconds };
        let table = come_back_table(&[one], &[FrontEndLoss::Kill, FrontEndLoss::Silence]);
        assert!(table.ends_with("| one | 0.8 s (0.5–2.0) | more than 400 s |\n"), "{table}");
    }
}
