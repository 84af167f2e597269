"""Thunderbird without a screen, driven by Marionette, its remote protocol:
https://firefox-source-docs.mozilla.org/testing/marionette/. Its port is fixed, so it needs a network of its own."""
import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import time

PORT = 2828
STARTS_WITHIN = 60

PREFERENCES = f"""
user_pref("marionette.port", {PORT});
user_pref("mail.provider.suppress_dialog_on_startup", true);
user_pref("mail.shell.checkDefaultClient", false);
user_pref("app.update.auto", false);
user_pref("datareporting.policy.dataSubmissionEnabled", false);
"""

IMPORT = 'const { MailServices } = ChromeUtils.importESModule("resource:///modules/MailServices.sys.mjs");'


class Marionette:
    """A message is its length, a colon and JSON."""

    def __init__(self):
        begun = time.monotonic()
        while True:
            try:
                self.socket = socket.create_connection(("127.0.0.1", PORT), 5)
                break
            except OSError:
                assert time.monotonic() - begun < STARTS_WITHIN, "Thunderbird does not start"
                time.sleep(0.2)
        self.socket.settimeout(60)
        self.file, self.number = self.socket.makefile("rb"), 0
        self.read()
        self.call("WebDriver:NewSession", {"capabilities": {}})
        self.call("Marionette:SetContext", {"value": "chrome"})

    def read(self):
        length = b""
        while (byte := self.file.read(1)) != b":":
            assert byte, "Thunderbird is gone"
            length += byte
        return json.loads(self.file.read(int(length)))

    def call(self, name, arguments):
        self.number += 1
        octets = json.dumps([0, self.number, name, arguments]).encode()
        self.socket.sendall(b"%d:%s" % (len(octets), octets))
        _, _, error, result = self.read()
        assert not error, error
        return result

    def run(self, script, *arguments):
        promise = f"(async function () {{ {IMPORT} {script} }}).apply(null, arguments)"
        script = f"const done = arguments[arguments.length - 1]; {promise}.then(value => done({{ value }}), error => done({{ error: String(error) }}));"
        result = self.call("WebDriver:ExecuteAsyncScript", {"script": script, "args": list(arguments)})["value"]
        assert "error" not in result, result
        return result.get("value")


@contextlib.contextmanager
def started(folder):
    """Runs Thunderbird with a new profile in this folder."""
    # So that Thunderbird ends with the script, whatever ends it.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    profile = f"{folder}/profile"
    os.mkdir(profile)
    with open(f"{profile}/user.js", "w", encoding="utf-8") as file:
        file.write(PREFERENCES)
    command = ["thunderbird", "--headless", "--no-remote", "--marionette", "--remote-allow-system-access", "--profile", profile]
    with open(f"{folder}/thunderbird", "wb") as log:
        process = subprocess.Popen(command, env=os.environ | {"HOME": folder}, stdout=log, stderr=log)
    try:
        yield Marionette()
    finally:
        process.kill()
        process.wait()
