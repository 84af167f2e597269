"""Throwaway machines on a private network with DNS, an ACME CA and a remote MX host.

Each machine is an in-memory overlay of this one. The caller must be in its own mount, network and
PID namespaces, and in an empty directory: everything then disappears when it exits.
"""

import json
import os
import pty
import re
import select
import shutil
import socket
import subprocess
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parents[3]
ADDRESSES = {"mail": "192.0.2.1", "mail2": "192.0.2.2", "mail3": "192.0.2.3"}
SERVICES = "192.0.2.53"
ACME_DIRECTORY = f"https://{SERVICES}:14000/dir"
TIMEOUT_SECONDS = 240
PATH = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def shell(script, *arguments):
    subprocess.run(["bash", "-euc", script, "bash", *arguments], check=True)


def start_network():
    shell(f"""
        mount -t tmpfs tmpfs /run
        ip link set lo up
        ip link add switch address 02:00:00:00:00:53 type bridge
        ip address add {SERVICES}/24 dev switch
        ip link set switch up
        mkdir backup
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=pebble \
            -addext subjectAltName=IP:{SERVICES} -addext basicConstraints=CA:FALSE \
            -keyout pebble.key -out pebble.pem 2>/dev/null
    """)
    Path("knot.conf").write_text(
        f"server:\n  listen: {SERVICES}\n  rundir: /run\ndatabase:\n  storage: /run\n"
        f"zone:\n  - domain: .\n    file: {Path.cwd()}/zone\n    journal-content: none\n"
    )
    pebble = {
        "listenAddress": f"{SERVICES}:14000",
        "managementListenAddress": f"{SERVICES}:15000",
        "certificate": "pebble.pem",
        "privateKey": "pebble.key",
        "httpPort": 80,
        "tlsPort": 443,
    }
    Path("pebble.json").write_text(json.dumps({"pebble": pebble}))
    shell(f"""
        knotd -c knot.conf &>/dev/null &
        PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 \
            pebble -config pebble.json -dnsserver {SERVICES}:53 &>/dev/null &
        until knotc -c knot.conf status &>/dev/null &&
            curl -sf --cacert pebble.pem -o roots.pem https://{SERVICES}:15000/roots/0
        do
            [ $SECONDS -lt {TIMEOUT_SECONDS} ]
            sleep 0.2
        done
    """)
    publish("")
    threading.Thread(target=greet, args=[socket.create_server((SERVICES, 25))], daemon=True).start()


def greet(listener):
    while True:
        with suppress(ConnectionError), listener.accept()[0] as connection:
            connection.sendall(b"220 mx.example.net ESMTP\r\n")


def publish(records):
    """Replaces the domain's DNS records."""
    zone = [
        "$TTL 1",
        f". SOA ns. root. {int(time.time())} 1 1 1 1",
        "example.net. MX 10 mx.example.net.",
        f"mx.example.net. A {SERVICES}",
    ]
    for name, address in ADDRESSES.items():
        reverse = ".".join(reversed(address.split(".")))
        zone.append(f"{name}.example.org. A {address}")
        zone.append(f"{reverse}.in-addr.arpa. PTR {name}.example.org.")
    Path("zone").write_text("\n".join([*zone, records, ""]))
    shell("knotc -c knot.conf --blocking zone-reload . >/dev/null")


def create(name, program):
    """Creates a machine whose /clone looks like a clone after `cargo install`."""
    shell(
        f"""
        mkdir {name} {name}.changes {name}.work
        mount -t overlay -o lowerdir=/,upperdir={name}.changes,workdir={name}.work overlay {name}
        mount --rbind /dev {name}/dev
        mount -t proc proc {name}/proc
        mount -t tmpfs -o mode=755 tmpfs {name}/run
        ip netns add {name}
        ip link add name {name} master switch up type veth peer name eth0 netns {name}
        ip -n {name} address add {ADDRESSES[name]}/24 dev eth0
        ip -n {name} link set lo up
        ip -n {name} link set eth0 up
        ip -n {name} route add default via {SERVICES}
        # Inside the chroot, no symbolic link leads back to the real machine.
        chroot {name} bash -euc '
            rm -rf /clone /mnt /usr/local /etc/{{resolv.conf,hosts,letsencrypt}} \
                /{{etc,var/lib,var/spool}}/mailrook /etc/systemd/system/mailrook.*
            sed -i /^mailrook:/d /etc/{{passwd,shadow,group,gshadow}}
            mkdir -p /clone/{{target/install/bin,mailrook/dist}} /mnt/backup /run/systemd/system \
                /usr/local/{{bin,lib}}
            echo nameserver {SERVICES} >/etc/resolv.conf
            echo 127.0.0.1 localhost >/etc/hosts'
        mount --bind backup {name}/mnt/backup
        touch {name}/clone/target/install/bin/mailrook
        mount --bind -o ro "$1" {name}/clone/target/install/bin/mailrook
        # A development build links to a RocksDB in a cache that the server's user cannot read.
        library=$(ldd "$1" | sed -n 's,.*=> \\(.*\\)/librocksdb.*,\\1,p')
        [ -z "$library" ] || mount --bind -o ro "$library" {name}/usr/local/lib
        """,
        program,
    )
    shutil.copy(REPOSITORY / "mailrook/dist/mailrook.service", f"{name}/clone/mailrook/dist")
    shutil.copy(HERE / "systemctl.sh", f"{name}/usr/local/bin/systemctl")
    roots = Path("roots.pem").read_text() + Path("pebble.pem").read_text()
    Path(f"{name}/run/roots.pem").write_text(roots)


def run(name, command, answers, pasted=""):
    """Runs a command on a terminal, and answers its prompts. Returns its status and output."""
    environment = {
        "PATH": PATH,
        "HOME": "/clone",
        "NO_COLOR": "1",
        "LD_LIBRARY_PATH": "/usr/local/lib",
        "SSL_CERT_FILE": "/run/roots.pem",
    }
    script = f"hostname {name}.example.org; cd; {command}"
    terminal, far_end = pty.openpty()
    os.write(terminal, pasted.encode())
    process = subprocess.Popen(
        ["setsid", "--ctty", "nsenter", f"--net=/run/netns/{name}", "unshare", "--uts"]
        + ["chroot", name, "bash", "-euo", "pipefail", "-c", script],
        stdin=far_end,
        stdout=far_end,
        stderr=far_end,
        env=environment,
    )
    os.close(far_end)
    output, answered = b"", 0
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while select.select([terminal], [], [], max(0, deadline - time.monotonic()))[0]:
        try:
            output += os.read(terminal, 65536)
        except OSError:  # Linux reports the end of a terminal's output as EIO.
            status = process.wait()
            os.close(terminal)
            return status, output.decode().replace("\r", "")
        for prompt, answer in answers.items():
            if re.search(prompt.encode() + rb".*[:\]] ?\Z", output[answered:]):
                os.write(terminal, f"{answer}\n".encode())
                answered = len(output)
    sys.exit(f"timed out on {name}: {command}\n{output.decode()}")
