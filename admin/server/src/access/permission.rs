//! Roles that may call each operation.

use mailrook_admin_api::{
    AdminRequest, OPERATIONS, QueueAction, Role, RoleGrant, RuleRequest, SendingRequest,
    TraceRequest,
};

use crate::request_handler::AdminError;

/// Group of operations that the same roles may call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Permission {
    /// Read operations whose results can be filtered by domain.
    Lookup,
    /// Read operations that cover the whole site.
    SiteLookup,
    /// Changes that a help desk makes.
    Support,
    /// Domain administration beyond help desk changes.
    Manage,
    /// All other operations, which only the site role may call.
    Site,
}

/// Lists the ids of the operations that a grant permits, with at least some arguments.
pub fn permitted_operations(grant: &RoleGrant) -> Vec<String> {
    (OPERATIONS.iter())
        .filter(|operation| Permission::of_operation(operation.id).is_held_by(grant))
        .map(|operation| operation.id.to_owned())
        .collect()
}

/// Checks the role alone, not the objects that the request names.
pub(crate) fn check_role(grant: &RoleGrant, request: &AdminRequest) -> Result<(), AdminError> {
    if grant.is_site() {
        return Ok(());
    }
    match Permission::of_request(request) {
        (permission, _) if permission.is_held_by(grant) => Ok(()),
        (permission, action) => Err(permission.denial(&action)),
    }
}

impl Permission {
    /// Returns the permission that a request needs, and the name of its action in a denial.
    pub(super) fn of_request(request: &AdminRequest) -> (Permission, String) {
        let (permission, action) = match request {
            // A job does not record who held it: it may have been the site.
            AdminRequest::QueueChange { change, .. } => match change {
                QueueAction::Retry => (Permission::Support, "retrying queued mail"),
                QueueAction::Release => (Permission::Site, "releasing held mail"),
                QueueAction::Hold | QueueAction::Delete | QueueAction::Bounce => {
                    (Permission::Manage, "holding or deleting queued mail")
                }
            },
            AdminRequest::Rule(RuleRequest::AliasSenders { senders, .. })
                if !senders.is_empty() =>
            {
                (Permission::Manage, "changing the senders of an alias")
            }
            AdminRequest::Sending(SendingRequest::Limits { changes, .. })
                if *changes != Default::default() =>
            {
                (Permission::Site, "changing sending limits")
            }
            AdminRequest::Trace(TraceRequest::Retention { days: Some(_) }) => {
                (Permission::Site, "changing the trace retention")
            }
            request => {
                let id = request.operation_id();
                return (Permission::of_operation(&id), id);
            }
        };
        (permission, action.to_owned())
    }

    fn of_operation(id: &str) -> Permission {
        match id {
            "account-list"
            | "account-show"
            | "alias-list"
            | "app-password-list"
            | "delegation/send-as-list"
            | "delegation/shares"
            | "dkim-list"
            | "domain-dns"
            | "domain-dns-check"
            | "domain-list"
            | "lifecycle/address-settings"
            | "mailbox-list"
            | "mailbox-shares"
            | "password-list"
            | "queue-find"
            | "queue-list"
            | "queue-show"
            | "queue-summary"
            | "quota/autoexpunge-list"
            | "quota/default-list"
            | "quota/usage"
            | "report/dmarc"
            | "report/tls"
            | "rule/alias-senders"
            | "rule/list"
            | "rule/test"
            | "sending/hold-list"
            | "sending/hold-show"
            | "sending/limit-list"
            | "sending/limits"
            | "session-list"
            | "session-show"
            | "sieve-list"
            | "sieve-show"
            | "trace/audit"
            | "trace/logins"
            | "trace/retention"
            | "trace/search" => Permission::Lookup,
            "backend-list"
            | "backend-show"
            | "backup-run"
            | "bayes-stats"
            | "health"
            | "lifecycle/domain-settings"
            | "mailbox-where"
            | "metric-history"
            | "migration-list"
            | "move-list"
            | "move-pins"
            | "move-show"
            | "node-list"
            | "overview"
            | "report/mailbox-list"
            | "sending/relay-list"
            | "status" => Permission::SiteLookup,
            "account-lockout"
            | "app-password-remove"
            | "password-set"
            | "queue-change"
            | "second-factor-off"
            | "session-kill"
            | "vacation-off"
            | "vacation-set" => Permission::Support,
            "account-add"
            | "account-enable"
            | "account-quota"
            | "account-remove"
            | "account-rename"
            | "alias-add"
            | "alias-remove"
            | "app-password-add"
            | "delegation/send-as-add"
            | "delegation/send-as-remove"
            | "delegation/share"
            | "delegation/team-add"
            | "delegation/team-remove"
            | "delegation/unshare"
            | "dkim-activate"
            | "dkim-create"
            | "dkim-remove"
            | "dkim-retire"
            | "dkim-rotation/off"
            | "dkim-rotation/start"
            | "domain-catch-all"
            | "forward-set"
            | "lifecycle/account-offboard"
            | "lifecycle/account-rename"
            | "mailbox-share"
            | "mailbox-special-use"
            | "password-add"
            | "password-remove"
            | "rule/add"
            | "rule/remove"
            | "sending/hold"
            | "sieve-activate"
            | "sieve-get"
            | "sieve-put"
            | "sieve-remove" => Permission::Manage,
            _ => Permission::Site,
        }
    }

    pub(super) fn is_held_by(self, grant: &RoleGrant) -> bool {
        grant.is_site()
            || match self {
                Permission::Lookup => true,
                Permission::SiteLookup => grant.scope().is_none(),
                Permission::Support => matches!(grant.role, Role::Domain | Role::HelpDesk),
                Permission::Manage => grant.role == Role::Domain,
                Permission::Site => false,
            }
    }

    /// True if the permission covers changes, not only reads.
    pub(super) fn is_change(self) -> bool {
        !matches!(self, Permission::Lookup | Permission::SiteLookup)
    }

    /// Returns the error for a caller who lacks this permission.
    pub(super) fn denial(self, action: &str) -> AdminError {
        let roles = match self {
            Permission::Lookup => "a role",
            Permission::SiteLookup => "a role that is not limited to domains",
            Permission::Support => "the help-desk, domain or site role",
            Permission::Manage => "the domain or site role",
            Permission::Site => "the site role",
        };
        AdminError::Forbidden(format!("{action} requires {roles}"))
    }
}
