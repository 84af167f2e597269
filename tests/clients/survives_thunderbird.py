"""Thunderbird without a screen, for as long as $WORK/stop is not there: keeps INBOX with all bodies, and has what came marked as
read. What it has goes to $WORK/seen, a subject a line. Whatever it would show its user as an error ends it.

2026-11-23: 153 ESR looks for new mail in IDLE and by its second connection, downloads bodies by itself a while later, and takes
`localhost` for the IPv4 address."""
import os
import time

import thunderbird

ENDS_WITHIN = 40  # after the last message or body that came
folder = os.environ["WORK"]
os.environ["MOZ_LOG"] = "IMAP:3"

# What a user would be shown is kept; then the account is made, as its assistant makes one.
BEGIN = """
// Each script has its own globals, but all share MailServices.
MailServices.shown = [];
MailServices.mailSession.addUserFeedbackListener({
    onAlert(text) { MailServices.shown.push(text); return true; },
    onCertError() { MailServices.shown.push("certificate"); },
    QueryInterface: ChromeUtils.generateQI(["nsIMsgUserFeedbackListener"]),
});
MailServices.mailSession.alertUser("an error", null, true);
if (MailServices.shown.pop() !== "an error") throw new Error("errors are not seen");
const load = name => ChromeUtils.importESModule(`resource:///modules/accountcreation/${name}.sys.mjs`)[name];
const [port, username, password] = arguments;
const config = new (load("AccountConfig"))();
const access = { hostname: "localhost", username, password, socketType: Ci.nsMsgSocketType.plain, auth: Ci.nsMsgAuthMethod.passwordCleartext };
Object.assign(config.incoming, access, { type: "imap", port: Number(port), checkInterval: 1 });
Object.assign(config.outgoing, access, { type: "smtp", port: 587 });
Object.assign(config.identity, { realname: "A user", emailAddress: username });
config.rememberPassword = true;
const account = await load("CreateInBackend").createAccountInBackend(config);
// As when its user opens INBOX.
const inbox = account.incomingServer.rootFolder.getFolderWithFlags(Ci.nsMsgFolderFlags.Inbox).QueryInterface(Ci.nsIMsgImapMailFolder);
const result = await new Promise(resolve => inbox.updateFolderWithListener(null, { OnStartRunningUrl() {}, OnStopRunningUrl: (_, code) => resolve(code) }));
if (result !== Cr.NS_OK) throw new Error(`INBOX does not open: ${result}`);
"""

LOOK = """
const server = MailServices.accounts.defaultAccount.incomingServer;
const inbox = server.rootFolder.getFolderWithFlags(Ci.nsMsgFolderFlags.Inbox);
const messages = [...inbox.messages];
const unread = messages.filter(message => !message.isRead);
if (unread.length) inbox.markMessagesRead(unread, true);
const isHere = message => Boolean(message.flags & Ci.nsMsgMessageFlags.Offline);
return { subjects: messages.map(message => message.subject), bodies: messages.filter(isHere).length, unread: unread.length, shown: MailServices.shown };
"""

# What a user does who wants everything at hand.
ASK = """
const NS_MSG_FOLDER_BUSY = 0x8055000a;
const server = MailServices.accounts.defaultAccount.incomingServer;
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
    open(f"{folder}/ready", "wb").close()
    looked = {}

    def look():
        looked.update(marionette.run(LOOK))
        assert looked["shown"] == [], looked["shown"]

    while not os.path.exists(f"{folder}/stop"):
        time.sleep(0.5)
        look()
    assert looked["subjects"], "no mail has come unasked"
    progressed, before = time.monotonic(), None
    while time.monotonic() - progressed < ENDS_WITHIN:
        marionette.run(ASK)
        time.sleep(2)
        look()
        complete = looked["bodies"] == len(looked["subjects"]) and not looked["unread"]
        if complete and before == looked:
            break
        if before != looked:
            progressed = time.monotonic()
        before = dict(looked)
    assert looked["bodies"] == len(looked["subjects"]), (looked["bodies"], len(looked["subjects"]))
# It shows no error for a response that it cannot parse.
with open(f"{folder}/thunderbird", encoding="utf-8", errors="replace") as file:
    log = list(file)
assert any("SendData" in line for line in log), "the IMAP log is missing"
assert not (unparsed := [line for line in log if "Syntax Error" in line]), unparsed[:4]
with open(f"{folder}/seen", "w", encoding="utf-8") as file:
    file.writelines(f"{subject}\n" for subject in looked["subjects"])
