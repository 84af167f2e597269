"""Administers a server through a client that openapi-python-client generates from its document."""

import importlib
import subprocess
import sys
import typing
from pathlib import Path

from server import ALIAS, ANN, DOMAIN, PASSWORD, TIMEOUT_SECONDS, URL, Server

CAROL = f"carol@{DOMAIN}"
PACKAGE = "admin_client"

CONDITIONS = {
    "sender": "spam@remote.test",
    "client": None,
    "recipient": None,
    "header": None,
    "origin": "inbound",
}

CALLS = [
    ("domain-list", {}),
    ("domain-dns", {"domain": DOMAIN}),
    ("dkim-list", {"domain": DOMAIN}),
    ("account-add", {"address": CAROL, "password": PASSWORD, "quota_messages": 7}),
    ("account-list", {"domain": DOMAIN}),
    ("account-show", {"address": CAROL}),
    ("app-password-add", {"address": CAROL, "name": "phone", "scopes": ["smtp"]}),
    ("app-password-list", {"address": CAROL}),
    ("password-list", {"address": CAROL}),
    ("alias-list", {}),
    ("mailbox-list", {"address": ANN}),
    ("vacation-set", {"address": CAROL, "vacation": {"enabled": True, "text": "Away"}}),
    ("delegation/send-as-add", {"grantee": CAROL, "address": ALIAS}),
    ("delegation/send-as-list", {}),
    ("quota/default-set", {"domain": DOMAIN, "bytes": 5_000_000, "messages": "none"}),
    ("quota/default-list", {}),
    ("quota/usage", {}),
    ("rule/add", {"rule": {"action": "reject", "conditions": CONDITIONS}}),
    ("rule/list", {}),
    ("sending/limits", {"owner": CAROL}),
    ("administrator/token-add", {"name": "monitoring", "grant": {"role": "read-only"}}),
    ("administrator/token-list", {}),
    ("session-list", {}),
    ("queue-summary", {}),
    ("trace/audit", {}),
    ("node-list", {}),
    ("overview", {}),
    ("status", {}),
]


def generate(document):
    """Generates the client. A warning means that a part of the document was left out."""
    Path("openapi.json").write_text(document)
    Path("generator.json").write_text('{"post_hooks": []}')
    generator = Path(sys.executable).with_name("openapi-python-client")
    options = ["--path", "openapi.json", "--config", "generator.json", "--output-path", PACKAGE]
    command = [generator, "generate", *options, "--meta", "none", "--fail-on-warning"]
    subprocess.run(command, check=True)
    sys.path.insert(0, str(Path.cwd()))


def call(client, operation, fields):
    """Calls an operation through its generated module, and returns the parsed reply."""
    url = f'"url": "/v1/commands/{operation}"'
    (path,) = [path for path in Path(PACKAGE).glob("api/*/*.py") if url in path.read_text()]
    module = importlib.import_module(".".join(path.with_suffix("").parts))
    body = typing.get_type_hints(module.sync_detailed)["body"].from_dict(fields)
    response = module.sync_detailed(client=client, body=body)
    assert response.status_code == 200, (operation, response.content)
    assert response.parsed is not None, operation
    return response.parsed


def run(server):
    generate(server.request("GET", "/v1/openapi.json").text)
    client = importlib.import_module(PACKAGE).Client(
        URL, headers=server.headers, timeout=TIMEOUT_SECONDS, httpx_args={"trust_env": False}
    )
    server.add_records()
    job = server.send_mail()
    for operation, fields in CALLS:
        call(client, operation, fields)

    account = call(client, "account-quota", {"address": CAROL, "quota_bytes": 9}).account
    assert (account.quota_bytes, account.quota_messages) == (9, 7), account
    assert call(client, "queue-change", {"jobs": [job], "change": "hold"}).changed_jobs == 1
    assert job in [queued.id for queued in call(client, "queue-list", {}).queued]


def main():
    server = Server(sys.argv[1])
    try:
        run(server)
    finally:
        server.process.kill()


if __name__ == "__main__":
    main()
