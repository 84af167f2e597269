"""Services of a Compose file, as plain processes."""

import json
import re
import shutil
from pathlib import Path

import yaml
from processes import Host, create_volume
from sandbox import CONTAINERFILE, DEPLOY, run, until

HEALTH_CHECK = json.loads(re.search(r"HEALTHCHECK .* CMD (.*)", CONTAINERFILE.read_text())[1])


class Service(Host):
    def __init__(self, directory, name, variables):
        """`variables` is the content of `.env`."""
        text = re.sub(
            r"\$\{(\w+):([-?])(.*?)\}",
            lambda use: variables.get(use[1], use[3]) if use[2] == "-" else variables[use[1]],
            (directory / "compose.yaml").read_text(),
        )
        project = yaml.safe_load(text)
        self.definition = service = project["services"][name]
        assert service["read_only"]
        mounts = []
        for config in service.get("configs", []):
            file = project["configs"][config["source"]]["file"]
            mounts.append((directory / file, config["target"], "ro"))
        for volume in service["volumes"]:
            source, target, mode = re.split("[:,]", f"{volume}:rw")[:3]
            is_named = source in project["volumes"]
            path = create_volume(f"{directory.name}-{source}") if is_named else directory / source
            mounts.append((path, target, mode))
        environment = (variables if "env_file" in service else {}) | service.get("environment", {})
        hostname = environment.get("MAILROOK__HOSTNAME") or service.get("hostname", name)
        super().__init__(hostname, [hostname], mounts, environment)

    def start(self):
        super().start()
        for hook in self.definition.get("post_start", []):
            self.run(*hook["command"])

    def wait(self):
        until(lambda: self.check_running() or self.run(*HEALTH_CHECK))

    def recreate(self, wipe=False):
        self.stop(wipe)
        self.start()
        self.wait()


def production_machine(kind, name):
    """Prepares `deploy/compose/KIND` as the manual does."""
    directory = Path(name).absolute()
    shutil.copytree(DEPLOY / "compose" / kind, directory)
    if not Path("cluster-secret").exists():
        run("openssl", "rand", "-hex", "-out", "cluster-secret", "32")
    run("install", "-o", "725", "-m", "400", "cluster-secret", directory / "config")
    variables = {
        "MAIL_HOST": f"{name}.example.test",
        "MAIL_FOUNDERS": "mail1.example.test,mail2.example.test,mail3.example.test",
        "MAILROOK__ACME__ACCEPT_TERMS": "true",
        # The sandbox has no CA and no DNS.
        "MAILROOK__ACME__DIRECTORY": "https://127.0.0.1:14000/dir",
        "MAILROOK__FILTER__ENABLED": "false",
    }
    service = Service(directory, "mailrook", variables)
    assert "hostname" not in service.definition, "Docker's DNS would hide the public address"
    return service
