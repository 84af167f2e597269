//! Routes and error responses of the OpenAPI document.

use serde_json::{Map, Value, json};

use super::schemas::{Schemas, reference};
use crate::{OPERATIONS, Section};

/// Status, name and description of each error response.
#[rustfmt::skip]
const ERRORS: [(&str, &str, &str); 8] = [
    ("400", "Invalid", "The request is malformed, or a value is invalid."),
    ("401", "Unauthenticated", "The credentials are missing, wrong, expired or revoked."),
    ("403", "Forbidden", "The caller's role does not permit the request, or another site sent it."),
    ("408", "Timeout", "The request body did not arrive in time."),
    ("409", "Refused", "The request cannot be carried out: for example, the account is unknown."),
    ("413", "TooLarge", "The request body is too large."),
    ("500", "Internal", "Internal error, or damaged data."),
    ("503", "Unavailable", "Temporary failure. A change may or may not have been applied."),
];

/// Returns the Paths Object.
pub(super) fn paths(schemas: &Schemas) -> Value {
    let routes = command_routes(schemas)
        .chain(general_routes(schemas))
        .chain(session_routes(schemas))
        .chain(single_sign_on_routes());
    let mut paths = json!({});
    for route in routes {
        paths[route.path][route.method] = route.definition;
    }
    paths
}

/// Returns the error responses that the routes refer to, by name.
pub(super) fn error_responses() -> Map<String, Value> {
    let response = |text| json_body(text, reference("ErrorBody"));
    Map::from_iter(ERRORS.map(|(_, name, text)| (name.to_owned(), response(text))))
}

fn command_routes(schemas: &Schemas) -> impl Iterator<Item = Route> {
    let mut requests = schemas.requests();
    OPERATIONS.iter().filter_map(move |operation| {
        let request = requests.remove(operation.id)?;
        let route = Route::new("post", &operation.path(), &tag(operation.section), operation.id)
            .description(request["description"].as_str()?)
            .with("x-read-only", operation.is_read_only.into());
        Some(route.request(request).reply(schemas.replies(operation)?))
    })
}

fn tag(section: Section) -> String {
    match section {
        Section::Backends => "Back ends".to_owned(),
        Section::Dkim => "DKIM".to_owned(),
        Section::Ldap => "LDAP".to_owned(),
        section => format!("{section:?}"),
    }
}

fn general_routes(schemas: &Schemas) -> [Route; 5] {
    let octets = json!({"schema": {"type": "string", "format": "binary"}});
    let binary =
        |text| json!({"description": text, "content": {"application/octet-stream": octets}});
    [
        Route::new("get", "/v1/openapi.json", "Server", "get-openapi")
            .description("Returns this document.")
            .public()
            .reply(json!({"type": "object"})),
        Route::new("get", "/v1/status", "Server", "get-status")
            .description("Shows the server's status.")
            .reply(reference("ServerStatus")),
        Route::new("post", "/v1/command", "Server", "run-command")
            .description("Runs the operation that the fields `command` and `operation` name.")
            .request(reference("AdminRequest"))
            .reply(reference("AdminReply")),
        Route::new("post", "/v1/restore", "Backups", "restore-messages")
            .description("Returns a message from another history to the queue, on hold. Used by the command line.")
            .with("requestBody", binary("Message in an internal format."))
            .reply(schemas.reply("Restored").unwrap_or_default()),
        Route::new("post", "/v1/mail", "Messages", "transfer-mail")
            .description("Runs one step of an import, export or restore. Used by the command line.")
            .with("requestBody", binary("Request in an internal format."))
            .response("200", binary("Reply in an internal format.")),
    ]
}

fn session_routes(schemas: &Schemas) -> [Route; 4] {
    let refusal = json_body("The sign-in was refused.", reference("SignInRefusal"));
    [
        Route::new("get", "/v1/sign-in", "Sign-in", "get-sign-in-options")
            .description("Lists the sign-in methods.")
            .public()
            .reply(reference("SignInOptions")),
        Route::new("post", "/v1/session", "Sign-in", "sign-in")
            .description("Signs an administrator in, and sets the session cookie.")
            .public()
            .request(reference("SignInRequest"))
            .reply(reference("ConsoleSession"))
            .response("401", refusal),
        Route::new("get", "/v1/session", "Sign-in", "get-session")
            .description("Shows the caller's name, role and permitted operations.")
            .reply(reference("ConsoleSession")),
        Route::new("delete", "/v1/session", "Sign-in", "sign-out")
            .description("Ends the cookie's session, if there is one.")
            .public()
            .reply(schemas.reply("Done").unwrap_or_default()),
    ]
}

fn single_sign_on_routes() -> [Route; 2] {
    let parameter = |name| json!({"name": name, "in": "query", "schema": {"type": "string"}});
    let redirect = json!({"description": "Redirect; after a failure, to `/?sign-on=REASON`."});
    let route = |path, id| {
        Route::new("get", path, "Sign-in", id)
            .public()
            .response("303", redirect.clone())
            .response("404", json_body("Single sign-on is off.", reference("ErrorBody")))
    };
    [
        route("/v1/single-sign-on", "start-single-sign-on")
            .description("Redirects the browser to the identity provider."),
        route("/v1/single-sign-on/callback", "finish-single-sign-on")
            .description("Completes single sign-on, and redirects the browser to the console.")
            .with("parameters", json!(["code", "state", "error"].map(parameter))),
    ]
}

/// Builder of an Operation Object.
struct Route {
    method: &'static str,
    path: String,
    definition: Value,
}

impl Route {
    fn new(method: &'static str, path: &str, tag: &str, id: &str) -> Route {
        let mut definition = json!({"operationId": id, "tags": [tag]});
        for (status, name, _) in ERRORS {
            let target = format!("#/components/responses/{name}");
            definition["responses"][status] = json!({"$ref": target});
        }
        Route { method, path: path.to_owned(), definition }
    }

    /// Sets the description, and its first sentence as the summary.
    fn description(self, text: &str) -> Route {
        let line = text.replace('\n', " ");
        let summary = line.split(". ").next().unwrap_or_default();
        self.with("summary", summary.trim_end_matches('.').into()).with("description", text.into())
    }

    /// Marks a route that needs no credentials.
    fn public(self) -> Route {
        self.with("security", json!([]))
    }

    fn request(self, schema: Value) -> Route {
        let body = json!({"required": true, "content": {"application/json": {"schema": schema}}});
        self.with("requestBody", body)
    }

    fn reply(self, schema: Value) -> Route {
        self.response("200", json_body("Success.", schema))
    }

    fn response(mut self, status: &str, response: Value) -> Route {
        self.definition["responses"][status] = response;
        self
    }

    fn with(mut self, field: &str, value: Value) -> Route {
        self.definition[field] = value;
        self
    }
}

fn json_body(description: &str, schema: Value) -> Value {
    json!({"description": description, "content": {"application/json": {"schema": schema}}})
}
