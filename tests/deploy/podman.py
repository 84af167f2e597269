"""A private Podman with Mailrook's image, which is built without a registry."""

import os
import re
import shutil
import subprocess
import threading
import time
from contextlib import contextmanager, suppress
from pathlib import Path

from sandbox import CONTAINERFILE, PROGRAM, private_libraries, run, shell, until

BUILD_SECONDS = 1800
# For machines without systemd. crun refuses hybrid cgroups.
SETTINGS = """
[containers]
cgroups = "no-conmon"
log_driver = "k8s-file"
default_ulimits = ["nofile=16384:16384", "nproc=4096:4096"]
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
lock_type = "file"
[network]
network_backend = "netavark"
network_config_dir = "/run/networks"
"""


def fetch_base(cache):
    """Creates the stand-in for Debian's image, once. Only this step needs the network."""
    if (cache / "base").exists():
        return
    cache.mkdir(parents=True, exist_ok=True)
    script = """
        rm -rf --one-file-system base.new
        unshare --mount debootstrap --variant=minbase --include=ca-certificates bookworm base.new
        mv base.new base
    """
    shell(script, cwd=cache, timeout=BUILD_SECONDS)


def build_image(base):
    """Builds the Containerfile's last stage, with the given binary instead of a compiled one."""
    stage = "FROM " + CONTAINERFILE.read_text().rpartition("\nFROM ")[2]
    # Without sources, apt finds its packages installed, and needs no network.
    script = """
        tar -C "$1" --exclude='*.deb' --exclude=./etc/apt/sources.list -c . |
            podman import --change 'ENV LD_LIBRARY_PATH=/usr/local/lib' - "$2"
        mkdir -p context/program/usr/{bin,local/lib}
        strip -o context/program/usr/bin/mailrook "$3"
    """
    shell(script, base, stage.split()[1], PROGRAM, timeout=BUILD_SECONDS)
    for library in private_libraries():
        shutil.copy(library, "context/program/usr/local/lib")
    Path("context/Containerfile").write_text(stage.replace("--from=build ", ""))
    options = "--pull-never --layers=false --isolation chroot --network host --format docker"
    shell(f"podman build {options} -t docker.io/library/mailrook context", timeout=BUILD_SECONDS)


def run_health_checks():
    """Does the work of the systemd timers that Podman would use."""
    interval = int(re.search(r"--interval=(\d+)s", CONTAINERFILE.read_text())[1])
    while True:
        # Containers come and go, and are unhealthy at first.
        with suppress(AssertionError):
            shell("podman ps -q | xargs -r -n 1 -P 0 podman healthcheck run")
        time.sleep(interval)


@contextmanager
def engine(base):
    """Serves Docker's API. Yields the settings that each service needs on this engine."""
    work = Path.cwd()
    Path("containers.conf").write_text(SETTINGS)
    Path("storage.conf").write_text(
        f'[storage]\ndriver = "overlay"\nrunroot = "/run/storage"\ngraphroot = "{work}/storage"\n'
    )
    os.environ.update(
        CONTAINERS_CONF=f"{work}/containers.conf",
        CONTAINERS_STORAGE_CONF=f"{work}/storage.conf",
        DOCKER_HOST="unix:///run/podman.sock",
        TMPDIR=str(work),
    )
    # With netavark 1.4, a bridge's MAC address changes as containers come and go. Unless that is
    # announced, the others lose their gateway and DNS until their ARP entries expire.
    Path("/proc/sys/net/ipv4/conf/all/arp_notify").write_text("1")
    # Podman would replace a name server on a loopback address with public ones.
    shell("ip address add 192.0.2.53 dev lo; echo nameserver 192.0.2.53 >resolv.conf")
    build_image(base)
    subprocess.Popen(["podman", "system", "service", "-t", "0", os.environ["DOCKER_HOST"]])
    until(lambda: os.stat("/run/podman.sock"))
    threading.Thread(target=run_health_checks, daemon=True).start()
    # A relative path keeps the containers within the caller's limits.
    cgroup = f"mailrook-test-{work.name}"
    try:
        yield {"cgroup_parent": cgroup, "ulimits": {"nofile": 16384, "nproc": 4096}}
    except BaseException:
        print(shell("podman ps -aq | xargs -r -n 1 podman logs --names --tail 60 2>&1 || true"))
        raise
    finally:
        run("podman", "rm", "--all", "--force", "--time", "0")
        subprocess.call(["find", "/sys/fs/cgroup", "-type", "d", "-name", cgroup, "-delete"])
