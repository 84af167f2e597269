//! Whole requests: the examples of RFC 8620, and requests that would cost too much.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use futures::{
    FutureExt,
    future::{BoxFuture, ready},
};
use mailrook_types::AccountId;
use serde_json::{Map, Value, json};

use super::*;

const CAPABILITIES: [&str; 2] = [CORE_CAPABILITY, "urn:ietf:params:jmap:mail"];

/// Methods that answer from a list, and remember what they were called with.
#[derive(Default)]
struct ScriptedMethods {
    answers: Vec<(&'static str, Value)>,
    calls: AtomicUsize,
}

impl Methods for ScriptedMethods {
    fn call<'a>(
        &'a self,
        call: Invocation,
        context: &'a mut CallContext,
    ) -> BoxFuture<'a, Result<Vec<Invocation>, MethodError>> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        let answer = match call.name.as_str() {
            "Foo/arguments" => Ok(vec![Invocation::reply(&call.name, &call.arguments)]),
            "Foo/set" => foo_set(call, context),
            name => {
                let mut answers = self.answers.iter().filter(|(known, _)| *known == name);
                match answers.next() {
                    Some((name, arguments)) => Ok(vec![Invocation::reply(name, arguments)]),
                    None => Err(MethodErrorType::UnknownMethod.into()),
                }
            }
        };
        ready(answer).boxed()
    }
}

/// Creates an object for each creation, and updates none but those.
fn foo_set(call: Invocation, context: &mut CallContext) -> Result<Vec<Invocation>, MethodError> {
    let mut arguments = Arguments::new(call.arguments);
    let set = SetArguments::take(&mut arguments, &context.limits)?;
    arguments.finish()?;
    context.account(&set.account_id)?;
    set.check_state("1")?;
    let mut response = SetResponse::new(set.account_id, Some("1".into()), "2".into());
    for (creation, _) in set.create {
        let id = Id::parse(&format!("F{creation}")).unwrap();
        context.record_created(creation.clone(), id.clone());
        let object = Map::from_iter([("id".to_owned(), json!(id))]);
        response.created.insert(creation, object);
    }
    for (reference, patch) in set.update {
        let patch = PatchObject::parse(patch);
        match (context.resolve(&reference), patch) {
            (Some(id), Ok(_)) => {
                response.updated.insert(id, None);
            }
            (_, Err(error)) => {
                response.not_updated.insert(reference, error);
            }
            (None, _) => {
                let error = SetErrorType::NotFound.into();
                response.not_updated.insert(reference, error);
            }
        }
    }
    Ok(vec![Invocation::reply("Foo/set", &response)])
}

fn context() -> CallContext {
    let account = AccessibleAccount { id: Id::parse("A1").unwrap(), account: AccountId(1) };
    let mut context = CallContext::new(Arc::default(), vec![account]);
    context.session_state = "75128aab4b1b".to_owned();
    context
}

fn parse(request: &Value) -> Result<Request, RequestError> {
    Request::parse(request.to_string().as_bytes(), &Limits::default(), &CAPABILITIES)
}

/// Carries out calls and returns the whole response.
fn run(methods: &ScriptedMethods, calls: Value) -> Value {
    let request = parse(&json!({"using": CAPABILITIES, "methodCalls": calls})).unwrap();
    let response = execute(request, methods, context()).now_or_never().unwrap();
    serde_json::to_value(response).unwrap()
}

fn responses(methods: &ScriptedMethods, calls: Value) -> Value {
    run(methods, calls)["methodResponses"].take()
}

/// Type of the first response, which is an error.
fn error_type(calls: Value) -> String {
    let answers = responses(&ScriptedMethods::default(), calls);
    assert_eq!(answers[0][0], "error", "{answers}");
    answers[0][1]["type"].as_str().unwrap().to_owned()
}

/// RFC 8620 §3.3.1 and §3.4.1.
#[test]
fn an_unknown_method_does_not_stop_the_others() {
    let methods = ScriptedMethods {
        answers: vec![
            ("method1", json!({"arg1": 3, "arg2": "foo"})),
            ("method2", json!({"isBlah": true})),
        ],
        ..ScriptedMethods::default()
    };
    let calls = json!([
        ["method3", {}, "c3"],
        ["method1", {"arg1": "arg1data", "arg2": "arg2data"}, "c1"],
        ["method2", {"arg1": "arg1data"}, "c2"],
    ]);
    let expected = json!({
        "methodResponses": [
            ["error", {"type": "unknownMethod"}, "c3"],
            ["method1", {"arg1": 3, "arg2": "foo"}, "c1"],
            ["method2", {"isBlah": true}, "c2"],
        ],
        "sessionState": "75128aab4b1b"
    });
    assert_eq!(run(&methods, calls), expected);
}

/// RFC 8620 §4.1.
#[test]
fn echo_returns_its_arguments() {
    let call = json!([["Core/echo", {"hello": true, "high": 5}, "b3ff"]]);
    assert_eq!(responses(&ScriptedMethods::default(), call.clone()), call);
}

/// RFC 8620 §3.7, first example.
#[test]
fn created_ids_of_changes_are_fetched() {
    let methods = ScriptedMethods {
        answers: vec![(
            "Foo/changes",
            json!({
                "accountId": "A1", "oldState": "abcdef", "newState": "123456",
                "hasMoreChanges": false, "created": ["f1", "f4"], "updated": [], "destroyed": []
            }),
        )],
        ..ScriptedMethods::default()
    };
    let calls = json!([
        ["Foo/changes", {"accountId": "A1", "sinceState": "abcdef"}, "t0"],
        ["Foo/arguments", {
            "accountId": "A1",
            "#ids": {"resultOf": "t0", "name": "Foo/changes", "path": "/created"}
        }, "t1"],
    ]);
    let expected = json!({"accountId": "A1", "ids": ["f1", "f4"]});
    assert_eq!(responses(&methods, calls)[1][1], expected);
}

/// RFC 8620 §3.7, second example: the emails of the first threads.
#[test]
fn references_map_through_arrays() {
    let methods = ScriptedMethods {
        answers: vec![
            (
                "Email/get",
                json!({"list": [
                    {"id": "msg1023", "threadId": "trd194"}, {"id": "msg223", "threadId": "trd114"}
                ]}),
            ),
            (
                "Thread/get",
                json!({"list": [
                    {"id": "trd194", "emailIds": ["msg1020", "msg1021", "msg1023"]},
                    {"id": "trd114", "emailIds": ["msg201", "msg223"]}
                ]}),
            ),
        ],
        ..ScriptedMethods::default()
    };
    let reference =
        |result_of, name, path| json!({"resultOf": result_of, "name": name, "path": path});
    let calls = json!([
        ["Email/get", {}, "t1"],
        ["Foo/arguments", {"#ids": reference("t1", "Email/get", "/list/*/threadId")}, "a"],
        ["Thread/get", {}, "t2"],
        ["Foo/arguments", {"#ids": reference("t2", "Thread/get", "/list/*/emailIds")}, "b"],
        ["Foo/arguments", {"#id": reference("t2", "Thread/get", "/list/1/emailIds/0")}, "c"],
    ]);
    let answers = responses(&methods, calls);
    assert_eq!(answers[1][1]["ids"], json!(["trd194", "trd114"]));
    let emails = json!(["msg1020", "msg1021", "msg1023", "msg201", "msg223"]);
    assert_eq!(answers[3][1]["ids"], emails);
    assert_eq!(answers[4][1]["id"], "msg201");
}

#[test]
fn references_that_lead_nowhere_are_refused() {
    let methods = ScriptedMethods::default();
    let reference = |result_of: &str, name: &str, path: &str| {
        let reference = json!({"resultOf": result_of, "name": name, "path": path});
        let calls = json!([
            ["Core/echo", {"list": [1, 2], "a/b": 3}, "t0"],
            ["Foo/arguments", {"#ids": reference}, "t1"],
        ]);
        let answer = responses(&methods, calls)[1].take();
        match answer[0] == "error" {
            true => answer[1]["type"].clone(),
            false => answer[1]["ids"].clone(),
        }
    };
    assert_eq!(reference("t0", "Core/echo", "/a~1b"), 3);
    assert_eq!(reference("t0", "Core/echo", "/list/1"), 2);
    for (result_of, name, path) in [
        // A call cannot refer to itself or to a later one, so there are no circles.
        ("t1", "Foo/arguments", "/ids"),
        ("t2", "Core/echo", "/list"),
        ("t0", "Foo/get", "/list"),
        ("t0", "Core/echo", "/none"),
        ("t0", "Core/echo", "list"),
        ("t0", "Core/echo", "/list/01"),
        ("t0", "Core/echo", "/list/2"),
        ("t0", "Core/echo", "/list/*/id"),
        ("t0", "Core/echo", "/a~b"),
    ] {
        assert_eq!(reference(result_of, name, path), "invalidResultReference", "{path}");
    }
    let twice = json!([["Foo/arguments", {"ids": [], "#ids": {}}, "t"]]);
    assert_eq!(error_type(twice), "invalidArguments");
    let malformed = json!([["Foo/arguments", {"#ids": "t0"}, "t"]]);
    assert_eq!(error_type(malformed), "invalidResultReference");
}

#[test]
fn references_cannot_multiply_data() {
    let reference =
        |call: usize| json!({"resultOf": call.to_string(), "name": "Core/echo", "path": ""});
    let mut calls = vec![json!(["Core/echo", {"text": "x".repeat(1000)}, "0"])];
    calls.extend((1..64).map(|call| {
        json!(["Core/echo", {"#a": reference(call - 1), "#b": reference(call - 1)}, call.to_string()])
    }));
    let answers = responses(&ScriptedMethods::default(), json!(calls));
    assert_eq!(answers[63][1]["type"], "invalidResultReference");
    let size = answers.to_string().len();
    assert!(size < 40_000_000, "{size} bytes of answers");
}

#[test]
fn later_calls_know_what_was_created() {
    let calls = json!([
        ["Foo/set", {"accountId": "A1", "ifInState": "1", "create": {"k1": {}}}, "0"],
        ["Foo/set", {"accountId": "A1", "update": {"#k1": {"a": 1}, "#k2": {"a": 1}, "F3": {"a": 1, "a/b": 2}}}, "1"],
    ]);
    let mut request =
        json!({"using": CAPABILITIES, "methodCalls": calls, "createdIds": {"old": "F0"}});
    let run = |request: &Value| {
        let request = parse(request).unwrap();
        assert!(request.may_create());
        let methods = ScriptedMethods::default();
        let response = execute(request, &methods, context());
        serde_json::to_value(response.now_or_never().unwrap()).unwrap()
    };
    let response = run(&request);
    assert_eq!(response["createdIds"], json!({"k1": "Fk1", "old": "F0"}));
    let set = &response["methodResponses"][1][1];
    assert_eq!(set["updated"], json!({"Fk1": null}));
    assert_eq!(set["notUpdated"]["#k2"]["type"], "notFound");
    assert_eq!(set["notUpdated"]["F3"]["type"], "invalidPatch");
    assert_eq!((&set["created"], &set["destroyed"]), (&Value::Null, &Value::Null));

    request.as_object_mut().unwrap().remove("createdIds");
    assert_eq!(run(&request).get("createdIds"), None);
}

#[test]
fn creation_keys_differ_and_repeat() {
    let id = |text| Id::parse(text).unwrap();
    let mut context = context();
    let first = context.creation_key(&id("a"));
    assert_eq!(first, context.creation_key(&id("a")));
    assert_ne!(first, context.creation_key(&id("b")));
    context.call_index = 1;
    assert_ne!(first, context.creation_key(&id("a")));
}

#[test]
fn wrong_arguments_are_named() {
    for (arguments, expected) in [
        (json!({}), "the argument \"accountId\" is missing"),
        (json!({"accountId": 1}), "invalid argument \"accountId\""),
        (json!({"accountId": "a b"}), "an id must have 1 to 255 characters"),
        (json!({"accountId": "A1", "create": []}), "invalid argument \"create\""),
        (json!({"accountId": "A1", "destroy": ["a", 2]}), "invalid argument \"destroy\""),
        (json!({"accountId": "A1", "colour": "red"}), "no argument \"colour\""),
    ] {
        let answers = responses(&ScriptedMethods::default(), json!([["Foo/set", arguments, "c"]]));
        assert_eq!(answers[0][1]["type"], "invalidArguments");
        let description = answers[0][1]["description"].as_str().unwrap();
        assert!(description.contains(expected), "{description}");
    }
    assert_eq!(error_type(json!([["Foo/set", {"accountId": "A2"}, "c"]])), "accountNotFound");
    let outdated = json!([["Foo/set", {"accountId": "A1", "ifInState": "0"}, "c"]]);
    assert_eq!(error_type(outdated), "stateMismatch");
    let ids = (0..501).map(|id| id.to_string()).collect::<Vec<String>>();
    let many = json!([["Foo/set", {"accountId": "A1", "destroy": ids}, "c"]]);
    assert_eq!(error_type(many), "requestTooLarge");
    // The answer does not repeat a long text.
    let long =
        json!([["Foo/set", {"accountId": "A1", "ifInState": [], "x".repeat(5_000_000): 1}, "c"]]);
    assert!(responses(&ScriptedMethods::default(), long).to_string().len() < 1000);
}

#[test]
fn get_takes_each_id_once() {
    let take = |arguments: Value| {
        let mut arguments = Arguments::new(serde_json::from_value(arguments).unwrap());
        GetArguments::take(&mut arguments, &Limits::default())
    };
    let get =
        take(json!({"accountId": "A1", "ids": ["b", "a", "b"], "properties": ["name"]})).unwrap();
    assert_eq!(get.ids.as_ref().unwrap().len(), 2);
    assert!(get.wants("id") && get.wants("name") && !get.wants("size"));
    assert_eq!(take(json!({"accountId": "A1", "ids": null})).unwrap().ids, None);
}

#[test]
fn queries_are_read_whole() {
    type Query = QueryArguments<Map<String, Value>>;
    let take = |arguments: Value| {
        let mut arguments = Arguments::new(serde_json::from_value(arguments).unwrap());
        Query::take(&mut arguments).and_then(|query| arguments.finish().map(|()| query))
    };
    // RFC 8620 §5.5, with a condition joined.
    let query = take(json!({
        "accountId": "A1",
        "filter": {"operator": "OR", "conditions": [
            {"hasKeyword": "music", "maxSize": 5}, {"operator": "NOT", "conditions": []}
        ]},
        "sort": [{"property": "hasKeyword", "keyword": "music", "isAscending": false}, {"property": "date"}],
        "position": -3, "limit": 10
    }))
    .unwrap();
    let Some(Filter::Operator(FilterOperator::Or, conditions)) = &query.filter else {
        panic!("{:?}", query.filter);
    };
    assert_eq!(conditions[1], Filter::Operator(FilterOperator::Not, vec![]));
    assert_eq!(query.sort[0].details["keyword"], "music");
    assert!(!query.sort[0].is_ascending && query.sort[1].is_ascending);
    let none = |_: &Id| None;
    assert_eq!((query.start(10, none), query.start(2, none)), (Ok(7), Ok(0)));
    let anchored = take(json!({"accountId": "A1", "anchor": "x", "anchorOffset": -2})).unwrap();
    assert_eq!(anchored.start(10, |_| Some(5)), Ok(3));
    assert_eq!(anchored.start(10, |_| Some(1)), Ok(0));
    assert_eq!(anchored.start(10, none).unwrap_err().kind, MethodErrorType::AnchorNotFound);

    let nulls = take(json!({
        "accountId": "A1", "calculateTotal": null, "position": null, "vendorArgument": null,
        "sort": [{"property": "date", "isAscending": null}],
    }))
    .unwrap();
    assert!(!nulls.calculate_total && nulls.position == 0 && nulls.sort[0].is_ascending);

    let kind = |arguments| take(arguments).unwrap_err().kind;
    for wrong in [
        json!({"accountId": "A1", "filter": {"operator": "XOR", "conditions": []}}),
        json!({"accountId": "A1", "filter": {"operator": "OR", "conditions": {}}}),
        json!({"accountId": "A1", "filter": {"operator": "OR", "conditions": [], "size": 1}}),
        json!({"accountId": "A1", "filter": "music"}),
        json!({"accountId": "A1", "sort": [{"isAscending": true}]}),
        json!({"accountId": "A1", "limit": -1}),
        json!({"accountId": "A1", "calculateTotal": 1}),
    ] {
        assert_eq!(kind(wrong.clone()), MethodErrorType::InvalidArguments, "{wrong}");
    }
    let many = vec![json!({}); 1000];
    let many = json!({"accountId": "A1", "filter": {"operator": "OR", "conditions": many}});
    assert_eq!(kind(many), MethodErrorType::UnsupportedFilter);
}

/// RFC 8620 §3.6.1.
#[test]
fn whole_requests_are_refused_with_the_reason() {
    let problem = |request: Value| parse(&request).unwrap_err().to_json();
    let kind = |request: Value| problem(request)["type"].as_str().unwrap().to_owned();
    let prefix = "urn:ietf:params:jmap:error:";
    let unknown = problem(json!({"using": ["https://example.com/apis/foobar"], "methodCalls": []}));
    assert_eq!(unknown["type"], format!("{prefix}unknownCapability"));
    assert_eq!(unknown["status"], 400);
    assert!(unknown["detail"].as_str().unwrap().contains("https://example.com/apis/foobar"));

    for wrong in [
        json!([]),
        json!({"methodCalls": []}),
        json!({"using": [1], "methodCalls": []}),
        json!({"using": []}),
        json!({"using": [], "methodCalls": [["a", {}]]}),
        json!({"using": [], "methodCalls": [["a", {}, "c", 1]]}),
        json!({"using": [], "methodCalls": [["a", [], "c"]]}),
        json!({"using": [], "methodCalls": [["a", {}, 1]]}),
        json!({"using": [], "methodCalls": [], "createdIds": {"a": "b c"}}),
    ] {
        assert_eq!(kind(wrong.clone()), format!("{prefix}notRequest"), "{wrong}");
    }
    // Other properties are ignored (§3.3).
    assert!(parse(&json!({"using": [], "methodCalls": [], "later": 1})).is_ok());

    let calls = vec![json!(["Core/echo", {}, "c"]); 10_000];
    let limit = problem(json!({"using": [], "methodCalls": calls}));
    assert_eq!(limit["type"], format!("{prefix}limit"));
    assert_eq!(limit["limit"], "maxCallsInRequest");

    let parse_bytes = |bytes: &[u8]| Request::parse(bytes, &Limits::default(), &CAPABILITIES);
    let deep = "{\"a\":".repeat(1_000_000);
    for wrong in ["", "{", &deep] {
        assert!(matches!(parse_bytes(wrong.as_bytes()), Err(RequestError::NotJson(_))));
    }
    let large = format!("{}{{}}", " ".repeat(10_000_000));
    let error = parse_bytes(large.as_bytes()).unwrap_err();
    assert_eq!(error.to_json()["limit"], "maxSizeRequest");
}
