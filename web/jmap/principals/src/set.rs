//! `Principal/set` (RFC 9670 §2.3): users change their own name, and nothing else.

use mailrook_directory::display_name::DisplayName;
use mailrook_jmap::{
    Arguments, CallContext, Invocation, MethodError, SetArguments, SetError, SetErrorType,
};
use mailrook_shared_state::policies;
use mailrook_store_api::StoreError;
use serde_json::{Map, Value};

use crate::{PrincipalMethods, read_error, refuse_set, view::View};

impl PrincipalMethods {
    pub(crate) async fn set(
        &self,
        mut arguments: Arguments,
        context: &CallContext,
    ) -> Result<Invocation, MethodError> {
        let mut set = SetArguments::take(&mut arguments, &context.limits)?;
        arguments.finish()?;
        let view = self.view(context, &set.account_id).await?;
        let mut updated = set.update.keys();
        let own = updated.find(|id| context.resolve(id).as_ref() == Some(&view.own.id));
        let own = own.cloned().and_then(|id| set.update.remove_entry(&id));
        let refusal = forbidden("only the administrator can change people and groups");
        let mut response = refuse_set(set, view.state.clone(), &refusal, &refusal)?;
        if let Some((reference, patch)) = own {
            match self.rename(&view, &patch).await.map_err(read_error)? {
                Ok(()) => {
                    let after = self.view(context, &response.account_id).await?;
                    // RFC 8620 §5.3: the response has the value if the server has changed it.
                    let name = Value::from(after.own.name());
                    let is_changed = patch.get("name").is_some_and(|sent| *sent != name);
                    let changed = is_changed.then(|| Map::from_iter([("name".to_owned(), name)]));
                    response.updated.insert(after.own.id, changed);
                    response.new_state = after.state;
                }
                Err(error) => {
                    response.not_updated.insert(reference, error);
                }
            }
        }
        Ok(Invocation::reply("Principal/set", &response))
    }

    /// Applies a patch to the user's own principal.
    async fn rename(
        &self,
        view: &View,
        patch: &Map<String, Value>,
    ) -> Result<Result<(), SetError>, StoreError> {
        let name = match new_name(view, patch) {
            Ok(name) => name,
            Err(error) => return Ok(Err(error)),
        };
        if name.as_ref().map_or(&*view.own.email, DisplayName::as_str) == view.own.name() {
            return Ok(Ok(()));
        }
        if view.is_name_from_ldap {
            return Ok(Err(forbidden("your name is managed in the LDAP directory")));
        }
        let change = DisplayName::change(view.user, name.as_ref());
        let changed = policies::change(&*self.directory, vec![change]).await?;
        Ok(changed.map(drop).map_err(forbidden))
    }
}

/// Returns the display name that results from a patch. A principal without one is named by its
/// address, so a blank name and the address both remove it.
fn new_name(view: &View, patch: &Map<String, Value>) -> Result<Option<DisplayName>, SetError> {
    if patch.keys().any(|property| property != "name") {
        return Err(forbidden("you can change only your name"));
    }
    let text = match patch.get("name") {
        None => view.own.name(),
        Some(Value::Null) => "",
        Some(Value::String(text)) => text,
        Some(_) => return Err(SetError::invalid_properties(["name"], "expected a string")),
    };
    let name = DisplayName::parse(text);
    let name = name.map_err(|why| SetError::invalid_properties(["name"], why.to_string()))?;
    Ok(name.filter(|name| name.as_str() != &*view.own.email))
}

fn forbidden(why: impl std::fmt::Display) -> SetError {
    SetError::new(SetErrorType::Forbidden, why)
}
