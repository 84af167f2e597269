"""A milter that does all that a milter may do, over Sendmail's libmilter. Arguments: its socket."""

import sys

import Milter


class Everything(Milter.Base):
    @Milter.noreply
    def connect(self, name, family, address):
        self.heard = ["%s %s" % (name, address[0])]
        return Milter.CONTINUE

    def hello(self, name):
        self.heard.append(name)
        return Milter.CONTINUE

    def envfrom(self, path, *parameters):
        self.heard = self.heard[:2]
        self.heard.append(" ".join([path, *parameters]))
        return Milter.CONTINUE

    def envrcpt(self, path, *parameters):
        if path == "<refused@d.test>":
            self.setreply("550", "5.7.1", "not", "100%% welcome")
            return Milter.REJECT
        self.heard.append(path)
        return Milter.CONTINUE

    @Milter.noreply
    def header(self, name, value):
        self.heard.append("%s=%s" % (name, value if len(value) < 100 else len(value)))
        return Milter.CONTINUE

    def body(self, chunk):
        self.heard.append("%d" % len(chunk))
        return Milter.CONTINUE

    def eom(self):
        self.addheader("X-Heard", "; ".join(self.heard).replace("\n", "/"))
        self.addheader("X-Id", self.getsymval("i"), 1)
        self.chgheader("Subject", 1, "changed")
        self.chgheader("X-Gone", 1, None)
        self.replacebody("new body\r\n")
        self.addrcpt("<more@d.test>")
        self.addrcpt("<quiet@d.test>", "NOTIFY=NEVER")
        self.delrcpt("<c@d.test>")
        self.chgfrom("<>")
        self.quarantine("odd")
        return Milter.CONTINUE


Milter.factory = Everything
Milter.set_flags(0x1FF & ~0x100)
Milter.runmilter("everything", sys.argv[1], 60)
