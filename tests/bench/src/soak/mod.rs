//! The soak test: users of all protocols on three nodes with little memory, through failures and
//! maintenance. `docs/design/benchmarks.md` describes the method.

mod admin;
mod backups;
mod options;
mod outbound;
mod plot;
mod recorder;
mod run;
mod sampler;
mod schedule;
mod tier;
mod upkeep;
mod user;
mod verdict;

use std::fmt::Display;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use mailrook_tests::cluster::{Cluster, ClusterOptions};
use mailrook_tests::harness::in_parallel;
use mailrook_tests::outside::Outside;
use mailrook_tests::overload::{Check, Tally, watch};
use mailrook_tests::worker::read_mailbox;

pub(crate) use backups::Repository;
pub use upkeep::run_upkeep;

use crate::mail_sets::realistic_mail;
use crate::search_index;
use options::Options;
use run::Run;
use tier::Tier;
use user::{OPERATIONS, Site, User};

const NODES: usize = 3;
const SHARDS: u32 = 8;
const SEED: u64 = 11;
const HTTPS_PORT: u16 = 1443;
const MANAGESIEVE_PORT: u16 = 4190;
const REMOTE_DOMAIN: &str = "remote.example";
const FILL_SESSIONS: usize = 4;
/// A killed node may have sent messages without recording it.
const DUPLICATES_PER_KILL_MAX: usize = 5;
/// Time for the queue to drain after the last submission.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(180);
const STORE_SETTINGS: &str =
    "erase_within = \"1h\"\nscrub_every = \"15m\"\nscrub_rate_max = \"32MiB\"";
/// The filter scores all mail, but neither delays it nor files it into Junk.
const SETTINGS: &str = r#"
[filter]
greylist = "never"
greeting_pause = "0s"
dmarc = "score"
spam_threshold = 100.0
[[smtp_client]]
preset = "application"
logins = ["*"]
[outgoing]
retry = ["10s"]
"#;

/// Runs `mailrook-bench soak` with these arguments, and prints its report.
pub fn run_soak(arguments: &[String]) -> io::Result<()> {
    let options = Options::parse("soak", arguments)?;
    // Each replacement adds a node, and so does the restore.
    let nodes_max = NODES + options.cycles + 1;
    Run::execute(options, nodes_max, soak)
}

fn soak(run: &Run) -> io::Result<()> {
    let repository = Repository::new("15m")?;
    let mut cluster = Cluster::start(ClusterOptions {
        nodes: NODES,
        shards: SHARDS,
        accounts: run.options.accounts,
        store_settings: STORE_SETTINGS.to_owned(),
        listen_settings: format!(
            "https = [\"127.0.0.1:{HTTPS_PORT}\"]\nmanagesieve = [\"127.0.0.1:{MANAGESIEVE_PORT}\"]\n"
        ),
        ..run.cluster_options(&format!("{SETTINGS}{}", repository.settings))
    })?;
    let mut outside = Outside::new(&cluster.network, &cluster.folder().join("outside"))?;
    let remote = outside.remote(REMOTE_DOMAIN)?;
    let known_problems = admin::begin(run, &cluster)?;
    let site = Site {
        mail: Mutex::new(Box::new(realistic_mail(SEED))),
        outbound: Mutex::default(),
        certificate: cluster.certificate().to_owned(),
    };
    let accounts = cluster.accounts().iter().cloned().enumerate();
    let mut users: Vec<_> =
        accounts.map(|(index, account)| User::new(run, &site, index, account)).collect();
    let is_filled = run.step("fill", || fill(&mut users));
    run.save_logs(&cluster);
    ensure(is_filled, "cannot start without the stored mail")?;
    run.step("index", || search_index::await_cluster(&cluster).map(|()| "complete".to_owned()));
    if run.tier.is_some() {
        run.step("move to the tier", || Tier::await_first_move(run, &cluster));
    }

    serve(run, &mut cluster, &mut users);

    let stopped = Instant::now();
    let duplicates_max = run.options.cycles * schedule::KILLS_PER_CYCLE * DUPLICATES_PER_KILL_MAX;
    run.step("outbound", || {
        run.poll(QUEUE_TIMEOUT, || {
            let texts: Vec<_> = remote.arrivals().into_iter().map(|it| it.text).collect();
            locked(&site.outbound).check(&texts, duplicates_max)
        })
    });
    run.step("ledger", || audit(run, &cluster, &mut users));
    if let Some(tier) = &run.tier {
        run.step("cold tier", || tier.audit(run, &cluster));
    }
    run.step("verify", || admin::verify(run, &cluster));
    run.step("archive", || backups::await_archive(run, &cluster, stopped));
    run.step("status", || admin::check_status(run, &cluster, &known_problems));
    run.restart_crashed(&mut cluster);
    run.save_logs(&cluster);
    run.step("restore", || {
        repository.restore(run, &mut cluster)?;
        audit(run, &cluster, &mut users)
    });
    run.save_logs(&cluster);
    Ok(())
}

fn fill(users: &mut [User<'_>]) -> io::Result<String> {
    let waiting = Mutex::new(users.iter_mut());
    let next = || locked(&waiting).next();
    let counts = in_parallel(FILL_SESSIONS, |_| {
        let mut messages = 0_usize;
        while let Some(user) = next() {
            user.fill()?;
            messages += user.ledger.counts().1;
        }
        Ok(messages)
    })?;
    Ok(format!("{} messages", counts.iter().sum::<usize>()))
}

/// Lets the users work through all events, and judges that period.
fn serve(run: &Run, cluster: &mut Cluster, users: &mut [User<'_>]) {
    let mut workers: Vec<Check> = Vec::new();
    for user in users {
        workers.push(Box::new(move || user.work()));
    }
    let start = run.recorder.seconds();
    let (end, tallies) = watch(workers, Duration::from_millis(1), || {
        schedule::follow(run, cluster);
        run.recorder.seconds()
    });
    let tally: Tally = tallies.iter().sum();
    if let Some(error) = &tally.first_error {
        run.recorder.fail(&format!("users gave up {} operations, such as {error}", tally.failed()));
    }
    let record = run.recorder.record();
    let names = OPERATIONS.map(|(name, ..)| name);
    let mut verdicts = vec![verdict::service(&record, &run.options, &names, end - start)];
    for (metric, slack) in verdict::LEVEL_METRICS {
        verdicts.push(verdict::level(&record, metric, slack, &(start..end)));
    }
    verdicts.push(Ok(verdict::key_figures(&record, &(start..end))));
    drop(record);
    for verdict in verdicts {
        run.check(verdict.map(|text| run.recorder.report(text)));
    }
}

/// Downloads every account, and compares it with its ledger. That settles the messages in doubt.
fn audit(run: &Run, cluster: &Cluster, users: &mut [User<'_>]) -> io::Result<String> {
    let nodes = cluster.numbers();
    let [mut sent, mut stored, mut in_doubt, mut bytes, mut violations] = [0_usize; 5];
    for (index, user) in users.iter_mut().enumerate() {
        let seen = admin::retry(run, || {
            let mut imap = cluster.imap(nodes[index % nodes.len()], index)?;
            let names = imap.list()?;
            names.iter().map(|name| read_mailbox(&mut imap, name)).collect::<io::Result<Vec<_>>>()
        })?;
        let (all, certain) = user.ledger.counts();
        sent += all;
        stored += certain;
        in_doubt += user.ledger.unanswered().len();
        let messages = seen.iter().flat_map(|mailbox| &mailbox.messages);
        bytes += messages.map(|message| message.bytes.len()).sum::<usize>();
        for violation in user.ledger.check(&seen) {
            run.recorder.log(&violation.to_string());
            violations += 1;
        }
    }
    let counts = format!(
        "of {sent} messages, {stored} stored ({} MB), {in_doubt} in doubt, the rest deleted; {violations} violations",
        bytes / 1_000_000
    );
    ensure(violations == 0, &counts)?;
    Ok(counts)
}

fn ensure(condition: bool, error: impl Display) -> io::Result<()> {
    if condition { Ok(()) } else { Err(io::Error::other(error.to_string())) }
}

/// Ignores poisoning: a thread's panic fails the run when it is joined.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    #[test]
    #[ignore = "needs --long"]
    fn short_soak_completes_every_event_and_accounts_for_all_mail() {
        let line = "--minutes 4 --cycles 1 --megabytes 30 --accounts 12 --rate 6 --timeout 6 --keep-free 1";
        let arguments: Vec<_> = line.split(' ').map(String::from).collect();
        super::run_soak(&arguments).unwrap();
    }

    #[test]
    #[ignore = "needs --long"]
    fn short_soak_with_kept_mail_fails_only_cold_reads_while_the_bucket_is_down() {
        let line = "--cold --keep-mail --minutes 6 --cycles 1 --megabytes 30 --accounts 12 --rate 6 --timeout 6 --keep-free 1";
        let out = tempfile::Builder::new().prefix("mailrook-soak-").tempdir().unwrap().keep();
        let mut arguments: Vec<_> = line.split(' ').map(String::from).collect();
        arguments.extend(["--out".to_owned(), out.display().to_string()]);
        super::run_soak(&arguments).unwrap();
    }
}
