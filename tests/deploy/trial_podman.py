"""The trial under Docker Compose, with Podman as the engine."""

import json
import os
import time
import urllib.request
from pathlib import Path

import podman
from mail import (
    TLS,
    check_attachment_search,
    check_rolling_update,
    check_sendmail,
    check_service,
    trial_passwords,
)
from sandbox import DEPLOY, REPOSITORY, is_isolated, isolate, run, say

START_SECONDS_MAX = 60
NODES = ["node1", "node2", "node3"]


def compose(*arguments, directory=DEPLOY / "compose/trial", **options):
    files = ["-f", directory / "compose.yaml", "-f", "override.json"]
    return run("docker-compose", *files, *arguments, **options)


def override(services, settings):
    Path("override.json").write_text(json.dumps({"services": dict.fromkeys(services, settings)}))


class Container:
    def __init__(self, service):
        self.service, self.name = service, f"mailrook-trial-{service}-1"
        self.ports = self.inspect()["HostConfig"]["PortBindings"]

    def inspect(self):
        """Also checks that the container is confined, and has never crashed."""
        [container] = json.loads(run("podman", "inspect", self.name))
        assert container["HostConfig"]["Memory"] == 512 << 20
        assert container["HostConfig"]["ReadonlyRootfs"]
        assert container["RestartCount"] == 0 and not container["State"]["OOMKilled"], container
        return container

    def run(self, *arguments, input=""):
        return run("podman", "exec", "-i", self.name, *arguments, input=input)

    def endpoint(self, port):
        [binding] = self.ports[f"{port}/tcp"]
        assert binding["HostIp"] == "127.0.0.1"
        return "127.0.0.1", int(binding["HostPort"])

    def recreate(self, wipe):
        former = self.inspect()["Id"]
        if wipe:
            run("podman", "rm", "--force", "--time", "0", self.name)
            run("podman", "volume", "rm", f"mailrook-trial_{self.service}")
        compose("up", "--wait", "--force-recreate", "--no-deps", self.service)
        assert self.inspect()["Id"] != former


def check_repeated_up(nodes, passwords, bodies):
    def ids():
        return [node.inspect()["Id"] for node in nodes]

    def fingerprints():
        """Compose recreates a container if one of these changes."""
        keys = ["com.docker.compose.config-hash", "com.docker.compose.image"]
        return [node.inspect()["Config"]["Labels"][key] for node in nodes for key in keys]

    former_ids, former_fingerprints = ids(), fingerprints()
    compose("up", "--wait", "--no-recreate")
    assert ids() == former_ids
    # Podman 4.3 reports a container's network by name instead of ID. Compose concludes that each
    # node is disconnected, and recreates all at once.
    compose("up", "--wait")
    assert fingerprints() == former_fingerprints
    assert trial_passwords(nodes[0]) == passwords
    check_service(nodes, passwords, bodies)
    say("a repeated `up` keeps the passwords and the mail")


def check_trial(settings):
    override(["secrets", *NODES], settings)
    started = time.monotonic()
    compose("up", "--wait")
    nodes = [Container(service) for service in NODES]
    passwords = trial_passwords(nodes[0])
    check_service(nodes, passwords)
    seconds = time.monotonic() - started
    say(f"three nodes serve mail after {seconds:.0f} s")
    urllib.request.urlopen("https://localhost:1443/", context=TLS).close()
    assert "192.0.2.53" in nodes[0].run("cat", "/etc/resolv.conf")
    check_sendmail(nodes[0], passwords)
    check_attachment_search(nodes[0], passwords, "https://localhost:1443")
    bodies = check_rolling_update(nodes, passwords)
    check_repeated_up(nodes, passwords, bodies)
    for node in nodes:
        node.inspect()
    compose("down", "--volumes")
    assert seconds <= START_SECONDS_MAX, f"the start took {seconds:.0f} s"


def check_other_files(settings):
    """Checks that Compose accepts each file, and the server its settings, with a read-only root."""
    os.environ.update(MAIL_HOST="mail.example.test", MAIL_FOUNDERS="mail.example.test")
    acme = {"MAILROOK__ACME__ACCEPT_TERMS": "true"}
    for directory, service in [
        (DEPLOY / "compose/server", "mailrook"),
        (DEPLOY / "compose/node", "mailrook"),
        (REPOSITORY / "mailrook/dist", "node1"),
    ]:
        override([service], settings | {"read_only": True, "environment": acme})
        compose("run", "--rm", "-T", service, "config", "show", directory=directory, input="")
        say(f"{directory.name} is accepted")


cache = Path("..") if is_isolated() else Path(os.environ["MAILROOK_CONTAINERS_DIR"])
podman.fetch_base(cache)
isolate(cache)
with podman.engine(cache / "base") as engine_settings:
    say("the image is built")
    check_other_files(engine_settings)
    check_trial(engine_settings)
