//! DNS-01 challenges (RFC 8555 §8.4): publishing TXT records, and removing them again.
//!
//! Records are listed in the shared state before they are published, so that the node that resumes
//! an order also cleans up.

mod hook;
mod propagation;

use std::{net::SocketAddr, time::Duration};

use mailrook_config::AcmeConfig;
use mailrook_dns::{DnsName, TsigKey, TxtChange, resolve::ZoneLookup, update_txt};
use tokio::task::spawn_blocking;
use tracing::warn;

use crate::{
    SharedState,
    record::{self, DNS_ANSWERS, TxtRecord},
};

/// Time for which the records of an interrupted order are remembered.
const LIST_LIFETIME: Duration = Duration::from_secs(30 * 86_400);

/// Checks the TSIG key or the hook, if one is configured. Reads the disk.
pub fn check_dns_files(acme: &AcmeConfig) -> Result<(), String> {
    if let Some(path) = &acme.dns_update_key_file {
        TsigKey::from_file(path)?;
    }
    match acme.dns_hook.first() {
        Some(program) => hook::check(program),
        None => Ok(()),
    }
}

/// Manages the challenge records of one certificate.
pub(crate) struct DnsSolver<'a> {
    pub acme: &'a AcmeConfig,
    pub lookup: &'a ZoneLookup,
    pub state: &'a dyn SharedState,
    pub id: &'a str,
}

impl DnsSolver<'_> {
    /// Publishes a value for each host name, and waits until the name servers have them.
    pub(crate) async fn publish(&self, values: Vec<(String, String)>) -> Result<(), String> {
        // Some providers refuse to add a record that an interrupted attempt has left.
        let _ = self.clean_up().await;
        let servers: Vec<SocketAddr> = self.acme.dns_check_servers.iter().map(|it| it.0).collect();
        let lookup = self.lookup.preferring(&servers);
        let mut records = Vec::new();
        for (host, value) in values {
            let name = DnsName::parse(&format!("_acme-challenge.{host}"));
            let mut name = name.map_err(|error| error.to_string())?;
            match lookup.canonical_name(&name).await {
                Ok(target) => name = target,
                Err(error) => warn!(%name, %error, "cannot look for a CNAME; assuming none"),
            }
            records.push(TxtRecord { name, value });
        }
        record::write(self.state, &self.key(), &records, Some(LIST_LIFETIME))
            .await
            .map_err(|error| error.to_string())?;
        for record in &records {
            self.change(TxtChange::Add, record).await?;
        }
        for record in &records {
            let timeout = self.acme.dns_propagation_timeout.0;
            propagation::wait(&lookup, &servers, record, timeout).await?;
        }
        Ok(())
    }

    /// Removes all listed records. The error names those that remain.
    pub(crate) async fn clean_up(&self) -> Result<(), String> {
        let key = self.key();
        let listed = record::read::<Vec<TxtRecord>>(self.state, &key).await;
        let listed = listed.map_err(|error| format!("cannot list its TXT records: {error}"))?;
        let Some(records) = listed else {
            return Ok(());
        };
        let mut errors = Vec::new();
        for record in &records {
            if let Err(error) = self.change(TxtChange::Delete, record).await {
                warn!(error, "cannot clean up after a DNS-01 challenge");
                errors.push(error);
            }
        }
        // If this fails, the list expires.
        let _ = self.state.put(&key, None, None).await;
        match errors.is_empty() {
            true => Ok(()),
            false => Err(errors.join("; ")),
        }
    }

    async fn change(&self, change: TxtChange, record: &TxtRecord) -> Result<(), String> {
        let (acme, name, value) = (self.acme, &record.name, record.value.as_str());
        let (verb, action) = match change {
            TxtChange::Add => ("add", "present"),
            TxtChange::Delete => ("remove", "cleanup"),
        };
        let result = match (&acme.dns_update_server, acme.dns_update_key_file.clone()) {
            (Some(server), Some(path)) => {
                let key = spawn_blocking(move || TsigKey::from_file(&path)).await;
                let key = key.map_err(|error| error.to_string())??;
                let updated = update_txt(server, &key, self.lookup, change, name, value).await;
                updated.map_err(|error| format!("{server}: {error}"))
            }
            _ => {
                let name = format!("{name}.");
                let arguments = [action, name.as_str(), value];
                hook::run(&acme.dns_hook, &arguments, acme.dns_hook_timeout.0).await
            }
        };
        result.map_err(|error| format!("cannot {verb} the TXT record of {name}: {error}"))
    }

    fn key(&self) -> String {
        format!("{DNS_ANSWERS}{}", self.id)
    }
}
