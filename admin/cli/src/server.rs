//! `mailrook reload`, `stop`

use mailrook_admin_api::{AdminRequest, ReloadResult};

use super::{CliError, Context};

/// Makes the server reload its certificates and configuration.
pub fn reload(context: &Context) -> Result<(), CliError> {
    let reloaded = context.send(AdminRequest::reload())?;
    context.output.print(&reloaded, || text(&reloaded));
    Ok(())
}

fn text(told: &ReloadResult) -> String {
    let ReloadResult { reloaded, needs_restart, without_effect } = told;
    let mut text = match reloaded.is_empty() {
        true => "Reloaded the configuration; nothing changed in the running server.".to_owned(),
        false => format!("Reloaded: {}.", reloaded.join(", ")),
    };
    if !needs_restart.is_empty() {
        text += &format!(
            "\nChanged, but effective only after a restart: {}.",
            needs_restart.join(", ")
        );
    }
    if !without_effect.is_empty() {
        text += &format!(
            "\nChanged, but without effect even after a restart: {}. This setting applies only to \
             a new data directory; to add shards to a cluster, use `mailrook cluster set \
             --shards`.",
            without_effect.join(", ")
        );
    }
    text
}

/// Stops the server.
pub fn stop(context: &Context) -> Result<(), CliError> {
    let reply = context.ask(&AdminRequest::Stop)?;
    context.output.print(&reply, || "The server is stopping.".to_owned());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reload_promises_what_comes() {
        let told = |reloaded: &[&str], needs_restart: &[&str], without_effect: &[&str]| {
            let list = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
            text(&ReloadResult {
                reloaded: list(reloaded),
                needs_restart: list(needs_restart),
                without_effect: list(without_effect),
            })
        };
        assert_eq!(told(&["certificates"], &[], &[]), "Reloaded: certificates.");
        assert!(told(&[], &[], &[]).ends_with("nothing changed in the running server."));
        let shards = told(&[], &[], &["store.shards"]);
        assert!(!shards.contains("only after a restart"), "{shards}");
        assert!(shards.contains("without effect"), "{shards}");
    }
}
