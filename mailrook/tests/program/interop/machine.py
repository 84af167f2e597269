"""A throwaway machine, on which programs have the paths, addresses and ports of the manual.

It has its own network, processes and mounts, so it reaches no other host and leaves nothing behind.
Run a script of this folder as root: /usr/bin/python3 -B SCRIPT PROGRAM [-k TEST]
"""

import os
import socket
import subprocess
import sys
import time
import unittest
from pathlib import Path

MAILROOK, POSTFIX = "192.0.2.1", "192.0.2.25"
PROVIDER, FORGER = "198.51.100.1", "203.0.113.1"
TIMEOUT_SECONDS = 120
LOG_LINES = 40


def main():
    """Runs the calling script's tests on a new machine."""
    if os.getpid() != 1:
        unshare = ["unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
        os.execvp("unshare", [*unshare, sys.executable, "-B", *sys.argv])
    boot(Path(sys.argv.pop(1)).resolve())
    if not unittest.main(exit=False, warnings="ignore").result.wasSuccessful():
        for log in sorted(Path("/var/log").rglob("*.log")):
            lines = log.read_text(errors="replace").splitlines()
            print(f"==> {log}", *lines[-LOG_LINES:], sep="\n")
        sys.exit(1)


def boot(program):
    interfaces = [name for _, name in socket.if_nameindex()]
    assert interfaces == ["lo"], f"needs an empty network namespace, but found {interfaces}"
    os.umask(0o022)
    os.environ.clear()
    os.environ.update(PATH="/usr/sbin:/usr/bin:/sbin:/bin", HOME="/run", LANG="C.UTF-8")
    run("ip", "link", "set", "lo", "up")
    for address in (MAILROOK, POSTFIX, PROVIDER, FORGER):
        run("ip", "address", "add", address, "dev", "lo")
    for folder in ("/run", "/var/log", "/var/spool"):
        mount_empty(folder)
    for folder in ("/etc", "/usr/sbin"):
        upper, work = f"/run/upper{folder}", f"/run/work{folder}"
        os.makedirs(upper)
        os.makedirs(work)
        options = f"lowerdir={folder},upperdir={upper},workdir={work}"
        run("mount", "-t", "overlay", "-o", options, "overlay", folder)
    write("/etc/resolv.conf", "nameserver 127.0.0.1\n")
    write("/etc/hosts", "127.0.0.1 localhost\n")
    for name in ("mailrook", "sendmail"):
        run("ln", "-sf", program, f"/usr/sbin/{name}")
    os.chdir("/run")


def mount_empty(folder):
    run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", folder)


def write(path, text):
    path = Path(path)
    path.parent.mkdir(parents=True, exist_ok=True)
    # A symbolic link could lead out of the machine.
    path.unlink(missing_ok=True)
    path.write_text(text)


def run(*command, input="", **options):
    done = subprocess.run(
        command, input=input, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, **options
    )
    assert done.returncode == 0, f"{command}: status {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def start_daemon(*command, address, **options):
    """Starts a program, and waits until it listens at `address`: a path, or a host and port."""
    with open(f"/var/log/{Path(command[0]).name}.log", "w") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log, **options)

    def is_listening():
        assert process.poll() is None, f"{command}: status {process.returncode}"
        with socket.socket(socket.AF_UNIX if isinstance(address, str) else socket.AF_INET) as probe:
            return probe.connect_ex(address) == 0

    wait_for(f"a listener at {address}", is_listening)
    return process


def wait_for(description, condition):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {description}"
        time.sleep(0.1)
    return result
