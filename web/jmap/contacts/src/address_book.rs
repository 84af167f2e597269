//! The only address book of an account (RFC 9610 §2), which never changes.

use mailrook_jmap::{
    Arguments, CallContext, ChangesArguments, ChangesResponse, GetArguments, GetResponse, Id,
    IdReference, MethodError, SetArguments, SetError, SetErrorType, SetResponse,
    collection::{changes_response, digest_state, get_response},
};
use serde_json::{Value, json};

/// Id of the address book.
pub(crate) const ADDRESS_BOOK_ID: &str = "default";

fn address_book() -> (Id, Value) {
    let id = Id::parse(ADDRESS_BOOK_ID).expect("letters form a valid id");
    let object = json!({
        "id": id,
        "name": "Contacts",
        "description": null,
        "sortOrder": 0,
        "isDefault": true,
        "isSubscribed": true,
        "shareWith": null,
        "myRights": {"mayRead": true, "mayWrite": true, "mayShare": false, "mayDelete": false},
    });
    (id, object)
}

/// Runs `AddressBook/get`.
pub(crate) fn get(
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<GetResponse, MethodError> {
    let get = GetArguments::take(&mut arguments, &context.limits)?;
    arguments.finish()?;
    context.account(&get.account_id)?;
    Ok(get_response(get, vec![address_book()]))
}

/// Runs `AddressBook/changes`.
pub(crate) fn changes(
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<ChangesResponse, MethodError> {
    let changes = ChangesArguments::take(&mut arguments)?;
    arguments.finish()?;
    context.account(&changes.account_id)?;
    changes_response(changes, &[address_book()])
}

/// Runs `AddressBook/set`, in which only no-op updates succeed.
pub(crate) fn set(
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<SetResponse, MethodError> {
    let set = SetArguments::take(&mut arguments, &context.limits)?;
    // RFC 9610 §2.3. Neither applies, as nothing is destroyed and an unknown default is ignored.
    arguments.take_optional::<bool>("onDestroyRemoveContents")?;
    arguments.take_optional::<IdReference>("onSuccessSetIsDefault")?;
    arguments.finish()?;
    context.account(&set.account_id)?;
    let state = digest_state(&[address_book()]);
    set.check_state(&state)?;
    let mut response = SetResponse::new(set.account_id, Some(state.clone()), state);
    let forbidden = || {
        let text = "an account has one address book, which cannot be changed or shared";
        SetError::new(SetErrorType::Forbidden, text)
    };
    let (id, book) = address_book();
    let exists = |reference: &IdReference| context.resolve(reference).as_ref() == Some(&id);
    let refusal = |reference: &IdReference| match exists(reference) {
        true => forbidden(),
        false => SetErrorType::NotFound.into(),
    };
    for creation in set.create.into_keys() {
        response.not_created.insert(creation, forbidden());
    }
    for (reference, patch) in set.update {
        let is_same = (patch.iter()).all(|(name, value)| book.get(name) == Some(value));
        if is_same && exists(&reference) {
            response.updated.insert(id.clone(), None);
        } else {
            let error = refusal(&reference);
            response.not_updated.insert(reference, error);
        }
    }
    for reference in set.destroy {
        let error = refusal(&reference);
        response.not_destroyed.insert(reference, error);
    }
    Ok(response)
}
