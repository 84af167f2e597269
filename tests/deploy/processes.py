"""Plain processes that see what a container would: its paths, hostname, user and read-only root."""

import os
import re
import subprocess
from contextlib import contextmanager
from pathlib import Path

from sandbox import CONTAINERFILE, PROGRAM, TIMEOUT_SECONDS, private_libraries, run, shell

UID = 725


@contextmanager
def network():
    """Creates the hosts' network, and prints their logs after a failure."""
    Path("hosts").write_text("127.0.0.1 localhost\n")
    shell("""
        ip link add switch address 02:00:00:00:00:01 up type bridge
        ip address add 10.0.0.254/24 dev switch
    """)
    try:
        yield
    except BaseException:
        print(shell("tail -v -n 60 *.log || true"))
        raise


def create_volume(name):
    path = Path("volumes", name).absolute()
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    os.chown(path, UID, UID)
    return path


class Host:
    def __init__(self, hostname, dns_names, mounts, environment):
        """Each mount is a source, a target, and "ro" or "rw"."""
        hosts = Path("hosts").read_text()
        number = hosts.count("\n")
        self.name, self.address = f"host{number}", f"10.0.0.{number}"
        self.hostname, self.environment = hostname, environment
        self.data = {target: source for source, target, _ in mounts}.get("/var/lib/mailrook")
        Path("hosts").write_text(f"{hosts}{self.address} {' '.join(dns_names)}\n")
        shell(f"""
            ip netns add {self.name}
            ip link add name {self.name} master switch up type veth peer name eth0 netns {self.name}
            nsenter --net=/run/netns/{self.name} sh -ec '
                ip address add {self.address}/24 dev eth0
                ip link set lo up
                ip link set eth0 up
                echo 0 >/proc/sys/net/ipv4/ip_unprivileged_port_start'
        """)
        self.create_root(mounts)

    def create_root(self, mounts):
        root = Path(self.name)
        system = ["/usr", "/bin", "/lib", "/lib64", "/dev", "/proc", "/etc/ssl"]
        system += {library.parent for library in private_libraries()}
        shared = [(path, path, "ro") for path in system if os.path.exists(path)]
        shared += [(name, f"/etc/{name}", "ro") for name in ["hosts", "resolv.conf"]]
        shell('mkdir "$1"; mount -t tmpfs -o mode=755 tmpfs "$1"; mkdir -p "$1/var/spool"', root)
        for source, target, mode in [*shared, (PROGRAM, "/program/mailrook", "ro"), *mounts]:
            point = root / Path(target).relative_to("/")
            point.parent.mkdir(parents=True, exist_ok=True)
            if Path(source).is_dir():
                point.mkdir()
            else:
                point.touch()
            run("mount", "--bind", "-o", mode, source, point)
        (root / "etc/passwd").write_text(f"mailrook:x:{UID}:{UID}::/var/lib/mailrook:\n")
        for target, link in re.findall(r"ln -s (\S+) /(\S+)", CONTAINERFILE.read_text()):
            (root / link).symlink_to(target)
        run("mount", "-o", "remount,bind,ro", root)

    def command(self, *arguments):
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        return [
            *["nsenter", f"--net=/run/netns/{self.name}", "unshare", "--uts"],
            *["sh", "-ec", 'hostname "$0"; exec "$@"', self.hostname],
            *["chroot", f"--userspec={UID}:{UID}", self.name],
            *["env", "-i", "PATH=/program:/usr/bin:/bin", *variables, *arguments],
        ]

    def run(self, *arguments, **options):
        return run(*self.command(*arguments), **options)

    def start(self):
        with open(f"{self.hostname}.log", "a") as log:
            self.server = subprocess.Popen(
                self.command("mailrook", "serve"), stdout=log, stderr=log
            )

    def check_running(self):
        if self.server.poll() is not None:
            raise RuntimeError(f"{self.hostname} exited with status {self.server.returncode}")

    def stop(self, wipe=False):
        self.check_running()
        if wipe:
            self.server.kill()
            self.server.wait()
            run("find", self.data, "-mindepth", "1", "-delete")
        else:
            self.server.terminate()
            assert self.server.wait(TIMEOUT_SECONDS) == 0, f"{self.hostname} did not stop cleanly"

    def endpoint(self, port):
        return self.address, port
