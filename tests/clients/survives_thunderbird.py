"""Thunderbird without a screen, for as long as $WORK/stop is not there: keeps INBOX with all bodies, and has what came marked as
read. What it has goes to $WORK/seen, a subject a line. Whatever it would show its user as an error ends it.

2026-11-23: 153 ESR looks for new mail in IDLE and by its second connection, downloads bodies by itself a while later, and takes
`localhost` for the IPv4 address."""
import os
import time

import thunderbird

ENDS_WITHIN = 40  # after the last message or body that came
folder = os.environ["WORK"]

# What a user would be shown is kept; then the account is made, as its assistant makes one.
BEGIN = """
globalThis.shown = [];
MailServices.mailSession.addUserFeedbackListener({
    onAlert(text) { globalThis.shown.push(text); return true; },
    onCertError() { globalThis.shown.push("certificate"); },
    QueryInterface: ChromeUtils.generateQI(["nsIMsgUserFeedbackListener"]),
});
MailServices.mailSession.alertUser("an error", null, true);
if (globalThis.shown.pop() !== "an error") throw new Error("errors are not seen");
const [port, user, password] = arguments;
const login = Cc["@mozilla.org/login-manager/loginInfo;1"].createInstance(Ci.nsILoginInfo);
login.init("imap://localhost", null, "imap://localhost", user, password, "", "");
await Services.logins.addLoginAsync(login);
const server = MailServices.accounts.createIncomingServer(user, "localhost", "imap");
Object.assign(server, { port: Number(port), socketType: 0, authMethod: 3, doBiff: true, biffMinutes: 1 });
const account = MailServices.accounts.createAccount();
account.incomingServer = server;
server.performBiff(null);
"""

LOOK = """
const server = MailServices.accounts.accounts[0].incomingServer;
const inbox = server.rootFolder.getFolderWithFlags(Ci.nsMsgFolderFlags.Inbox);
const messages = [...inbox.messages];
const unread = messages.filter(message => !message.isRead);
if (unread.length) inbox.markMessagesRead(unread, true);
const isHere = message => Boolean(message.flags & Ci.nsMsgMessageFlags.Offline);
return { subjects: messages.map(message => message.subject), bodies: messages.filter(isHere).length, unread: unread.length, shown: globalThis.shown };
"""

# What a user does who wants everything at hand.
ASK = """
const NS_MSG_FOLDER_BUSY = 0x8055000a;
const server = MailServices.accounts.accounts[0].incomingServer;
const inbox = server.rootFolder.getFolderWithFlags(Ci.nsMsgFolderFlags.Inbox);
inbox.getNewMessages(null, null);
try {
    inbox.downloadAllForOffline(null, null);
} catch (error) {
    // It downloads already, by itself or since it was asked last.
    if (error.result !== NS_MSG_FOLDER_BUSY) throw error;
}
"""

with thunderbird.started(folder) as marionette:
    marionette.run(BEGIN, os.environ["IMAP"], os.environ["USER"], os.environ["PASSWORD"])
    looked = {}

    def look():
        looked.update(marionette.run(LOOK))
        assert not looked["shown"], looked["shown"]

    while not os.path.exists(f"{folder}/stop"):
        time.sleep(0.5)
        look()
    progressed, before = time.monotonic(), None
    while time.monotonic() - progressed < ENDS_WITHIN:
        marionette.run(ASK)
        time.sleep(2)
        look()
        # On a busy machine it may not have looked for mail yet.
        complete = 0 < looked["bodies"] == len(looked["subjects"]) and not looked["unread"]
        if complete and before == looked:
            break
        if before != looked:
            progressed = time.monotonic()
        before = dict(looked)
    assert looked["bodies"] == len(looked["subjects"]), (looked["bodies"], len(looked["subjects"]))
with open(f"{folder}/seen", "w", encoding="utf-8") as file:
    file.writelines(f"{subject}\n" for subject in looked["subjects"])
