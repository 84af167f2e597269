//! Diagnoses a login by running each step of a sync and a login separately, over new connections.

use std::{sync::Arc, time::Duration};

use mailrook_config::ByteSize;
use mailrook_types::Timestamp;
use tokio::time::Instant;

use crate::{
    Explanation, ExplanationStep, User,
    client::is_sendable,
    connection::{Connection, Search, within},
    connector,
    entry::{Entry, printable},
    reply::{self, Failure},
    schema::{Schema, disabling_attribute},
    server::{Server, find_user},
};

/// Threshold above which a slow search by ID suggests a missing index.
const SLOW_SEARCH: Duration = Duration::from_millis(500);

/// Maximum number of DNs or aliases listed in one diagnostic step.
const LISTED_MAX: usize = 10;

/// Diagnoses a login on the first server that the service account can bind to.
pub(crate) async fn explain(
    servers: &[Arc<Server>],
    login: &str,
    password: Option<&str>,
) -> Explanation {
    let mut explanation = Explanation::default();
    for server in servers {
        let mut explainer = Explainer { server, explanation: &mut explanation };
        if let Some(mut connection) = explainer.connect().await {
            explainer.log_in(&mut connection, login, password).await;
            break;
        }
    }
    explanation
}

/// Records the diagnostic steps on one server. Its methods return `None` once a step has failed.
struct Explainer<'a> {
    server: &'a Server,
    explanation: &'a mut Explanation,
}

impl Explainer<'_> {
    async fn connect(&mut self) -> Option<Connection> {
        let server = self.server;
        let (url, config) = (&server.url, &server.schema.config);
        let action = format!("connect to {url}");
        let tcp = self.attempt(&action, connector::connect(url)).await?;
        let peer = tcp.peer_addr().map(|peer| format!("connected to {peer}"));
        self.record(&action, peer.map_err(|error| error.to_string()))?;

        let action = "start TLS";
        let mut connection = self.attempt(action, server.connector.secure(url, tcp)).await?;
        let outcome = match server.connector.uses_tls(url) {
            true => format!("the certificate is valid for {}", url.host),
            false => "not needed on loopback".to_owned(),
        };
        self.record(action, Ok(outcome))?;

        let action = format!("bind as the service account {}", config.bind_dn);
        let bind = server.connector.bind_as_service(&mut connection);
        self.attempt(&action, bind).await?;
        self.record(&action, Ok("accepted".to_owned()))?;
        Some(connection)
    }

    async fn log_in(
        &mut self,
        connection: &mut Connection,
        login: &str,
        password: Option<&str>,
    ) -> Option<()> {
        let server = self.server;
        let schema = &server.schema;
        let entry = self.search(connection, login).await?;
        let mut user = self.read_attributes(&entry)?;
        let by_id = schema.id_filter(&user.id);
        let contacts = find_contacts(connection, schema, &by_id);
        let contacts = self.attempt("search for a contact", contacts).await;
        self.explanation.is_contact = contacts.is_some_and(|found| !found.is_empty());

        let action = format!("check that the user may log in: {by_id}");
        let started = Instant::now();
        let found = find_user(connection, schema, &user.id);
        let found = self.attempt(&action, found).await;
        user.disabled |= found == Some(Err(reply::DISABLED));
        self.explanation.user = Some(user);
        let outcome = match found? {
            Ok(_) if started.elapsed() > SLOW_SEARCH => Ok(format!(
                "enabled, but the search took {} ms; check that the server has an index on {}",
                started.elapsed().as_millis(),
                schema.config.id_attribute
            )),
            Ok(_) => Ok("enabled".to_owned()),
            Err(refusal) if refusal == reply::DISABLED => {
                let cause = disabling_attribute(&entry, Timestamp::now());
                let cause = cause.unwrap_or("ldap.disabled_filter");
                Err(format!("the account is disabled by {cause}"))
            }
            Err(refusal) => reply::describe_verdict(refusal),
        };
        self.record(&action, outcome)?;

        let (action, password) = (format!("bind as {}", printable(&entry.dn)), password?);
        if !is_sendable(password) {
            let text = "the password is empty, too long or contains NUL, and is not sent";
            return self.record(&action, Err(text.to_owned()));
        }
        let bind = async {
            let mut connection = server.connector.open(&server.url).await?;
            reply::verdict(&connection.bind(&entry.dn, password).await?)
        };
        let verdict = self.attempt(&action, bind).await?;
        self.record(&action, reply::describe_verdict(verdict))
    }

    /// Finds the only user with this name, or reports why there is none.
    async fn search(&mut self, connection: &mut Connection, login: &str) -> Option<Entry> {
        let server = self.server;
        let schema = &server.schema;
        let by_name = schema.login_filter(&printable(login));
        let search = schema.users(&by_name);
        let action = format!("search {} for {}", search.base, search.filter);
        let mut entries = self.attempt(&action, connection.lookup(&search)).await?;
        let outcome = match entries.len() {
            0 => {
                let cause = why_no_user(connection, schema, by_name);
                Err(self.attempt(&action, cause).await?)
            }
            1 => Ok(format!("found {}", list_dns(&entries))),
            count => Err(format!(
                "{count} entries have this name or address, which must be unique: {}",
                list_dns(&entries)
            )),
        };
        self.record(&action, outcome)?;
        entries.pop()
    }

    /// Reads the user's attributes. Skipped values are reported as failed steps, but do not stop a
    /// login.
    fn read_attributes(&mut self, entry: &Entry) -> Option<User> {
        let server = self.server;
        let (schema, action) = (&server.schema, "read the attributes");
        let id = schema.id(entry);
        let id = id.map_err(|text| self.record(action, Err(text))).ok()?;
        let mut problems = Vec::new();
        let user = schema.user(id, entry, &mut problems);
        if user.address.is_none() {
            let name = &schema.config.address_attribute;
            problems
                .push(format!("the entry has no valid address in {name}, and so gets no account"));
        }
        self.record(action, Ok(describe_user(&user)));
        for problem in problems.into_iter().take(LISTED_MAX) {
            self.record(action, Err(problem));
        }
        Some(user)
    }

    /// Runs a request, and records a step only if it fails.
    async fn attempt<T>(
        &mut self,
        action: &str,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> Option<T> {
        let answer = within(self.server.schema.config.timeout.0, request).await;
        (answer.map_err(|failure| self.record(action, Err(failure.text)))).ok()
    }

    fn record(&mut self, action: &str, outcome: Result<String, String>) -> Option<()> {
        let proceed = outcome.is_ok().then_some(());
        let action = action.to_owned();
        let step = ExplanationStep { action, outcome };
        self.explanation.steps.push(step);
        proceed
    }
}

/// Explains why no user matches the filter `by_name`.
async fn why_no_user(
    connection: &mut Connection,
    schema: &Schema,
    by_name: String,
) -> Result<String, Failure> {
    if let Some(groups) = schema.groups() {
        let filter = format!("(&{by_name}{})", groups.filter);
        let groups = connection.lookup(&Search { filter, ..groups }).await?;
        if !groups.is_empty() {
            return Ok(format!(
                "{} is a group, and groups do not log in; `mailrook alias list` shows its members",
                list_dns(&groups)
            ));
        }
    }
    let contacts = find_contacts(connection, schema, &by_name).await?;
    if !contacts.is_empty() {
        return Ok(format!(
            "{} matches ldap.contact_filter but not ldap.user_filter: it is an external member \
             of its groups, and does not log in",
            list_dns(&contacts)
        ));
    }
    let others = connection.lookup(&schema.entries(by_name)).await?;
    Ok(match others.is_empty() {
        true => "no entry has this name or address; check ldap.base_dn and \
                 ldap.login_attributes, and that the service account may read the entry"
            .to_owned(),
        false => format!(
            "found {}, but ldap.user_filter excludes it: {}",
            list_dns(&others),
            schema.config.user_filter
        ),
    })
}

/// Returns the entries that match both `contact_filter` and `filter`.
async fn find_contacts(
    connection: &mut Connection,
    schema: &Schema,
    filter: &str,
) -> Result<Vec<Entry>, Failure> {
    let Some(contacts) = schema.contacts() else {
        return Ok(Vec::new());
    };
    let filter = format!("(&{filter}{})", contacts.filter);
    connection.lookup(&Search { filter, ..contacts }).await
}

fn list_dns(entries: &[Entry]) -> String {
    let dns: Vec<String> = entries.iter().map(|entry| printable(&entry.dn)).collect();
    list(&dns, "; ")
}

fn list(items: &[impl ToString], separator: &str) -> String {
    let shown = items.iter().take(LISTED_MAX).map(ToString::to_string);
    let shown = shown.collect::<Vec<_>>().join(separator);
    match items.len().saturating_sub(LISTED_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

fn describe_user(user: &User) -> String {
    let fields = [
        ("ID", user.id.0.clone()),
        ("address", list(user.address.as_slice(), "")),
        ("aliases", list(&user.aliases, ", ")),
        ("login names", list(&user.logins, ", ")),
        ("name", list(user.name.as_slice(), "")),
        ("quota", list(user.quota_bytes.map(ByteSize).as_slice(), "")),
    ];
    let present = fields.iter().filter(|(_, value)| !value.is_empty());
    let present: Vec<String> = present.map(|(name, value)| format!("{name} {value}")).collect();
    present.join("; ")
}
