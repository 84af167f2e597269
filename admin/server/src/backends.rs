//! Requests about external back ends, and about the accounts and domains assigned to them.

use std::net::IpAddr;

use mailrook_admin_api::{
    AccountHomeInfo, AdminReply, AdminRequest, BackendChange, BackendDeliveryTarget, BackendInfo,
    BackendLogin, BackendSecurity, BackendServer, BackendSetting, ClientAddressMethod,
    RESTORE_STAGING_PREFIX,
};
use mailrook_sender::{forget_backend_users, seen_backend_users};
use mailrook_store_api::{
    DirectoryCalls,
    meta::{
        AccountHome, AccountRecord, Backend, BackendCredentials, BackendDelivery, BackendEndpoint,
        BackendRecord, BackendSecret, BackendTls, ClientAddressForwarding, Credential,
        DeliveryProtocol, ExternalHome, ForeignPassword, MasterLoginStyle, MetaCommand,
        MetaRefusal, NewAccount, meta_command,
    },
};
use mailrook_types::{Address, Domain};
use murder_proxy_connector::{BackendConnector, check_backend, check_backend_login};

use crate::request_handler::{AdminError, AdminResult, RequestHandler, no_handler};

/// Maximum length of a Unix socket's path: `sun_path` in unix(7), without the final NUL.
const SOCKET_PATH_LEN_MAX: usize = 107;

impl RequestHandler {
    /// Handles a request about back ends.
    pub(super) async fn handle_backend(&self, request: AdminRequest) -> AdminResult {
        match request {
            AdminRequest::DomainBackend { domain, backend, force } => {
                Box::pin(self.set_domain_backend(domain, backend, force)).await
            }
            AdminRequest::BackendAdd { name, settings } => {
                let reply = self.put_backend(name.clone(), *settings, true).await?;
                if is_old_server(&self.known_backend(&name).await?.backend) {
                    Box::pin(self.defer_in_new_site()).await?;
                }
                Ok(reply)
            }
            AdminRequest::BackendSet { name, settings } => {
                self.put_backend(name, *settings, false).await
            }
            AdminRequest::BackendList => self.list_backends().await,
            AdminRequest::BackendShow { name } => self.show_backend(&name).await,
            AdminRequest::BackendCheck { name, user } => {
                Box::pin(self.check_backend(&name, user)).await
            }
            AdminRequest::BackendRemove { name } => {
                self.require_no_migration_from(&name).await?;
                self.change(MetaCommand::RemoveBackend(name)).await
            }
            AdminRequest::AccountHome { address, backend, login, force } => {
                self.set_account_home(address, backend, login, force).await
            }
            other => Err(no_handler(&other)),
        }
    }

    async fn set_domain_backend(
        &self,
        domain: Domain,
        backend: Option<String>,
        force: bool,
    ) -> AdminResult {
        let Some(name) = &backend else {
            let seen = seen_backend_users(&*self.directory, &domain).await?;
            if !force && !seen.is_empty() {
                let names = Vec::from_iter(seen.iter().map(Address::to_string)).join(", ");
                return Err(AdminError::Refused(format!(
                    "mail would bounce for users who have no account here, such as {names}: import \
                     and migrate them, or pass --force"
                )));
            }
            let command = MetaCommand::SetDomainBackend { domain: domain.clone(), backend: None };
            let reply = self.change(command).await?;
            forget_backend_users(&*self.directory, &domain).await?;
            return Ok(reply);
        };
        let record = self.directory.domain_record(&domain).await?;
        if record.is_some_and(|record| record.backend.is_none())
            && is_old_server(&self.known_backend(name).await?.backend)
        {
            self.defer_until_checked(vec![domain.clone()]).await?;
        }
        self.change(MetaCommand::SetDomainBackend { domain, backend }).await
    }

    /// Adds a back end, or changes an existing one.
    pub(super) async fn put_backend(
        &self,
        name: String,
        change: BackendChange,
        is_new: bool,
    ) -> AdminResult {
        let (mut backend, epoch_before) = match is_new {
            true => (Backend::new(&name), 0),
            false => {
                let record = self.known_backend(&name).await?;
                (record.backend, record.epoch)
            }
        };
        apply(&mut backend, change).map_err(AdminError::Invalid)?;
        BackendConnector::new(backend.clone()).map_err(AdminError::Invalid)?;
        let call = meta_command::put_backend(Box::new(backend), epoch_before);
        self.directory.write(call).await??;
        self.show_backend(&name).await
    }

    pub(super) async fn list_backends(&self) -> AdminResult {
        let records = self.directory.backends().await?;
        Ok(AdminReply::Backends { backends: records.into_iter().map(backend_info).collect() })
    }

    pub(super) async fn show_backend(&self, name: &str) -> AdminResult {
        let backend = Box::new(backend_info(self.known_backend(name).await?));
        Ok(AdminReply::Backend { backend })
    }

    /// Probes a back end from this node, and with `user` also its master or OAuth credentials.
    pub(super) async fn check_backend(&self, name: &str, user: Option<Address>) -> AdminResult {
        let backend = self.known_backend(name).await?.backend;
        let mut login = None;
        if let Some(address) = user {
            let account = self.directory.account_by_address(&address).await?;
            let home = account.as_ref().and_then(|record| record.home.external());
            login = Some(match home.filter(|home| home.backend == name) {
                Some(home) => home.login_name(&backend, &address),
                None => backend.login_name(&address),
            });
        }
        let connector = BackendConnector::new(backend).map_err(AdminError::Refused)?;
        let hostname = self.host.cached_status().await.hostname;
        let mut backend_probes = check_backend(&connector, &hostname).await;
        if let Some(login) = login {
            backend_probes.push(check_backend_login(&connector, &login).await);
        }
        Ok(AdminReply::BackendProbes { backend_probes })
    }

    /// Assigns an account to a back end or to this cluster, without copying mail. Creates the
    /// account of a back end's user if necessary.
    pub(super) async fn set_account_home(
        &self,
        address: Address,
        backend: Option<String>,
        login: Option<String>,
        force: bool,
    ) -> AdminResult {
        let home = match (backend, login) {
            (Some(backend), login) => AccountHome::Backend(ExternalHome { backend, login }),
            (None, None) => AccountHome::Here,
            (None, Some(_)) => {
                return Err(AdminError::Invalid("a login name needs a back end".to_owned()));
            }
        };
        let Some(record) = self.directory.account_by_address(&address).await? else {
            if home.is_here() {
                return Err(MetaRefusal::NoSuchAccount(address).into());
            }
            let note = format!("{address} had no account, and one was added.");
            let account = NewAccount {
                address,
                credential: None,
                quota_storage_bytes: None,
                quota_messages: None,
            };
            self.change(MetaCommand::AddAccountWithHome { account, home }).await?;
            return Ok(AdminReply::Noted { done: true, note });
        };
        let is_leaving = !home.is_here();
        if record.home == home {
            if is_leaving {
                self.fence_empty_account(record.id).await?;
            }
            let note = "The account already had this assignment; nothing was changed.".to_owned();
            return Ok(AdminReply::Noted { done: true, note });
        }
        if !force && matches!(record.home, AccountHome::Switching(_)) {
            return Err(AdminError::Refused(format!(
                "{address} is in a cutover or rollback: wait for it to end, or pass --force"
            )));
        }
        if record.home.is_here()
            && let Some(migrations) = self.host.migrations()
            && migrations.is_cut_over(record.id).await?
        {
            return Err(AdminError::Refused(format!(
                "{address} has been cut over, and its migration is still open: to return it with \
                 its newer mail, run `mailrook migrate rollback {address}`"
            )));
        }
        if !force
            && let Some(migrations) = self.host.migrations()
            && migrations.is_migrating(record.id).await?
        {
            return Err(AdminError::Refused(format!(
                "{address} is being migrated: use `mailrook migrate cutover`, `rollback`, `cancel` \
                 or `finish`"
            )));
        }
        if !force
            && home.is_here()
            && let Some(ExternalHome { backend, .. }) = record.home.external()
            && self.known_backend(backend).await?.backend.takes_logins()
        {
            return Err(AdminError::Refused(format!(
                "{address} would no longer see its mail at back end {backend}: move it with \
                 `mailrook migrate start {address}`, or pass --force"
            )));
        }
        if home.is_here() {
            self.lift_migration_fence(record.id).await?;
        }
        if !force && record.home.is_here() {
            let usage = self.mailstore.quota(record.id).await?;
            if let Some(messages @ 1..) = usage.map(|usage| usage.messages) {
                return Err(AdminError::Refused(format!(
                    "{address} has mail here that its user would no longer see (messages: \
                     {messages}): copy it to the back end first, or pass --force"
                )));
            }
        }
        let changed = self.change(MetaCommand::SetHome {
            account: record.id,
            epoch_before: record.home_epoch,
            home,
        });
        let reply = changed.await?;
        if is_leaving {
            self.fence_empty_account(record.id).await?;
        }
        Ok(reply)
    }

    /// Refuses to rename an account whose login name at a back end is formed from its address: its
    /// mail, its password checks and a rollback would go to another user there.
    pub(super) async fn check_rename_at_backend(
        &self,
        record: &AccountRecord,
    ) -> Result<(), AdminError> {
        let address = &record.address;
        if address.local.as_str().starts_with(RESTORE_STAGING_PREFIX) {
            return Ok(());
        }
        let foreign = record.credentials.iter().find_map(Credential::foreign);
        let reason = if let Some(migrations) = self.host.migrations()
            && record.home_epoch != 0
            && migrations.is_migrating(record.id).await?
        {
            format!("{address} is being migrated: rename it after `mailrook migrate finish`")
        } else if let Some(ExternalHome { backend, login: None }) = record.home.external() {
            format!(
                "back end {backend} knows {address} by this address; first set its login name \
                 there: mailrook backend assign {backend} {address} --login NAME"
            )
        } else if let Some(ForeignPassword::AtBackend(ExternalHome { backend, login: None })) =
            foreign
        {
            format!(
                "back end {backend} checks the password of {address} under this address: wait for \
                 the first login, or set a password"
            )
        } else {
            return Ok(());
        };
        Err(AdminError::Refused(reason))
    }

    async fn known_backend(&self, name: &str) -> Result<BackendRecord, AdminError> {
        match self.directory.backend(name).await? {
            Some(record) => Ok(*record),
            None => Err(MetaRefusal::NoSuchBackend(name.to_owned()).into()),
        }
    }
}

/// True for a back end that users may be migrated from, and whose MTA and aliases the mail bypasses.
fn is_old_server(backend: &Backend) -> bool {
    let is_lmtp = |delivery: &BackendDelivery| delivery.protocol == DeliveryProtocol::Lmtp;
    backend.takes_logins() && backend.delivery.as_ref().is_some_and(is_lmtp)
}

pub(super) fn home_info(home: &AccountHome) -> Option<AccountHomeInfo> {
    home.external().map(|external| AccountHomeInfo {
        backend: external.backend.clone(),
        login: external.login.clone(),
        switching: matches!(home, AccountHome::Switching(_)),
    })
}

fn apply(backend: &mut Backend, change: BackendChange) -> Result<(), String> {
    for setting in change.unset {
        match setting {
            BackendSetting::Imap => backend.imap = None,
            BackendSetting::Pop3 => backend.pop3 = None,
            BackendSetting::Managesieve => backend.managesieve = None,
            BackendSetting::Delivery => backend.delivery = None,
            BackendSetting::Ca => backend.ca_pem = None,
            BackendSetting::TlsName => backend.tls_name = None,
            BackendSetting::Credentials => backend.credentials = None,
        }
    }
    for (stored, server) in [
        (&mut backend.imap, change.imap),
        (&mut backend.pop3, change.pop3),
        (&mut backend.managesieve, change.managesieve),
    ] {
        if let Some(server) = server {
            *stored = Some(stored_endpoint(server)?);
        }
    }
    if let Some(target) = change.delivery {
        backend.delivery = Some(stored_delivery(target, backend.delivery.as_ref())?);
    }
    if let Some(verify) = change.verify_recipients {
        let delivery = backend.delivery.as_mut();
        let delivery = delivery.ok_or("recipient verification needs an LMTP or SMTP server")?;
        delivery.verify_recipients = verify;
    }
    if let Some(pem) = change.ca {
        if pem.contains("PRIVATE KEY") {
            return Err("the CA file contains a private key: pass only certificates".to_owned());
        }
        backend.ca_pem = Some(pem);
    }
    if let Some(name) = change.tls_name {
        backend.tls_name = Some(host_name(&name)?);
    }
    if let Some(method) = change.client_address {
        backend.client_address = match method {
            ClientAddressMethod::Xclient => ClientAddressForwarding::InBand,
            ClientAddressMethod::ProxyProtocol => ClientAddressForwarding::ProxyProtocol,
            ClientAddressMethod::Off => ClientAddressForwarding::Off,
        };
    }
    if let Some(format) = change.login_format {
        backend.login_format = format;
    }
    if let Some(login) = change.credentials {
        backend.credentials = Some(stored_credentials(login)?);
    }
    Ok(())
}

/// Normalizes a host name or an IP address.
fn host_name(text: &str) -> Result<String, String> {
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Ok(ip.to_string());
    }
    match Domain::parse_lenient(text.strip_suffix('.').unwrap_or(text)) {
        Ok(name) if !name.is_literal() => Ok(name.to_string()),
        _ => Err(format!("{text:?} is neither a host name nor an IP address")),
    }
}

fn stored_endpoint(server: BackendServer) -> Result<BackendEndpoint, String> {
    if server.port == 0 {
        return Err("a port is a number from 1 to 65535".to_owned());
    }
    Ok(BackendEndpoint {
        host: host_name(&server.host)?,
        port: server.port,
        tls: match server.security {
            BackendSecurity::Tls => BackendTls::Implicit,
            BackendSecurity::StartTls => BackendTls::StartTls,
            BackendSecurity::Plaintext => BackendTls::Plaintext,
        },
    })
}

fn stored_socket(server: BackendServer) -> Result<BackendEndpoint, String> {
    if server.host.len() > SOCKET_PATH_LEN_MAX || server.host.contains(char::is_control) {
        return Err(format!(
            "a socket's path has at most {SOCKET_PATH_LEN_MAX} bytes, none a control character"
        ));
    }
    if server.port != 0 || server.security != BackendSecurity::Plaintext {
        return Err("a socket has neither port nor TLS: use unix:PATH".to_owned());
    }
    Ok(BackendEndpoint { host: server.host, port: 0, tls: BackendTls::Plaintext })
}

fn stored_delivery(
    target: BackendDeliveryTarget,
    before: Option<&BackendDelivery>,
) -> Result<BackendDelivery, String> {
    let (protocol, server) = match target {
        BackendDeliveryTarget::Lmtp(server) => (DeliveryProtocol::Lmtp, server),
        BackendDeliveryTarget::Smtp(server) => (DeliveryProtocol::Smtp, server),
        BackendDeliveryTarget::BackupMx(domain) => {
            let server = BackendServer {
                host: domain.to_string(),
                port: 25,
                security: BackendSecurity::StartTls,
            };
            (DeliveryProtocol::BackupMx, server)
        }
    };
    let kept = before.filter(|before| before.protocol == protocol);
    Ok(BackendDelivery {
        protocol,
        endpoint: match protocol == DeliveryProtocol::Lmtp && server.host.starts_with('/') {
            true => stored_socket(server)?,
            false => stored_endpoint(server)?,
        },
        verify_recipients: kept.is_none_or(|before| before.verify_recipients),
    })
}

fn stored_credentials(login: BackendLogin) -> Result<BackendCredentials, String> {
    Ok(match login {
        BackendLogin::Master { user, password, format } => {
            let is_valid = |text: &str| !text.is_empty() && !text.contains(char::is_control);
            if !is_valid(&user) || !is_valid(password.reveal()) {
                let text = "the master's name and password must not be empty or contain control characters";
                return Err(text.to_owned());
            }
            BackendCredentials::Master {
                user,
                password: BackendSecret::new(password.reveal()),
                style: master_style(&format)?,
            }
        }
        BackendLogin::Microsoft { token_url, client_id, client_secret } => {
            BackendCredentials::OAuthClient {
                token_url,
                client_id,
                client_secret: BackendSecret::new(client_secret.reveal()),
            }
        }
        BackendLogin::Google { token_url, client_email, private_key } => {
            BackendCredentials::OAuthServiceAccount {
                token_url,
                client_email,
                private_key: BackendSecret::new(private_key.reveal()),
            }
        }
    })
}

fn master_style(format: &str) -> Result<MasterLoginStyle, String> {
    let between = format.strip_prefix("user").and_then(|rest| rest.strip_suffix("master"));
    match (format, between.map(str::parse::<char>)) {
        ("plain", _) => Ok(MasterLoginStyle::Authzid),
        ("master\\user", _) => Ok(MasterLoginStyle::MasterFirst('\\')),
        (_, Some(Ok(separator))) if !separator.is_control() => {
            Ok(MasterLoginStyle::UserFirst(separator))
        }
        _ => Err(format!(
            "unknown master login format {format:?}: use plain, user*master (with any separator) or master\\user"
        )),
    }
}

fn backend_info(record: BackendRecord) -> BackendInfo {
    let backend = record.backend;
    let delivery = backend.delivery;
    BackendInfo {
        name: backend.name,
        imap: backend.imap.map(server_info),
        pop3: backend.pop3.map(server_info),
        managesieve: backend.managesieve.map(server_info),
        verify_recipients: delivery.as_ref().is_some_and(|to| to.verify_recipients),
        delivery: delivery.and_then(|to| match to.protocol {
            DeliveryProtocol::Lmtp => Some(BackendDeliveryTarget::Lmtp(server_info(to.endpoint))),
            DeliveryProtocol::Smtp => Some(BackendDeliveryTarget::Smtp(server_info(to.endpoint))),
            DeliveryProtocol::BackupMx => {
                let domain = Domain::parse_lenient(&to.endpoint.host);
                domain.ok().map(BackendDeliveryTarget::BackupMx)
            }
        }),
        own_ca: backend.ca_pem.is_some(),
        tls_name: backend.tls_name,
        client_address: match backend.client_address {
            ClientAddressForwarding::InBand => ClientAddressMethod::Xclient,
            ClientAddressForwarding::ProxyProtocol => ClientAddressMethod::ProxyProtocol,
            ClientAddressForwarding::Off => ClientAddressMethod::Off,
        },
        login_format: backend.login_format,
        credentials: backend.credentials.as_ref().map(describe_credentials),
        accounts: record.accounts,
        domains: record.domains,
    }
}

fn server_info(endpoint: BackendEndpoint) -> BackendServer {
    BackendServer {
        host: endpoint.host,
        port: endpoint.port,
        security: match endpoint.tls {
            BackendTls::Implicit => BackendSecurity::Tls,
            BackendTls::StartTls => BackendSecurity::StartTls,
            BackendTls::Plaintext => BackendSecurity::Plaintext,
        },
    }
}

fn describe_credentials(credentials: &BackendCredentials) -> String {
    match credentials {
        BackendCredentials::Master { user, style, .. } => match style {
            MasterLoginStyle::Authzid => format!("master user {user} (plain)"),
            MasterLoginStyle::UserFirst(c) => format!("master user {user} (user{c}master)"),
            MasterLoginStyle::MasterFirst(c) => format!("master user {user} (master{c}user)"),
        },
        BackendCredentials::OAuthClient { client_id, .. } => {
            format!("Microsoft application {client_id}")
        }
        BackendCredentials::OAuthServiceAccount { client_email, .. } => {
            format!("Google service account {client_email}")
        }
    }
}
