"""Checks a server against its OpenAPI document: conformance.py PROGRAM, as admin_api.rs runs it."""

import copy
import os
import random
import re
import sys

import hypothesis
import schemathesis
from schemathesis import GenerationMode
from schemathesis.specs.openapi import checks
from server import ALIAS, ANN, BOB, DOMAIN, PASSWORD, SCRIPT, TIMEOUT_SECONDS, URL, Server

IS_LONG = bool(os.environ.get("MAILROOK_LONG"))
SEED = int(os.environ.get("MAILROOK_API_SEED", random.randrange(2**32) if IS_LONG else 1))
# Requests per operation: with the server's names, with arbitrary values, and against the schema.
REALISTIC, ARBITRARY, INVALID = (40, 8, 8) if IS_LONG else (8, 2, 2)
# Share of the operations that must return 200, so that their reply schemas are checked at all.
SUCCESS_SHARE_MIN = 0.75

# Operations that get no generated requests. Only their authentication is checked.
EXCLUDED = {
    "backend-add": "takes hosts and paths",
    "backend-set": "takes hosts and paths",
    "backend-check": "connects to a back end",
    "migration-check": "connects to a back end",
    "migration-start": "connects to a back end",
    "sending/relay-set": "takes a host",
    "settings/replace": "takes hosts and paths",
    "doctor": "takes a host, and connects to it",
    "certificate-renew": "connects to a CA",
    "backup-create": "takes a path or URL",
    "backup-prune": "takes a path or URL",
    "erase-deleted": "waits up to five minutes",
    "node-remove": "stops the node",
    "node-replace": "stops the node",
    "stop": "stops the server",
    "run-command": "can be any of the above",
}
# Operations that can take the names away from the others, or make the server slow.
LAST = [
    "hosting/limit",
    "hosting/suspend",
    "lifecycle/account-rename",
    "lifecycle/domain-rename",
    "cluster-set",
]

CHECKS = [
    checks.status_code_conformance,
    checks.content_type_conformance,
    checks.response_schema_conformance,
]

# Bodies that pass checks which generated ones rarely do, for the extreme numbers behind them.
RULE = {"conditions": {"sender": "spam.test"}, "action": "reject"}
EXAMPLES = {
    "dkim-rotation/start": [{"domain": DOMAIN, "every_seconds": n} for n in (2**23, 2**64 - 1)],
    "rule/add": [{"rule": RULE | {"expires_in_seconds": n}} for n in (3600, 2**64 - 1)],
    "trace/search": [
        {"query": ANN, "limit": 10},
        {"query": ANN, "limit": 10, "since_ms": -(2**63), "until_ms": 2**63 - 1},
    ],
}

# Long, and cut inside a character by any even byte limit.
AWKWARD_TEXT = "x" + "é" * 600
TEXT_BY_FIELD = {
    "mailbox": "INBOX",
    "query": ANN,
    "rights": "lr",
    "script": SCRIPT,
    "special_use": "\\Archive",
}


def realistic_document(document, job):
    """Narrows the schemas to names that the server knows, and to small and extreme numbers."""
    document = copy.deepcopy(document)
    narrow(document)
    for name, values in {
        "AccountMoveTarget": ["shard:1", "shard:2", "shard:4294967295", "main"],
        "Address": [ANN, BOB, ALIAS, f"new@{DOMAIN}"],
        "Domain": [DOMAIN, "other.test"],
        "QueueAddressFilter": ["remote.test", BOB, "<>"],
        "QueueCursor": ["1", job, "4294967295"],
        "QueuedJobName": [job],
        "QueuedMessageName": [job.split(".")[0]],
        "ScriptOwner": [ANN, DOMAIN, "site"],
        "Secret": [PASSWORD],
        "ShareGrantee": [BOB, "anyone"],
    }.items():
        document["components"]["schemas"][name] = {"enum": values}
    return document


def narrow(schema, field=None):
    if isinstance(schema, list):
        for item in schema:
            narrow(item, field)
    if not isinstance(schema, dict) or "enum" in schema or "const" in schema:
        return
    for key, value in schema.items():
        narrow(value, key)
    kind = schema.get("type")
    kind = kind[0] if isinstance(kind, list) else kind
    if kind == "array":
        schema.setdefault("maxItems", 2)
    elif kind == "string":
        schema["enum"] = [TEXT_BY_FIELD.get(field, "main"), AWKWARD_TEXT]
    elif kind == "integer":
        unsigned, bits = re.fullmatch(r"(u?)int(\d*)", schema.pop("format")).groups()
        half = 2 ** (int(bits or 64) - 1)
        schema["enum"] = [1, 0, half - 1, 2 * half - 1 if unsigned else -half]


def generate(operation, mode, count):
    """Generates cases without sending them: the server has state, so a replay would differ."""
    cases = []

    @hypothesis.seed(f"{SEED} {operation.label}")
    @hypothesis.settings(
        max_examples=count,
        database=None,
        deadline=None,
        suppress_health_check=list(hypothesis.HealthCheck),
    )
    @hypothesis.given(operation.as_strategy(generation_mode=mode))
    def collect(case):
        cases.append(case)

    collect()
    return cases


def cases_of(operation, realistic):
    examples = EXAMPLES.get(operation.definition.raw["operationId"], [])
    cases = [operation.Case(body=body, media_type="application/json") for body in examples]
    cases += generate(operation, GenerationMode.POSITIVE, ARBITRARY)
    if any(body.media_type == "application/json" for body in operation.body):
        narrowed = realistic[operation.path][operation.method]
        cases += generate(narrowed, GenerationMode.POSITIVE, REALISTIC)
        cases += generate(operation, GenerationMode.NEGATIVE, INVALID)
    return [operation.Case(body=c.body, query=c.query, media_type=c.media_type) for c in cases]


def send(server, case, failures):
    """Sends a request, records any failed check, and returns true for status 200."""
    try:
        response = case.call(
            URL, server.session, server.headers, timeout=TIMEOUT_SECONDS, allow_redirects=False
        )
        assert response.status_code < 500 or response.status_code == 503, response.text
        case.validate_response(response, checks=CHECKS)
        return response.status_code == 200
    except (AssertionError, OSError, BaseExceptionGroup) as error:
        failures.append(case.operation.label)
        print(f"{case.operation.label} {case.body!r}: {error}".replace(AWKWARD_TEXT, "xéé…"))
        return False


def check_authentication(server, operation):
    is_public = operation.definition.raw.get("security") == []
    for headers in [] if is_public else [{}, {"Authorization": "Bearer wrong"}]:
        # No operation accepts this body, so none runs even if it lets the caller in.
        response = server.request(operation.method, operation.path, [], headers)
        assert response.status_code == 401, f"{operation.label}: {response.status_code}"
        operation.Case().validate_response(response, checks=CHECKS)


def load(document):
    config = schemathesis.Config.from_dict({"generation": {"with-security-parameters": False}})
    return schemathesis.openapi.from_dict(document, config=config)


def run(server):
    document = server.request("GET", "/v1/openapi.json").json()
    server.add_records()
    realistic = load(realistic_document(document, server.send_mail()))
    documented = load(document)
    documented.validate()
    operations = (result.ok() for result in documented.get_all_operations())
    operations = {one.definition.raw["operationId"]: one for one in operations}
    assert {*EXCLUDED, *EXAMPLES, *LAST} <= operations.keys()

    reads = {name for name, one in operations.items() if one.definition.raw.get("x-read-only")}
    names = operations.keys() - EXCLUDED.keys()
    failures, unsuccessful = [], []
    for name in sorted(names, key=lambda name: (name in LAST, name not in reads, name)):
        if not any([send(server, c, failures) for c in cases_of(operations[name], realistic)]):
            unsuccessful.append(name)
        assert server.process.poll() is None, f"the server ended during {name}"
        if name not in reads:
            server.add_records()
    print(f"{len(unsuccessful)} of {len(names)} operations never returned 200: {unsuccessful}")
    assert not failures, sorted(set(failures))
    assert 1 - len(unsuccessful) / len(names) >= SUCCESS_SHARE_MIN
    for operation in operations.values():
        check_authentication(server, operation)


def main():
    print(f"MAILROOK_API_SEED={SEED}")
    server = Server(sys.argv[1])
    try:
        run(server)
    finally:
        server.process.kill()
        panics = re.findall(r".*panicked.*\n.*", server.log())
        assert not panics, "\n".join(panics)


if __name__ == "__main__":
    main()
