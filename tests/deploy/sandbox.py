"""Namespaces, commands and waiting, for the tests of `deploy`.

Each test is a script that runs as root, and takes the path of the binary as its argument.
"""

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
DEPLOY = REPOSITORY / "deploy"
CONTAINERFILE = REPOSITORY / "mailrook/dist/Containerfile"
PROGRAM = Path(sys.argv[1]).resolve()
TIMEOUT_SECONDS = 180
STARTED = time.monotonic()


def say(step):
    print(f"{time.monotonic() - STARTED:6.1f} s  {step}", flush=True)


def run(*command, timeout=TIMEOUT_SECONDS, **options):
    """Returns the output of a command that must succeed."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=timeout, **options)
    assert done.returncode == 0, f"{done.stderr}{done.stdout}failed: {command}"
    return done.stdout


def shell(script, *arguments, **options):
    return run("bash", "-euo", "pipefail", "-c", script, "bash", *arguments, **options)


def until(action):
    """Repeats an action until it no longer fails."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            return action()
        except (AssertionError, OSError):
            if time.monotonic() > deadline:
                raise
        time.sleep(0.2)


def is_isolated():
    return "MAILROOK_SANDBOX" in os.environ


def isolate(parent=None):
    """Reruns the script in an empty directory, with no way to any other host.

    Its processes, mounts, networks and files disappear when it exits.
    """
    if not is_isolated():
        unshare = "unshare --mount --net --pid --fork --kill-child --mount-proc".split()
        # As PID 1, the shell reaps orphans.
        init = ["bash", "-c", '"$@"; exit', "bash"]
        script = [sys.executable, "-B", Path(sys.argv[0]).resolve(), PROGRAM]
        with tempfile.TemporaryDirectory(dir=parent) as work:
            # Without the caller's proxies, Docker contexts and Kubernetes credentials.
            environment = {"PATH": os.environ["PATH"], "HOME": work, "MAILROOK_SANDBOX": "1"}
            sys.exit(subprocess.call(unshare + init + script, cwd=work, env=environment))
    os.umask(0o022)
    shell("""
        ip link set lo up
        echo nameserver 127.0.0.1 >resolv.conf
        mount --bind resolv.conf /etc/resolv.conf
        mount -t tmpfs tmpfs /run
    """)


def private_libraries():
    """Returns the libraries that a development build loads from outside the system's paths."""
    paths = [word for word in run("ldd", PROGRAM).split() if word.startswith("/")]
    return [Path(path) for path in paths if not path.startswith(("/lib", "/usr/lib"))]


def create_certificate():
    """Creates tls.crt and tls.key in the current directory."""
    shell("""
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=test \
            -addext 'subjectAltName=DNS:*.example.test,IP:127.0.0.1' \
            -addext basicConstraints=CA:FALSE -keyout tls.key -out tls.crt
    """)
