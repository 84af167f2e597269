//! `mailrook migrate start` and `mailrook migrate rate`

use std::io;

use clap::Args;
use mailrook_admin_api::{
    AdminClient, AdminRequest, MIGRATION_BATCH_MAX, MIGRATION_PREVIEW_MAX, MigrationExceptions,
    Secret,
};
use mailrook_config::ByteSize;
use serde_json::json;

use super::{report::Report, selection::Selection, wait};
use crate::{CliError, Context, output::human_bytes, password::read_line};

/// Arguments of `mailrook migrate start`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    selection: Selection,
    /// Login name at the back end; only when migrating a single account
    #[arg(long, value_name = "NAME")]
    login: Option<String>,
    /// Read the account's back end password from standard input; only for a single account
    #[arg(long)]
    password_stdin: bool,
    /// Set the combined rate limit of all migrations in bytes per second; "none" for no limit
    #[arg(long, value_parser = Rate::parse, value_name = "SIZE|none")]
    rate: Option<Rate>,
    /// Skip this folder and its subfolders, named as at the back end; repeatable
    #[arg(long, value_name = "FOLDER")]
    exclude: Vec<String>,
    /// Accept the failure of an item that `migrate status` names, "removal" for a pass that stopped
    /// because much mail is gone, or "sharing" for a cutover that interrupts shared folders; repeatable
    #[arg(long, value_name = "ITEM")]
    accept: Vec<String>,
    /// Drop the earlier --exclude and --accept options
    #[arg(long)]
    clear_exceptions: bool,
    /// Do not train the spam filter on the copied mail
    #[arg(long)]
    no_training: bool,
    /// Only log in and show what would be copied
    #[arg(long)]
    dry_run: bool,
    /// Do not wait for the initial copy to finish
    #[arg(long)]
    no_wait: bool,
}

/// Rate limit in bytes per second; `None` for unlimited.
#[derive(Clone, Copy, Debug)]
pub struct Rate(Option<u64>);

impl Rate {
    pub(super) fn parse(text: &str) -> Result<Rate, String> {
        if text == "none" {
            return Ok(Rate(None));
        }
        match ByteSize::parse_rate(text)?.0 {
            0 => Err("the rate must be above 0; use \"none\" for no limit".to_owned()),
            bytes => Ok(Rate(Some(bytes))),
        }
    }

    async fn set(self, client: &AdminClient) -> Result<(), CliError> {
        let bytes_per_second = self.0;
        let request = AdminRequest::MigrationRate { bytes_per_second };
        client.call(&request).await?;
        Ok(())
    }
}

/// Runs `mailrook migrate start`.
pub(super) fn run(arguments: &Arguments, context: &Context) -> Result<(), CliError> {
    let selection = &arguments.selection;
    selection.require()?;
    let is_single = selection.users.len() == 1;
    if !is_single && (arguments.login.is_some() || arguments.password_stdin) {
        return Err(CliError::Usage(
            "--login and --password-stdin apply to a single account; for several, use --file with \
             the columns address, login and password"
                .to_owned(),
        ));
    }
    let password = (arguments.password_stdin)
        .then(|| read_line(&mut io::stdin().lock()).map(Secret::new))
        .transpose()
        .map_err(|error| CliError::Refused(format!("cannot read the password: {error}")))?;
    let dry_run = arguments.dry_run;
    let report = context.ask_all(|client| async move {
        let mut accounts = selection.accounts(&client, context.output).await?;
        if let (true, [only]) = (is_single, &mut accounts[..]) {
            (only.login, only.password) = (arguments.login.clone(), password);
        }
        for account in &mut accounts {
            account.exceptions = MigrationExceptions {
                exclude: arguments.exclude.clone(),
                accept: arguments.accept.clone(),
                clear: arguments.clear_exceptions,
                no_training: arguments.no_training,
            };
        }
        if let (Some(rate), false) = (arguments.rate, dry_run) {
            rate.set(&client).await?;
        }
        let mut report = Report::new(None, selection, dry_run);
        let batch = match dry_run {
            true => MIGRATION_PREVIEW_MAX,
            false => MIGRATION_BATCH_MAX,
        };
        for accounts in accounts.chunks(batch) {
            let request = AdminRequest::migration_start(accounts.to_vec(), dry_run, false);
            report.add(client.send(request).await?);
        }
        wait::complete(&mut report, &client, arguments.no_wait, context).await?;
        Ok(report)
    })?;
    report.print(context)
}

/// Runs `mailrook migrate rate`.
pub(super) fn set_rate(rate: Rate, context: &Context) -> Result<(), CliError> {
    context.ask_all(|client| async move { rate.set(&client).await })?;
    context.output.print(&json!({"done": true}), || match rate.0 {
        Some(bytes) => format!("Migrations are now limited to {} per second.", human_bytes(bytes)),
        None => "Migrations are no longer rate-limited.".to_owned(),
    });
    Ok(())
}
