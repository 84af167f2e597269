"""The Compose files for one server and for one node per machine, run as plain processes."""

from compose import production_machine
from mail import add_users, check_service
from processes import network
from sandbox import isolate, say

isolate()
with network():
    for kind, names in [("server", ["mail"]), ("node", ["mail1", "mail2", "mail3"])]:
        machines = [production_machine(kind, name) for name in names]
        for machine in machines:
            machine.start()
        for machine in machines:
            machine.wait()
        check_service(machines, add_users(machines[0]))
        say(f"compose/{kind} serves mail")
