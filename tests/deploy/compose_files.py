"""The files for production are valid, and publish every port on which the server listens."""

import tomllib

from compose import production_machine
from processes import network
from sandbox import isolate

isolate()
with network():
    for kind, needed in [("server", {25, 80, 443}), ("node", {25, 80, 443, 7424})]:
        machine = production_machine(kind, kind)
        machine.run("mailrook", "config", "check")
        config = tomllib.loads(machine.run("mailrook", "config", "show"))
        addresses = sum(config["listen"].values(), config["cluster"]["listen"])
        ports = {int(address[2:]) for address in addresses if address.startswith("*:")}
        assert needed <= ports, ports
        assert set(machine.definition["ports"]) == {f"{port}:{port}" for port in ports}, ports
