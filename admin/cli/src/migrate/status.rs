//! `mailrook migrate status`

use mailrook_admin_api::{
    AdminClient, AdminRequest, MIGRATION_BATCH_MAX, MIGRATION_PAGE_MAX, MigrationInfo,
    MigrationState, Pages, format_duration_ms,
};
use mailrook_types::Address;
use serde_json::json;

use super::{notes, selection::Selection};
use crate::{
    CliError, Context,
    output::{counted, human_bytes, table},
};

/// Shows the selected migrations, or all of them. Fails if any migration has a problem.
pub(super) fn run(selection: &Selection, context: &Context) -> Result<(), CliError> {
    let (migrations, rate, missing) = context.ask_all(|client| async move {
        let (mut migrations, rate) = list_all(&client).await?;
        let mut missing = Vec::new();
        if let Some(domain) = &selection.domain {
            migrations.retain(|migration| migration.user.domain == *domain);
        } else if !selection.is_empty() {
            missing = selection.addresses(&client, context.output).await?;
            migrations = fetch(&client, &missing).await?;
            missing.retain(|user| !migrations.iter().any(|found| found.user == *user));
            return Ok((migrations, rate, missing));
        }
        // The full list omits the failed items.
        for migration in migrations.iter_mut().filter(|found| found.failed > 0) {
            let detailed = fetch(&client, std::slice::from_ref(&migration.user)).await?;
            migration.failures = detailed.into_iter().flat_map(|it| it.failures).collect();
        }
        Ok((migrations, rate, missing))
    })?;
    let value = json!({"migrations": migrations, "rate_bytes_per_second": rate});
    context.output.print(&value, || {
        let mut text = migration_table(&migrations, "There are no migrations.\n");
        if migrations.iter().any(|migration| migration.pending) {
            text += &format!("\n{}\n", progress_line(&migrations));
        }
        if let Some(rate) = rate {
            text += &format!("Migrations are limited to {} per second.\n", human_bytes(rate));
        }
        text
    });
    if let Some(user) = missing.first() {
        return Err(CliError::Refused(match missing.len() {
            1 => format!("{user} has no migration"),
            count => format!("{user} and {} more have no migration", count - 1),
        }));
    }
    match migrations.iter().filter(|it| it.has_problem()).count() {
        0 => Ok(()),
        count => Err(CliError::Refused(
            counted(count as u64, "migration has", "migrations have") + " problems",
        )),
    }
}

/// Returns the migrations of these accounts, with their details.
pub(super) async fn fetch(
    client: &AdminClient,
    users: &[Address],
) -> Result<Vec<MigrationInfo>, CliError> {
    let mut all = Vec::new();
    for users in users.chunks(MIGRATION_BATCH_MAX) {
        let call = AdminRequest::migration_list(users.to_vec(), None, None);
        all.extend(client.send(call).await?.0);
    }
    Ok(all)
}

/// Returns all migrations, sorted by domain and address, and the rate limit.
async fn list_all(client: &AdminClient) -> Result<(Vec<MigrationInfo>, Option<u64>), CliError> {
    let mut pages =
        Pages::new(AdminRequest::migration_list(Vec::new(), None, Some(MIGRATION_PAGE_MAX)));
    let (mut all, mut rate) = (Vec::new(), None);
    while let Some((migrations, current_rate, _)) = client.next_page(&mut pages).await? {
        all.extend(migrations);
        rate = current_rate;
    }
    all.sort_by_cached_key(|it| (it.user.domain.to_string(), it.user.to_string()));
    Ok((all, rate))
}

/// Formats migrations as a table, followed by their notes. Problems come last, where they are seen.
pub(super) fn migration_table(migrations: &[MigrationInfo], empty: &str) -> String {
    let row = |migration: &MigrationInfo| {
        vec![
            migration.user.to_string(),
            migration.backend.clone(),
            migration.state.name().to_owned(),
            format!("{}/{}", migration.messages, migration.messages_total),
            human_bytes(migration.bytes),
            migration.failed.to_string(),
            remark(migration),
        ]
    };
    let rows: Vec<_> = migrations.iter().map(row).collect();
    let heads = ["USER", "BACK END", "STATE", "MESSAGES", "COPIED", "FAILED", ""];
    let mut details = notes::grouped(migrations.iter().map(|it| (&it.user, &it.notes)));
    details.extend(migrations.iter().map(problems));
    let gap = if details.is_empty() { "" } else { "\n" };
    table(&heads, &rows, empty) + gap + &details
}

fn remark(migration: &MigrationInfo) -> String {
    let mut parts = Vec::new();
    if let Some(seconds) = migration.seconds_left {
        parts.push(time_left(seconds));
    }
    match (migration.state, &migration.synced, migration.pause_ms) {
        (MigrationState::Following, Some(synced), _) => parts.push(format!("synced {synced}")),
        (MigrationState::CutOver | MigrationState::RolledBack, _, Some(pause_ms)) => {
            parts.push(format!("logins held for {pause_ms} ms"));
        }
        _ => {}
    }
    if let Some(until) = &migration.rollback_until {
        parts.push(format!("rollback until {until}"));
    }
    parts.join(", ")
}

fn problems(migration: &MigrationInfo) -> String {
    let mut lines: Vec<String> = migration.aborted.iter().cloned().collect();
    lines.extend((migration.error.iter()).map(|error| format!("error: {error}")));
    lines.extend((migration.failures.iter()).map(|item| format!("not copied: {item}")));
    let unnamed = (migration.failed).saturating_sub(migration.failures.len() as u64);
    if unnamed > 0 {
        lines.push(format!("not copied: {unnamed} more"));
    }
    if migration.state == MigrationState::RolledBack && migration.failed > 0 {
        let text = "these items may exist only in this cluster, hidden from the user; save mail with \
                    `mailrook export --local-copy`, and scripts with `mailrook sieve get`";
        lines.push(text.to_owned());
    }
    let user = &migration.user;
    lines.iter().map(|line| format!("{user}: {line}\n")).collect()
}

fn time_left(seconds: u64) -> String {
    let ms = seconds.max(1).saturating_mul(1_000);
    format!("about {} left", format_duration_ms(ms))
}

/// Sums up the progress of migrations in one line.
pub(super) fn progress_line(migrations: &[MigrationInfo]) -> String {
    let sum = |value: fn(&MigrationInfo) -> u64| migrations.iter().map(value).sum::<u64>();
    let mut line = format!(
        "{} of {} accounts, {} of {} messages, {}",
        sum(|it| u64::from(!it.pending)),
        migrations.len(),
        sum(|it| it.messages),
        sum(|it| it.messages_total),
        human_bytes(sum(|it| it.bytes)),
    );
    if let Some(seconds) = estimate_seconds(migrations) {
        line += &format!(", {}", time_left(seconds));
    }
    line
}

/// Estimates the time until all accounts are copied, at the combined speed of the running
/// migrations. Accounts whose mail has not been counted yet are assumed to be of average size.
fn estimate_seconds(migrations: &[MigrationInfo]) -> Option<u64> {
    let left = |it: &MigrationInfo| it.messages_total.saturating_sub(it.messages) as f64;
    let speed = |it: &MigrationInfo| Some(left(it) / it.seconds_left?.max(1) as f64);
    let speed: f64 = migrations.iter().filter_map(speed).sum();
    if speed <= 0.0 {
        return None;
    }
    let (waiting, counted): (Vec<_>, Vec<_>) =
        (migrations.iter()).partition(|it| it.pending && it.messages_total == 0);
    let total: u64 = counted.iter().map(|it| it.messages_total).sum();
    let uncounted = waiting.len() as f64 * total as f64 / counted.len() as f64;
    let known: f64 = counted.into_iter().filter(|it| it.pending).map(left).sum();
    Some(((known + uncounted) / speed) as u64)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub fn migration(name: &str) -> MigrationInfo {
        MigrationInfo {
            user: Address::parse(&format!("{name}@example.org")).unwrap(),
            backend: "old".to_owned(),
            state: MigrationState::Following,
            pending: false,
            messages: 1_000,
            messages_total: 1_000,
            bytes: 5_000_000,
            seconds_left: None,
            started: "2026-01-01T00:00:00Z".to_owned(),
            synced: None,
            rollback_until: None,
            pause_ms: None,
            error: None,
            aborted: None,
            failed: 0,
            needs_attention: false,
            failures: Vec::new(),
            notes: Vec::new(),
        }
    }

    #[test]
    fn estimate_includes_accounts_that_are_waiting() {
        let running = MigrationInfo {
            pending: true,
            messages: 400,
            seconds_left: Some(60),
            ..migration("b")
        };
        let waiting = MigrationInfo {
            pending: true,
            messages: 0,
            messages_total: 0,
            bytes: 0,
            ..migration("c")
        };
        let all = [migration("a"), running, waiting];
        assert_eq!(estimate_seconds(&all), Some(160));
        assert_eq!(
            progress_line(&all),
            "1 of 3 accounts, 1400 of 2000 messages, 10.0 MB, about 2m left"
        );
        assert_eq!(estimate_seconds(&all[2..]), None);
    }

    #[test]
    fn repeated_note_is_printed_once_and_before_the_problems() {
        let mut all = ["a", "b", "c"]
            .map(|name| MigrationInfo { notes: vec!["common".to_owned()], ..migration(name) });
        all[0].error = Some("down".to_owned());
        all[1].notes.push("own".to_owned());
        let text = migration_table(&all, "");
        assert_eq!(
            text.split_once("\n\n").unwrap().1,
            "a@example.org and 2 more: note: common\n\
             b@example.org: note: own\n\
             a@example.org: error: down\n"
        );
    }

    #[test]
    fn table_accounts_for_every_failure() {
        let failing = MigrationInfo {
            failed: 3,
            failures: vec!["UID 7 in \"INBOX\": no body".to_owned()],
            ..migration("a")
        };
        let text = migration_table(&[failing], "");
        assert!(
            text.ends_with(
                "a@example.org: not copied: UID 7 in \"INBOX\": no body\n\
                 a@example.org: not copied: 2 more\n"
            ),
            "{text}"
        );
    }
}
