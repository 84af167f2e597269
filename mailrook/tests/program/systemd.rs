//! Sandbox of the systemd unit.

use std::{path::Path, process::Command};

/// Highest exposure of the unit in `systemd-analyze security`, on its scale from 0 to 10.
const EXPOSURE_MAX: f64 = 2.5;

#[test]
#[ignore = "needs --system"]
fn systemd_unit_stays_within_its_security_exposure_limit() {
    // Relative to the folder where cargo runs tests.
    let unit = Path::new("dist/mailrook.service");
    let analysed = Command::new("systemd-analyze")
        .args(["security", "--offline=true", "--no-pager"])
        .arg(unit)
        .output()
        .expect("systemd-analyze, of Debian's package systemd");
    let text = String::from_utf8_lossy(&analysed.stdout);
    let complaints = String::from_utf8_lossy(&analysed.stderr);
    assert!(!complaints.contains("Failed to parse"), "{complaints}");
    let exposure =
        text.lines().find_map(|line| line.split_once("exposure level for mailrook.service: "));
    let exposure: f64 =
        exposure.and_then(|(_, rest)| rest.split(' ').next()?.parse().ok()).unwrap_or(10.0);
    assert!(exposure <= EXPOSURE_MAX, "exposure {exposure}\n{text}");
}
