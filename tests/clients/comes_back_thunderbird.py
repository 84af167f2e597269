"""Thunderbird as a new user has it: it finds its settings by the address alone (autoconfig), and waits for mail with its defaults,
until $WORK/stop is there. Its user presses "Get Messages" after five seconds without news. $WORK/seen gets
the subject of each message, and $WORK/successes the time at which it came."""
import os
import time

import thunderbird

folder = os.environ["WORK"]
ASKS_EVERY = 5

# The steps of its assistant, for a user who accepts the server's certificate.
BEGIN = """
const load = name => ChromeUtils.importESModule(`resource:///modules/accountcreation/${name}.sys.mjs`)[name];
const [address, password, host, pem] = arguments;
const domain = address.split("@")[1];
const certificates = Cc["@mozilla.org/security/x509certdb;1"].getService(Ci.nsIX509CertDB);
const certificate = certificates.constructX509FromBase64(pem.replace(/-----.*|\\s/g, ""));
const exceptions = Cc["@mozilla.org/security/certoverride;1"].getService(Ci.nsICertOverrideService);
exceptions.rememberValidityOverride(`autoconfig.${domain}`, 443, {}, certificate, true);
exceptions.rememberValidityOverride(host, 993, {}, certificate, true);
const config = await load("FetchConfig").fromISP(domain, address, new AbortController().signal);
load("AccountConfig").replaceVariables(config, "A user", address, password);
config.rememberPassword = true;
const account = await load("CreateInBackend").createAccountInBackend(config);
account.incomingServer.performBiff(null);
return [config.incoming, config.outgoing].map(server => [server.type, server.hostname, server.port, server.username]);
"""

INBOX = """
const server = MailServices.accounts.accounts.find(account => account.incomingServer.type == "imap").incomingServer;
const inbox = server.rootFolder.getFolderWithFlags(Ci.nsMsgFolderFlags.Inbox);
"""


def append(name, lines):
    with open(f"{folder}/{name}", "a", encoding="utf-8") as file:
        file.writelines(f"{line}\n" for line in lines)


with thunderbird.started(folder) as marionette:
    user, host = os.environ["USER"], os.environ["HOST"]
    with open(os.environ["CA"], encoding="ascii") as pem:
        found = marionette.run(BEGIN, user, os.environ["PASSWORD"], host, pem.read())
    assert found == [["imap", host, 993, user], ["smtp", host, 465, user]], found
    count, waits_since = 0, time.monotonic()
    while not os.path.exists(f"{folder}/stop"):
        new = marionette.run(INBOX + "return [...inbox?.messages ?? []].map(message => message.subject);")[count:]
        if new:
            count, waits_since = count + len(new), time.monotonic()
            append("seen", new)
            append("successes", [time.time()])
        elif time.monotonic() - waits_since > ASKS_EVERY:
            marionette.run(INBOX + "inbox?.getNewMessages(null, null);")
            waits_since = time.monotonic()
        time.sleep(0.3)
