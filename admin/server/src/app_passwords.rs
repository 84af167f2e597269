//! Handlers for app password and second factor requests.

use mailrook_admin_api::{
    AdminReply, AdminRequest, AppPasswordInfo, AppPasswordUse, Secret, SessionsEnded,
};
use mailrook_auth::{APP_PASSWORD_REMOVED, is_app_password};
use mailrook_net::SessionEndMessage;

use super::request_handler::{AdminError, AdminResult, DONE, RequestHandler, meta_scope, scope};

impl RequestHandler {
    pub(super) async fn handle_app_password(&self, request: AdminRequest) -> AdminResult {
        let directory = &*self.directory;
        match request {
            AdminRequest::AppPasswordAdd { address, name, scopes } => {
                let scopes: Vec<_> = scopes.into_iter().map(meta_scope).collect();
                let hashing = &self.hashing;
                let added =
                    mailrook_auth::add_app_password(directory, hashing, &address, &name, &scopes);
                Ok(AdminReply::AppPassword {
                    app_password: Secret::new(added.await?.reveal().to_owned()),
                })
            }
            AdminRequest::AppPasswordList { address } => {
                let record = self.known_account(&address).await?;
                let list = mailrook_auth::list_app_passwords(&*self.tables, &record).await?;
                Ok(AdminReply::AppPasswords { app_passwords: list.into_iter().map(info).collect() })
            }
            AdminRequest::AppPasswordRemove { address, name } => {
                let record = self.known_account(&address).await?;
                let reason = SessionEndMessage::parse(APP_PASSWORD_REMOVED)
                    .map_err(|error| AdminError::Internal(error.to_string()))?;
                // Removing the password would close its sessions anyway. Notifying the nodes first
                // lets the reply list them.
                let mut passwords = record.credentials.iter();
                let ended =
                    match passwords.any(|known| known.name == name && is_app_password(known)) {
                        true => {
                            let (user, sessions) = (record.address.clone(), self.host.sessions());
                            sessions.end_of_password(user, record.id, name.clone(), reason).await?
                        }
                        false => SessionsEnded::default(),
                    };
                mailrook_auth::remove_app_password(directory, &address, &name).await?;
                Ok(AdminReply::Ended(ended))
            }
            AdminRequest::SecondFactorOff { address } => {
                mailrook_auth::turn_off_second_factor(directory, &address).await?;
                Ok(DONE)
            }
            other => self.handle_sso(other).await,
        }
    }
}

fn info(password: mailrook_auth::AppPasswordInfo) -> AppPasswordInfo {
    AppPasswordInfo {
        name: password.name,
        scopes: password.scopes.into_iter().map(scope).collect(),
        created: password.created.rfc3339(),
        last_use: password.last_use.map(|last| AppPasswordUse {
            at: last.at.rfc3339(),
            protocol: scope(last.protocol),
            network: last.network.map(|network| network.to_string()),
        }),
    }
}
