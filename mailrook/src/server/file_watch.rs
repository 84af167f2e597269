//! Picks up changed certificates and secrets, from the files of the configuration in force. The
//! configuration file itself is not read: it may be half edited.
//!
//! Contents are polled, because inotify and modification times miss swapped symbolic links and
//! network file systems.

use std::{
    collections::BTreeMap,
    fs::File,
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_config::Config;
use mailrook_net::{CertificateFiles, Certificates, TlsAcceptor, load_secret, loaded_secret_files};
use mailrook_types::Timestamp;
use serde_json::Value;
use tokio::{task::spawn_blocking, time::sleep};
use tracing::{info, warn};
use zeroize::Zeroizing;

use super::RunningServer;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Time for which a file may be invalid, as it is while it is replaced, before that is reported.
const GRACE: Duration = Duration::from_secs(30);

/// Time by which the clock of a certificate's issuer may be ahead of this machine's.
const CLOCK_SKEW: Duration = Duration::from_secs(60);

const VALIDITY_ADVICE: &str = "Check the file, and this machine's clock. It replaces the certificate \
                               in use once it is valid, or at a reload or restart.";

/// Problem of each file that cannot be used.
type Failures = Vec<(PathBuf, Finding)>;

/// Chain file of each pair that cannot be opened, with the sizes and modification times of both
/// files, if those are visible.
type ClosedPairs = Vec<(PathBuf, [Option<(u64, SystemTime)>; 2])>;

/// Polls the files until it is cancelled.
pub(super) async fn run(running: &RunningServer) {
    let mut failing_since = BTreeMap::new();
    let mut closed_at_start = None;
    loop {
        let config = running.config.read().clone();
        let tls = running.tls.clone();
        let polling = spawn_blocking(move || (poll(&config, tls.as_ref()), closed_pairs(&config)));
        if let Ok((mut failures, closed)) = polling.await {
            let at_start = closed_at_start.get_or_insert_with(|| closed.clone());
            ignore_unchanged(&mut failures, at_start, &closed);
            *running.unusable_files.write() = lasting(failures, &mut failing_since, Instant::now());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Reads each file again. An invalid one does not hold up the others.
fn poll(config: &Config, tls: Option<&TlsAcceptor>) -> Failures {
    let problem = |subsystem: Subsystem, found: String| {
        let advice = "Correct the file, and let the server's user read it. Until then its \
                      previous content stays in use, and a restart may fail.";
        let finding = Finding::new(Severity::Warning, "node", &config.hostname, found);
        finding.with_advice(advice).in_subsystem(subsystem)
    };
    let mut failures = Vec::new();
    for files in config.certificate_files() {
        let tls = tls.filter(|_| !is_pipe(&files.chain) && !is_pipe(&files.key));
        let now = Timestamp::now().since_epoch();
        if let Some(found) = tls.and_then(|tls| validity_problem(tls, &files, now)) {
            let finding = problem(Subsystem::Certificate, found).with_advice(VALIDITY_ADVICE);
            failures.push((files.chain, finding));
            continue;
        }
        match tls.map(|tls| tls.refresh(&files)) {
            Some(Ok(true)) => info!(file = %files.chain.display(), "loaded a changed certificate"),
            Some(Err(error)) => {
                let found = format!("A certificate cannot be reloaded: {error}.");
                failures.push((files.chain, problem(Subsystem::Certificate, found)));
            }
            Some(Ok(false)) | None => {}
        }
    }
    if let Some(tls) = tls
        && let Err(error) = tls.retire_expired(Timestamp::now().since_epoch())
    {
        warn!(%error, "cannot replace an expired certificate");
    }
    let secrets = load_secrets(config).into_iter();
    failures.extend(secrets.map(|(path, why)| (path, problem(Subsystem::Configuration, why))));
    failures
}

/// Reads the secrets in use that `config` names again, and describes each invalid file.
pub(super) fn load_secrets(config: &Config) -> Vec<(PathBuf, String)> {
    let (settings, mut failures) = (config.to_json().unwrap_or_default(), Vec::new());
    for path in loaded_secret_files() {
        if mentions(&settings, &path)
            && !is_pipe(&path)
            && let Err(error) = load_secret(&path).map(Zeroizing::new)
        {
            let found = format!("The secret in {} cannot be reloaded: {error}.", path.display());
            failures.push((path, found));
        }
    }
    failures
}

/// Describes a certificate file that is outside its validity period (RFC 5280 §4.1.2.5).
fn validity_problem(tls: &TlsAcceptor, files: &CertificateFiles, now: Duration) -> Option<String> {
    let certificates = Certificates::from_files(std::slice::from_ref(files)).ok()?;
    let new = certificates.expiries().pop()?;
    // The expiry of a certificate in use is reported separately.
    let replaces_valid =
        (tls.expiries().iter()).any(|old| old.name == new.name && old.expires > now);
    let (state, time) = if new.valid_from > now + CLOCK_SKEW {
        ("is not valid until", new.valid_from)
    } else if new.expires <= now && replaces_valid {
        ("expired at", new.expires)
    } else {
        return None;
    };
    let time = Timestamp::from_secs(i64::try_from(time.as_secs()).ok()?).rfc3339();
    Some(format!("The certificate in {} {state} {time}.", new.name))
}

fn closed_pairs(config: &Config) -> ClosedPairs {
    let is_closed = |path: &Path| !is_pipe(path) && File::open(path).is_err();
    let version = |path: &Path| {
        let file = path.metadata().ok()?;
        Some((file.len(), file.modified().ok()?))
    };
    let mut closed = Vec::new();
    for files in config.certificate_files() {
        if is_closed(&files.chain) || is_closed(&files.key) {
            let versions = [version(&files.chain), version(&files.key)];
            closed.push((files.chain, versions));
        }
    }
    closed
}

/// Drops the failures of pairs that were loaded as root, and have not changed since.
fn ignore_unchanged(failures: &mut Failures, at_start: &mut ClosedPairs, now: &ClosedPairs) {
    at_start.retain(|pair| now.contains(pair));
    failures.retain(|(failed, _)| at_start.iter().all(|(chain, _)| chain != failed));
}

/// True for a file that cannot be read a second time.
fn is_pipe(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.file_type().is_fifo())
}

fn mentions(settings: &Value, path: &Path) -> bool {
    match settings {
        Value::String(text) => Path::new(text) == path,
        Value::Array(items) => items.iter().any(|item| mentions(item, path)),
        Value::Object(table) => table.values().any(|value| mentions(value, path)),
        _ => false,
    }
}

/// Updates the time since which each file has failed, and returns the problems beyond [`GRACE`].
fn lasting(
    failures: Failures,
    since: &mut BTreeMap<PathBuf, Instant>,
    now: Instant,
) -> Vec<Finding> {
    since.retain(|path, _| failures.iter().any(|(failed, _)| failed == path));
    let mut problems = Vec::new();
    for (path, problem) in failures {
        if now - *since.entry(path).or_insert(now) >= GRACE {
            problems.push(problem);
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use mailrook_net::read_secret;

    use super::*;

    const CONFIG: &str = "hostname = 'm.test'\n\
        [[tls.certificate]]\nchain = 'data/a.pem'\nkey = 'data/a.key'\n\
        [[tls.certificate]]\nchain = 'data/b.pem'\nkey = 'data/b.key'\n\
        [[hook]]\nkind = 'rspamd'\naddress = '127.0.0.1:1'\npassword_file = 'data/secret'\n";

    /// Writes new files and swaps the link `data` to them, as the kubelet does.
    fn mount(folder: &Path, version: &str) -> Config {
        let new = folder.join(version);
        fs::create_dir(&new).unwrap();
        for name in ["a", "b"] {
            let made = rcgen::generate_simple_self_signed([format!("{name}.test")]).unwrap();
            fs::write(new.join(format!("{name}.pem")), made.cert.pem()).unwrap();
            let key = made.signing_key.serialize_pem();
            fs::write(new.join(format!("{name}.key")), key).unwrap();
        }
        fs::write(new.join("secret"), version).unwrap();
        symlink(version, folder.join("next")).unwrap();
        fs::rename(folder.join("next"), folder.join("data")).unwrap();
        Config::parse(CONFIG, &folder.join("m.toml")).unwrap()
    }

    #[test]
    fn half_written_pair_keeps_its_certificate_while_others_renew() {
        let folder = tempfile::tempdir().unwrap();
        let config = mount(folder.path(), "1");
        let tls = crate::tls::acceptor(&config).unwrap().unwrap();
        let (old_a, old_b) = (tls.chain(Some("a.test")), tls.chain(Some("b.test")));
        mount(folder.path(), "2");
        let read = |name: &str| fs::read_to_string(folder.path().join(name)).unwrap();
        let cut_chain = read("2/a.pem") + "-----BEGIN CERTIFICATE-----\nMIIB\n";
        for (name, half) in
            [("2/a.key", read("1/a.key")), ("2/a.pem", String::new()), ("2/a.pem", cut_chain)]
        {
            let whole = read(name);
            fs::write(folder.path().join(name), half).unwrap();
            assert_eq!(poll(&config, Some(&tls)).len(), 1);
            assert_eq!(tls.chain(Some("a.test")), old_a);
            assert_ne!(tls.chain(Some("b.test")), old_b);
            fs::write(folder.path().join(name), whole).unwrap();
        }
        assert!(poll(&config, Some(&tls)).is_empty());
        assert_ne!(tls.chain(Some("a.test")), old_a);
    }

    #[test]
    fn pair_that_was_readable_only_at_startup_is_reported_once_it_changes() {
        let folder = tempfile::tempdir().unwrap();
        let config = mount(folder.path(), "1");
        let tls = crate::tls::acceptor(&config).unwrap().unwrap();
        // No mode would keep root out.
        fs::remove_file(folder.path().join("1/a.key")).unwrap();
        let mut at_start = closed_pairs(&config);
        let mut problems = || {
            let mut failures = poll(&config, Some(&tls));
            ignore_unchanged(&mut failures, &mut at_start, &closed_pairs(&config));
            failures.len()
        };
        assert_eq!(problems(), 0);
        fs::remove_file(folder.path().join("1/b.key")).unwrap();
        assert_eq!(problems(), 1);
        fs::write(folder.path().join("1/a.pem"), "renewed").unwrap();
        assert_eq!(problems(), 2);
    }

    #[test]
    fn secret_is_replaced_and_an_empty_one_is_reported_if_it_lasts() {
        let folder = tempfile::tempdir().unwrap();
        let config = mount(folder.path(), "1");
        let path = folder.path().join("data/secret");
        assert_eq!(read_secret(&path).unwrap(), "1");
        let (start, mut since) = (Instant::now(), BTreeMap::new());
        for (seconds, content, secret, problems) in [
            (0, "2", "2", 0),
            (5, "", "2", 0),
            (35, "\n", "2", 1),
            (40, "3", "3", 0),
            (45, "", "3", 0),
        ] {
            fs::write(&path, content).unwrap();
            let now = start + Duration::from_secs(seconds);
            assert_eq!(lasting(poll(&config, None), &mut since, now).len(), problems);
            assert_eq!(read_secret(&path).unwrap(), secret);
        }
    }

    #[test]
    fn certificate_is_loaded_only_within_its_validity_period() {
        let folder = tempfile::tempdir().unwrap();
        let config = mount(folder.path(), "1");
        let tls = crate::tls::acceptor(&config).unwrap().unwrap();
        let (old, files) = (tls.chain(None), config.certificate_files());
        for (year, words) in [(2001, "expired at 2002"), (2200, "not valid until 2200")] {
            let mut parameters = rcgen::CertificateParams::new(["a.test".to_owned()]).unwrap();
            parameters.not_before = rcgen::date_time_ymd(year, 1, 1);
            parameters.not_after = rcgen::date_time_ymd(year + 1, 1, 1);
            let key = rcgen::KeyPair::generate().unwrap();
            fs::write(&files[0].chain, parameters.self_signed(&key).unwrap().pem()).unwrap();
            fs::write(&files[0].key, key.serialize_pem()).unwrap();
            assert!(poll(&config, Some(&tls))[0].1.found.contains(words));
            assert_eq!(tls.chain(None), old);

            let start = Certificates::from_files(&files).unwrap().expiries()[0].valid_from;
            assert_eq!(validity_problem(&tls, &files[0], start - CLOCK_SKEW), None);
        }
    }
}
