//! Handlers for namespace requests.

use mailrook_admin_api::{
    AdminReply, Finding, NamespaceInfo, NamespaceReply, NamespaceRequest, ScriptOwner, Severity,
};
use mailrook_namespaces::{
    NamespaceCache, NamespaceIndex, NamespaceLayout, NamespacePolicy, check_new_parent,
};
use mailrook_shared_state::policies;
use mailrook_store_api::meta::{PolicyChange, PolicyKey, PolicyKind, PolicySubject};
use mailrook_types::{AccountId, MailboxName};

use crate::request_handler::{AdminError, AdminResult, RequestHandler};

impl RequestHandler {
    pub(super) async fn handle_namespace(&self, request: NamespaceRequest) -> AdminResult {
        let (changed, scope) = match request {
            NamespaceRequest::Set(setting) => {
                let layout = parse_layout(&setting).map_err(AdminError::Invalid)?;
                let scope = self.namespace_scope(setting.scope).await?;
                let mut key = PolicyKey::of(PolicyKind::NAMESPACES, scope.clone());
                let mut puts = vec![policies::put(key.clone(), &NamespacePolicy::Layout(layout))];
                if let Some(owner) = &setting.public_owner {
                    key.target = Some(PolicySubject::Account(self.known_account(owner).await?.id));
                    puts.push(policies::put(key, &NamespacePolicy::PublicOwner));
                }
                (self.replace_namespaces(&scope, puts).await?, Some(scope))
            }
            NamespaceRequest::Remove { scope } => {
                let scope = self.namespace_scope(scope).await?;
                (self.replace_namespaces(&scope, Vec::new()).await?, Some(scope))
            }
            NamespaceRequest::List => (false, None),
        };
        let namespaces = self.list_namespaces(scope).await?;
        let namespace_reply = Box::new(NamespaceReply { changed, namespaces });
        Ok(AdminReply::Namespace { namespace_reply })
    }

    /// Refuses a parent for new mailboxes that the account's IMAP clients could not use.
    pub(crate) async fn check_new_parent(
        &self,
        account: AccountId,
        name: &MailboxName,
    ) -> Result<(), AdminError> {
        let (cache, owner) = (NamespaceCache::default(), PolicySubject::Account(account));
        let layout = cache.layout(&*self.directory, &owner).await?;
        check_new_parent(name, layout.as_ref()).map_err(|why| AdminError::Invalid(why.to_string()))
    }

    /// Warns of the scripts that may have filed into a public folder in release 0.3.0, and no longer do.
    pub(crate) async fn examine_script_names(&self) -> Result<Vec<Finding>, AdminError> {
        let mut findings = Vec::new();
        for (owner, name) in self.sieve.unpinned_names().await? {
            let owner = match owner {
                PolicySubject::Account(id) => match self.directory.account_by_id(id).await? {
                    Some(record) => record.address.to_string(),
                    None => continue,
                },
                PolicySubject::Domain(domain) => domain.to_string(),
                PolicySubject::Site | PolicySubject::Alias(_) => "the site".to_owned(),
            };
            let text =
                format!("In a Sieve script of {owner}, {name:?} no longer means a public folder.");
            let advice = "Write \"Other Users/OWNER/Public Folders/NAME\" for the public folder, or \
                          add the personal prefix.";
            findings
                .push(Finding::new(Severity::Warning, "sieve", &owner, text).with_advice(advice));
        }
        Ok(findings)
    }

    async fn namespace_scope(&self, scope: ScriptOwner) -> Result<PolicySubject, AdminError> {
        Ok(match scope {
            ScriptOwner::Site => PolicySubject::Site,
            ScriptOwner::Domain(domain) => PolicySubject::Domain(domain),
            ScriptOwner::Account(user) => {
                PolicySubject::Account(self.known_account(&user).await?.id)
            }
        })
    }

    /// Applies `changes`, and deletes the scope's other records. Returns true if anything changed.
    async fn replace_namespaces(
        &self,
        scope: &PolicySubject,
        mut changes: Vec<PolicyChange>,
    ) -> Result<bool, AdminError> {
        let directory = &*self.directory;
        for record in policies::list::<NamespacePolicy>(directory, Some(scope.clone())).await? {
            if changes.iter().all(|change| change.key != record.key) {
                changes.push(policies::delete(record.key));
            }
        }
        if changes.is_empty() {
            return Ok(false);
        }
        let cache = NamespaceCache::default();
        let freeze = cache.freeze_inherited_names(directory, scope).await?;
        policies::change(directory, vec![freeze]).await??;
        Ok(policies::change(directory, changes).await??.contains(&true))
    }

    async fn list_namespaces(
        &self,
        scope: Option<PolicySubject>,
    ) -> Result<Vec<NamespaceInfo>, AdminError> {
        let directory = &*self.directory;
        let index = NamespaceIndex::new(policies::list(directory, scope).await?);
        let mut settings = Vec::new();
        for (subject, layout) in &index.layouts {
            let scope = match subject {
                PolicySubject::Domain(domain) => ScriptOwner::Domain(domain.clone()),
                PolicySubject::Account(id) => match directory.account_by_id(*id).await? {
                    Some(record) => ScriptOwner::Account(record.address),
                    None => continue,
                },
                PolicySubject::Site | PolicySubject::Alias(_) => ScriptOwner::Site,
            };
            let public_owner = index.public_owner(directory, subject).await?;
            settings.push(NamespaceInfo {
                scope,
                separator: layout.separator.to_string(),
                personal: layout.personal.clone(),
                other_users: Some(layout.other_users_template()),
                explicit_inbox: layout.explicit_inbox,
                public: public_owner.as_ref().and(layout.public.clone()),
                public_owner,
            });
        }
        settings.sort_by_cached_key(|setting| setting.scope.to_string());
        Ok(settings)
    }
}

fn parse_layout(setting: &NamespaceInfo) -> Result<NamespaceLayout, String> {
    if setting.public.is_some() != setting.public_owner.is_some() {
        return Err("public folders need both a prefix and an account that owns them".to_owned());
    }
    NamespaceLayout::parse(
        &setting.separator,
        &setting.personal,
        setting.other_users.as_deref(),
        setting.explicit_inbox,
        setting.public.as_deref(),
    )
}
