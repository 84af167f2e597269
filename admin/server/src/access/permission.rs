//! Checks a caller's role against the permission that an operation declares.

use mailrook_admin_api::{AdminRequest, OPERATIONS, Permission, RoleGrant};

use crate::request_handler::AdminError;

/// Operations that no grant permits, because only a node's Unix socket serves them.
const SOCKET_ONLY: [&str; 2] = ["settings/export", "settings/replace"];

/// Lists the ids of the operations that a grant permits, with at least some arguments.
pub fn permitted_operations(grant: &RoleGrant) -> Vec<String> {
    (OPERATIONS.iter())
        .filter(|operation| operation.permission.is_held_by(grant))
        .filter(|operation| !SOCKET_ONLY.contains(&operation.id))
        .map(|operation| operation.id.to_owned())
        .collect()
}

/// Checks the role alone, not the objects that the request names.
pub(crate) fn check_role(grant: &RoleGrant, request: &AdminRequest) -> Result<(), AdminError> {
    match request.permission() {
        (permission, _) if permission.is_held_by(grant) => Ok(()),
        (permission, action) => Err(denial(permission, action)),
    }
}

/// Returns the error for a caller who lacks this permission.
pub(super) fn denial(permission: Permission, action: &str) -> AdminError {
    let roles = match permission {
        Permission::Lookup => "a role",
        Permission::SiteLookup => "a role that is not limited to domains",
        Permission::Support => "the help-desk, domain or site role",
        Permission::Manage => "the domain or site role",
        Permission::Site => "the site role",
    };
    AdminError::Forbidden(format!("{action} requires {roles}"))
}
