"""The trial's files, run as plain processes: the twin of trial_podman.py."""

from compose import Service
from mail import check_rolling_update, check_sendmail, check_service, trial_passwords
from processes import network
from sandbox import DEPLOY, isolate, say

isolate()
with network():
    names = ["secrets", "node1", "node2", "node3"]
    secrets, *nodes = (Service(DEPLOY / "compose/trial", name, {}) for name in names)
    secrets.run(*secrets.definition["entrypoint"])
    passwords = trial_passwords(secrets)
    # Compose runs it at each `up`.
    secrets.run(*secrets.definition["entrypoint"])
    for node in nodes:
        assert node.definition["mem_limit"] == "512m"
        # As a node derives it from that limit.
        node.environment["MAILROOK__MEMORY__BUDGET"] = "320MiB"
        node.run("mailrook", "config", "check")
        node.start()
    for node in nodes:
        node.wait()
    check_service(nodes, passwords)
    say("three nodes serve mail")
    check_sendmail(nodes[0], passwords)
    check_rolling_update(nodes, passwords)
