"""Runs a command under a systemd unit's system call filter and view of /proc, without capabilities.

Needs root, but no running systemd: unit_sandbox.py UNIT COMMAND...
"""

import ctypes
import errno
import os
import subprocess
import sys
from pathlib import Path

CLONE_NEWNS = 0x20000
PR_CAPBSET_DROP = 24
SCMP_ACT_ERRNO, SCMP_ACT_ALLOW = 0x50000, 0x7FFF0000

libc, seccomp = ctypes.CDLL(None), ctypes.CDLL("libseccomp.so.2")


def values(key):
    lines = Path(sys.argv[1]).read_text().splitlines()
    return [line.partition("=")[2] for line in lines if line.startswith(f"{key}=")]


def allowed_calls():
    listing = subprocess.run(
        ["systemd-analyze", "syscall-filter"], capture_output=True, text=True, check=True
    ).stdout
    blocks = [
        [line.strip() for line in block.splitlines() if "#" not in line]
        for block in listing.split("\n\n")
    ]
    groups = {block[0]: block[1:] for block in blocks if block}

    def expand(names):
        return {
            call
            for name in names
            for call in (expand(groups[name]) if name.startswith("@") else [name])
        }

    allowed = expand(["@default"])
    for value in values("SystemCallFilter"):
        calls = expand(value.lstrip("~").split())
        allowed = allowed - calls if value.startswith("~") else allowed | calls
    return allowed


def load_filter(calls):
    seccomp.seccomp_init.restype = ctypes.c_void_p
    refusal = SCMP_ACT_ERRNO | getattr(errno, values("SystemCallErrorNumber")[-1])
    context = ctypes.c_void_p(seccomp.seccomp_init(refusal))
    for call in calls:
        # A negative number is a call of another architecture.
        if (number := seccomp.seccomp_syscall_resolve_name(call.encode())) >= 0:
            assert seccomp.seccomp_rule_add(context, SCMP_ACT_ALLOW, number, 0) == 0, call
    # This also sets no_new_privs.
    assert seccomp.seccomp_load(context) == 0


calls = allowed_calls()
if libc.unshare(CLONE_NEWNS) != 0:
    sys.exit("cannot create a mount namespace")
subprocess.run(["mount", "--make-rprivate", "/"], check=True)
options = f"hidepid={values('ProtectProc')[-1]},subset={values('ProcSubset')[-1]}"
subprocess.run(["mount", "-t", "proc", "-o", options, "proc", "/proc"], check=True)
for capability in range(64):
    libc.prctl(PR_CAPBSET_DROP, capability, 0, 0, 0)
load_filter(calls)
os.execv(sys.argv[2], sys.argv[2:])
