//! Tests that add a job to a running server, so that the release binary needs no fault hook.

use std::{
    env, fs,
    future::pending,
    path::Path,
    process::{Command, ExitCode},
    time::Duration,
};

use clap::Parser;
use mailrook_config::{Config, ConfigSource, LogFormat, LogLevel};
use mailrook_control::FEATURE_LEVELS;
use mailrook_test_dns::TestDnsServer;
use mailrook_web::HealthSource;
use tokio::{sync::watch, task::spawn_blocking, time::timeout};

use super::{Server, StartOptions};
use crate::{cli, logging, serve};

/// Environment variable with the data directory, set only for the test's child process.
const FOLDER_VARIABLE: &str = "MAILROOK_TEST_JOB_FOLDER";

/// The server runs in a child process, because it owns the logger and the clock, and because
/// `status` writes to standard output.
#[test]
fn panicked_job_shows_in_status_and_runs_again() {
    if let Some(folder) = env::var_os(FOLDER_VARIABLE) {
        let runtime = serve::runtime().unwrap();
        return runtime.block_on(crash_a_job(Path::new(&folder)));
    }
    let folder = tempfile::tempdir().unwrap();
    let child = Command::new(env::current_exe().unwrap())
        .args(["--exact", "server::tests::panicked_job_shows_in_status_and_runs_again"])
        .env(FOLDER_VARIABLE, folder.path())
        .output()
        .unwrap();
    let status = String::from_utf8_lossy(&child.stdout);
    let log = String::from_utf8_lossy(&child.stderr);
    assert!(child.status.success(), "{status}\n{log}");
    assert!(status.contains("The background job flaky of n1 has crashed."), "{status}");
    assert_eq!(status.matches("The background job").count(), 1, "{status}");
    assert!(!status.contains("An error was logged"), "{status}");
    assert!(log.contains("injected fault"), "{log}");
}

/// Runs a job that panics in its first run, and prints the status once it runs again.
async fn crash_a_job(folder: &Path) {
    let dns = TestDnsServer::start().await.unwrap();
    let config_path = folder.join("mailrook.toml");
    let config = format!(
        "hostname = \"mail.example.test\"\ndata_dir = {:?}\n\
         [listen]\nsmtp = [\"127.0.0.1:0\"]\nsubmission = []\nsubmissions = []\nimap = []\nimaps = []\n\
         pop3 = []\npop3s = []\nmanagesieve = []\nhttp = []\n\
         [login]\nplaintext = true\n[store]\ncreate = true\nshards = 1\ndisk_reserve = \"1MiB\"\n\
         [cluster]\nname = \"n1\"\n[outgoing]\nsend = false\n[dns]\nservers = [\"{}\"]\n",
        folder.join("data"),
        dns.address(),
    );
    fs::write(&config_path, config).unwrap();
    let options = StartOptions {
        config: Config::load(&config_path).unwrap(),
        source: ConfigSource::load(&config_path).unwrap(),
        log: logging::start(LogLevel::Warn, LogFormat::Text).unwrap(),
        keep_root: true,
        plant: None,
        levels: FEATURE_LEVELS,
        restart: Default::default(),
    };
    let mut server = Server::start(options).await.unwrap();

    let (runs, mut run_count) = watch::channel(0_u32);
    server.jobs.spawn("flaky", runs, |runs| {
        runs.send_modify(|count| *count += 1);
        assert!(*runs.borrow() > 1, "injected fault");
        Box::pin(pending())
    });
    let restarted = run_count.wait_for(|count| *count == 2);
    assert!(timeout(Duration::from_secs(60), restarted).await.unwrap().is_ok());

    let metrics = HealthSource::metrics(&**server.running()).await;
    for series in [
        "mailrook_background_job_failures_total{name=\"flaky\",kind=\"crash\"} 1\n",
        "mailrook_background_job_failures_total{name=\"dkim-rotation\",kind=\"crash\"} 0\n",
        "mailrook_problems{subsystem=\"server\",severity=\"warning\"} 1\n",
    ] {
        assert!(metrics.contains(series), "{series} is not in {metrics}");
    }
    let config = config_path.to_str().unwrap();
    let check =
        cli::Cli::try_parse_from(["mailrook", "--config", config, "status", "--check"]).unwrap();
    let exit_code = spawn_blocking(move || cli::run(check)).await.unwrap();
    assert_eq!(exit_code, ExitCode::from(1));
    server.stop().await;
}
