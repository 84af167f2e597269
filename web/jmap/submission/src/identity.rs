//! Identities (RFC 8621 §6): one for each address that the user may send from, and those that the user adds.
//!
//! User changes are stored as an account annotation (RFC 5464), so that they are moved, backed up
//! and counted with the mail. An identity that the user has not changed is not stored. Neither is
//! an unchanged name, which follows the account's display name. The name and signature of a
//! [`Team`] are stored with the team, and override the member's.

use std::collections::BTreeMap;

use mailrook_jmap::{
    Arguments, CallContext, ChangesArguments, GetArguments, Id, Invocation, MethodError,
    MethodErrorType, PatchObject, RefusalReason, SetArguments, SetError, SetErrorType, SetResponse,
    collection::{changes_response, digest_state, get_response},
};
use mailrook_jmap_mail::store_error;
use mailrook_store_api::{
    IDENTITIES_ANNOTATION, MailstoreCalls, StoreError,
    shard::{AnnotationUpdate, CommandRefusal, SERVER_MAILBOX_ID, account_operation},
};
use mailrook_types::{AccountId, Address};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::{
    SubmissionMethods,
    default_name::DefaultName,
    team::{Team, TeamProfile},
};

/// Maximum number of identities per account.
const IDENTITIES_MAX: usize = 100;

/// Name and address in the header of a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct EmailAddress {
    #[serde(default)]
    name: Option<String>,
    email: String,
}

/// Properties of an identity that users set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Identity {
    /// Sender address. Immutable.
    pub(crate) email: String,
    #[serde(default)]
    name: String,
    #[serde(default)]
    reply_to: Option<Vec<EmailAddress>>,
    #[serde(default)]
    bcc: Option<Vec<EmailAddress>>,
    #[serde(default)]
    text_signature: String,
    #[serde(default)]
    html_signature: String,
}

impl Identity {
    fn new(email: &Address, name: &DefaultName) -> Identity {
        Identity {
            email: email.to_string(),
            name: name.of(email).to_owned(),
            reply_to: None,
            bcc: None,
            text_signature: String::new(),
            html_signature: String::new(),
        }
    }

    /// Parses an identity sent by a client.
    fn parse(mut object: Map<String, Value>) -> Result<Identity, SetError> {
        // `null` means the default. `id` and `mayDelete` are server-set, but meli sends them.
        object.retain(|name, value| !value.is_null() && name != "id" && name != "mayDelete");
        serde_json::from_value(Value::Object(object)).map_err(|error| {
            let text = error.to_string();
            let names = ["email", "name", "replyTo", "bcc", "textSignature", "htmlSignature"];
            let named = names.into_iter().filter(|name| text.contains(*name));
            SetError::invalid_properties(named, text.clone())
        })
    }

    /// Returns the properties that the members of a team share.
    fn to_profile(&self, team: &Team) -> TeamProfile {
        TeamProfile {
            name: (self.name != team.display_name).then(|| self.name.clone()),
            text_signature: self.text_signature.clone(),
            html_signature: self.html_signature.clone(),
        }
    }

    /// Applies a team's profile. Until there is one, members keep what they have set themselves.
    fn apply_team(&mut self, team: &Team) {
        if let Some(profile) = &team.profile {
            self.name.clone_from(profile.name.as_ref().unwrap_or(&team.display_name));
            self.text_signature.clone_from(&profile.text_signature);
            self.html_signature.clone_from(&profile.html_signature);
        } else if self.name.is_empty() {
            self.name.clone_from(&team.display_name);
        }
    }

    fn to_object(&self, id: &Id, may_delete: bool) -> Value {
        let mut object = json!(self);
        object["id"] = json!(id);
        object["mayDelete"] = json!(may_delete);
        object
    }
}

/// Identities of a user.
pub(crate) struct Identities {
    /// All identities by id, without the profiles of teams.
    pub(crate) all: BTreeMap<Id, Identity>,
    /// Addresses that the user may send from.
    senders: Vec<Address>,
    default_name: DefaultName,
    teams: Vec<Team>,
    /// Index into `teams` for the default identity of each team address.
    team_by_id: BTreeMap<Id, usize>,
}

impl Identities {
    /// Id of an address's default identity.
    fn id_of(address: &Address) -> Id {
        let digest = blake3::hash(address.to_lowercase().to_string().as_bytes());
        let text = format!("I{}", &digest.to_hex()[..16]);
        Id::parse(&text).expect("hexadecimal digits form a valid id")
    }

    fn add_team(&mut self, team: Team) {
        for address in &team.addresses {
            self.team_by_id.insert(Identities::id_of(address), self.teams.len());
        }
        self.teams.push(team);
    }

    /// Returns an identity as clients see it.
    fn effective(&self, id: &Id) -> Option<Identity> {
        let mut identity = self.all.get(id)?.clone();
        if let Some(&index) = self.team_by_id.get(id) {
            identity.apply_team(&self.teams[index]);
        }
        Some(identity)
    }

    fn is_given(&self, id: &Id) -> bool {
        self.senders.iter().any(|sender| Identities::id_of(sender) == *id)
    }

    fn may_send(&self, email: &str) -> bool {
        let address = Address::parse(email).map(|address| address.to_lowercase());
        address.is_ok_and(|address| self.senders.iter().any(|own| own.to_lowercase() == address))
    }

    /// Lists the identities, starting with that of the account's own address. Clients send from the first
    /// one by default, so it must not be another user's address.
    fn to_objects(&self) -> Vec<(Id, Value)> {
        let own = self.senders.first().map(Identities::id_of);
        let mut ids: Vec<&Id> = self.all.keys().collect();
        ids.sort_by_key(|id| Some(*id) != own.as_ref());
        let objects = ids.into_iter().filter_map(|id| {
            let object = self.effective(id)?.to_object(id, !self.is_given(id));
            Some((id.clone(), object))
        });
        objects.collect()
    }

    /// Returns the identities that the user has added or changed, as they are stored.
    fn customized(&self) -> BTreeMap<Id, Value> {
        let objects = self.all.iter().map(|(id, one)| (id.clone(), json!(one)));
        let mut customized: BTreeMap<Id, Value> = objects.collect();
        for sender in &self.senders {
            let id = Identities::id_of(sender);
            if self.all.get(&id) == Some(&Identity::new(sender, &self.default_name)) {
                customized.remove(&id);
            } else if let Some(Value::Object(object)) = customized.get_mut(&id)
                && object.get("name").and_then(Value::as_str) == Some(self.default_name.of(sender))
            {
                object.remove("name");
            }
        }
        customized
    }

    /// Creates an identity, and returns its id and the server-set properties.
    fn create(
        &mut self,
        key: [u8; 32],
        object: Map<String, Value>,
    ) -> Result<(Id, Map<String, Value>), SetError> {
        let has_name = object.get("name").is_some_and(|name| !name.is_null());
        let mut identity = Identity::parse(object)?;
        if !has_name && let Ok(email) = Address::parse(&identity.email) {
            self.default_name.of(&email).clone_into(&mut identity.name);
        }
        if !self.may_send(&identity.email) {
            let text = format!("you may not send from {}", identity.email);
            return Err(SetError::new(SetErrorType::ForbiddenFrom, text));
        }
        if self.all.len() >= IDENTITIES_MAX {
            let text = format!("an account is limited to {IDENTITIES_MAX} identities");
            return Err(SetError::new(SetErrorType::OverQuota, text)
                .with_reason(RefusalReason::LimitReached));
        }
        let text = format!("I{}", &blake3::Hash::from(key).to_hex()[..24]);
        let id = Id::parse(&text).map_err(|_| SetErrorType::InvalidProperties)?;
        let mut created = Map::new();
        if let Value::Object(object) = identity.to_object(&id, true) {
            created = object;
        }
        self.all.insert(id.clone(), identity);
        Ok((id, created))
    }

    /// Applies a patch. A change to a team's profile is written at once.
    async fn update(
        &mut self,
        methods: &SubmissionMethods,
        id: &Id,
        patch: Map<String, Value>,
    ) -> Result<(), SetError> {
        let identity = self.effective(id).ok_or(SetErrorType::NotFound)?;
        let patched = self.patched(id, &identity, patch)?;
        let own = self.all.get_mut(id).ok_or(SetErrorType::NotFound)?;
        let Some(&index) = self.team_by_id.get(id) else {
            *own = patched;
            return Ok(());
        };
        let team = &mut self.teams[index];
        let profile = patched.to_profile(team);
        if profile != identity.to_profile(team) {
            methods.write_team(team, profile).await?;
        }
        (own.reply_to, own.bcc) = (patched.reply_to, patched.bcc);
        Ok(())
    }

    fn patched(
        &self,
        id: &Id,
        identity: &Identity,
        patch: Map<String, Value>,
    ) -> Result<Identity, SetError> {
        let before = identity.to_object(id, !self.is_given(id));
        let Value::Object(mut object) = before.clone() else {
            return Err(SetErrorType::NotFound.into());
        };
        PatchObject::parse(patch)?.apply(&mut object)?;
        // Server-set properties may be sent back unchanged.
        let fixed = ["id", "mayDelete", "email"];
        let changed = fixed.into_iter().filter(|name| object.get(*name) != before.get(name));
        let changed: Vec<&str> = changed.collect();
        if !changed.is_empty() {
            return Err(SetError::invalid_properties(changed, "these properties are immutable"));
        }
        Identity::parse(object)
    }

    fn destroy(&mut self, id: &Id) -> Result<(), SetError> {
        if self.is_given(id) {
            let text = "the identity of one of your own addresses cannot be destroyed";
            return Err(SetError::new(SetErrorType::Forbidden, text));
        }
        self.all.remove(id).ok_or(SetErrorType::NotFound)?;
        Ok(())
    }
}

impl SubmissionMethods {
    /// Reads the identities of an account.
    pub(crate) async fn identities(
        &self,
        account: AccountId,
        senders: &[Address],
        default_name: DefaultName,
    ) -> Result<Identities, MethodError> {
        let annotations = self.mailstore.annotations(account, Some(SERVER_MAILBOX_ID), true);
        let annotations = annotations.await.map_err(store_error)?;
        let annotations = annotations.ok_or(MethodErrorType::AccountNotFound)?;
        let stored =
            annotations.iter().find(|annotation| annotation.entry == IDENTITIES_ANNOTATION);
        // An IMAP client may have overwritten the annotation. In that case, use the default
        // identities.
        let stored = stored.and_then(|annotation| parse_stored(&annotation.value, &default_name));
        let mut identities = Identities {
            all: stored.unwrap_or_default(),
            senders: senders.to_vec(),
            default_name,
            teams: Vec::new(),
            team_by_id: BTreeMap::new(),
        };
        for sender in senders {
            let given = identities.all.entry(Identities::id_of(sender));
            given.or_insert_with(|| Identity::new(sender, &identities.default_name));
        }
        // The user may have lost the right to send from an address.
        let all = std::mem::take(&mut identities.all);
        let usable = all.into_iter();
        identities.all =
            usable.filter(|(_, identity)| identities.may_send(&identity.email)).collect();
        Ok(identities)
    }

    async fn write_identities(
        &self,
        account: AccountId,
        identities: &Identities,
    ) -> Result<(), MethodError> {
        let value = serde_json::to_vec(&identities.customized()).unwrap_or_default();
        match self.annotate(account, IDENTITIES_ANNOTATION, value).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(refusal)) => Err(MethodError::new(MethodErrorType::RequestTooLarge, refusal)),
            Err(error) => Err(store_error(error)),
        }
    }

    /// Sets an annotation of an account.
    pub(crate) async fn annotate(
        &self,
        account: AccountId,
        entry: &str,
        value: Vec<u8>,
    ) -> Result<Result<(), CommandRefusal>, StoreError> {
        let update = AnnotationUpdate { entry: entry.to_owned(), value: Some(value) };
        let annotate = account_operation::annotate(SERVER_MAILBOX_ID, vec![update]);
        let mut sequence = self.mailstore.open_operation_sequence().await?;
        let written = self.mailstore.write_account(&mut sequence, account, annotate).await?;
        Ok(written.map(drop))
    }

    pub(crate) async fn get_identities(
        &self,
        mut arguments: Arguments,
        context: &CallContext,
    ) -> Result<Invocation, MethodError> {
        let get = GetArguments::take(&mut arguments, &context.limits)?;
        arguments.finish()?;
        let all = self.identities_of(context, &get.account_id).await?.1;
        let response = get_response(get, all.to_objects());
        Ok(Invocation::reply("Identity/get", &response))
    }

    pub(crate) async fn identity_changes(
        &self,
        mut arguments: Arguments,
        context: &CallContext,
    ) -> Result<Invocation, MethodError> {
        let changes = ChangesArguments::take(&mut arguments)?;
        arguments.finish()?;
        let all = self.identities_of(context, &changes.account_id).await?.1;
        let response = changes_response(changes, &all.to_objects())?;
        Ok(Invocation::reply("Identity/changes", &response))
    }

    async fn identities_of(
        &self,
        context: &CallContext,
        id: &Id,
    ) -> Result<(AccountId, Identities), MethodError> {
        let account = context.account(id)?;
        let user = self.sender(account).await?;
        let name = DefaultName::read(&*self.directory, &user).await;
        let identities = self.identities(account, &user.senders, name.map_err(store_error)?);
        let mut identities = identities.await?;
        for team in self.teams_of(&user).await.map_err(store_error)? {
            identities.add_team(team);
        }
        Ok((account, identities))
    }

    pub(crate) async fn set_identities(
        &self,
        mut arguments: Arguments,
        context: &mut CallContext,
    ) -> Result<Invocation, MethodError> {
        let set = SetArguments::take(&mut arguments, &context.limits)?;
        arguments.finish()?;
        let (account, mut identities) = self.identities_of(context, &set.account_id).await?;
        let old_state = digest_state(&identities.to_objects());
        set.check_state(&old_state)?;
        let before = identities.all.clone();
        let mut response = SetResponse::new(set.account_id, Some(old_state), String::new());
        for (creation, object) in set.create {
            match identities.create(context.creation_key(&creation), object) {
                Ok((id, properties)) => {
                    context.record_created(creation.clone(), id);
                    response.created.insert(creation, properties);
                }
                Err(error) => {
                    response.not_created.insert(creation, error);
                }
            }
        }
        for (reference, patch) in set.update {
            let id = context.resolve(&reference);
            let updated = match &id {
                Some(id) => identities.update(self, id, patch).await,
                None => Err(SetErrorType::NotFound.into()),
            };
            match (updated, id) {
                (Ok(()), Some(id)) => {
                    response.updated.insert(id, None);
                }
                (Err(error), _) => {
                    response.not_updated.insert(reference, error);
                }
                (Ok(()), None) => {}
            }
        }
        for reference in set.destroy {
            let id = context.resolve(&reference);
            let id = id.ok_or_else(|| SetError::from(SetErrorType::NotFound));
            match id.and_then(|id| identities.destroy(&id).map(|()| id)) {
                Ok(id) => response.destroyed.push(id),
                Err(error) => {
                    response.not_destroyed.insert(reference, error);
                }
            }
        }
        response.new_state = digest_state(&identities.to_objects());
        if identities.all != before {
            self.write_identities(account, &identities).await?;
        }
        Ok(Invocation::reply("Identity/set", &response))
    }
}

/// Parses the stored identities, and gives the default name to those that have none.
fn parse_stored(stored: &[u8], default_name: &DefaultName) -> Option<BTreeMap<Id, Identity>> {
    let objects: BTreeMap<Id, Value> = serde_json::from_slice(stored).ok()?;
    let mut all = BTreeMap::new();
    for (id, object) in objects {
        let is_named = object.get("name").is_some();
        let mut identity: Identity = serde_json::from_value(object).ok()?;
        if !is_named && let Ok(email) = Address::parse(&identity.email) {
            default_name.of(&email).clone_into(&mut identity.name);
        }
        all.insert(id, identity);
    }
    Some(all)
}
