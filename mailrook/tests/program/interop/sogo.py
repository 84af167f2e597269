"""SOGo serves mail, filters, sharing, invitations and ActiveSync, while a leader is killed."""

import time
import unittest

import internet
import machine
import manual
import sogo_site
from internet import CAROL, compose, parse, send
from machine import run, wait_for
from sogo_client import CLIENT_ADDRESS, User
from sogo_site import PAGE, PASSWORD, PEOPLE, SOGO

ALICE, BOB, DAVE, ERIN = ADDRESSES = [f"{name}@example.org" for name in PEOPLE]
SALES, HOME = "sales@example.org", "home@example.net"
READ = {"userCanViewFolder": True, "userCanReadMails": True}


def shared(folder: str) -> str:
    """Returns the path of one of Alice's folders for other users."""
    return f"folderOther_SP_Users/folderalice_A_example_D_org/folder{folder}"


class Sogo(unittest.TestCase):
    """Each test goes on from what `setUpClass` did at the leader that it then killed."""

    @classmethod
    def setUpClass(cls) -> None:
        sogo_site.start_network()
        sogo_site.start_slapd()
        cluster = sogo_site.Cluster()
        sogo_site.start_sogo()
        leader = cluster.leader()
        cluster.move_virtual_ip(leader)

        cls.alice, cls.bob, cls.dave, cls.erin = (User(user, PASSWORD) for user in ADDRESSES)
        for name in ("Offers", "Public", "Trips"):
            cls.alice.call("Mail/0/createFolder", {"name": name})
        cls.alice.share("Mail/0/folderOffers", SALES, READ)
        cls.save_filters("Back on Monday.")
        cls.folder_ids = cls.alice.sync_folders()
        cls.bob.send(ALICE, "Offer 1")
        wait_for("the offer", lambda: cls.alice.subjects("folderOffers"))

        cluster.kill(leader)
        cluster.move_virtual_ip(next(iter(cluster.nodes)))

    @classmethod
    def save_filters(cls, vacation: str) -> None:
        rule = {
            "name": "Offers",
            "active": 1,
            "match": "all",
            "rules": [{"field": "subject", "operator": "contains", "value": "Offer"}],
            "actions": [{"method": "fileinto", "argument": "Offers"}, {"method": "stop"}],
        }
        defaults = {
            "SOGoSieveFilters": [rule],
            "Forward": {"enabled": 1, "forwardAddress": [HOME, "a typo", ERIN], "keepCopy": 1},
            "Vacation": {
                "enabled": 1,
                "autoReplyText": vacation,
                "autoReplyEmailAddresses": [ALICE],
                "daysBetweenResponse": 7,
            },
        }
        cls.alice.call("Preferences/save", {"defaults": defaults})

    def test_mail_is_read_and_sent(self) -> None:
        send(compose(CAROL, BOB, "Lunch"))
        [message] = wait_for(
            "the message", lambda: [of for of in self.bob.messages() if of["subject"] == "Lunch"]
        )
        self.assertIn("See you at noon.", str(message["parts"]))
        self.bob.send(CAROL, "Gladly")
        self.assertEqual(internet.signers(internet.wait_for_mail(CAROL, "Gladly")), {"example.org"})
        self.assertCountEqual(self.bob.subjects("folderSent"), ["Offer 1", "Gladly"])

    def test_filters_survive_a_second_save_and_skip_the_forbidden_forward(self) -> None:
        self.save_filters("Back on Friday.")
        send(compose(CAROL, ALICE, "Question"))
        self.assertIn(b"Back on Friday.", internet.wait_for_mail(CAROL, "Question").content)
        wait_for("the forward", lambda: "Question" in self.erin.subjects())
        self.assertIn("Question", self.alice.subjects())
        self.assertNotIn(HOME, run("mailrook", "queue", "list", "--json"))
        self.assertEqual(internet.received(HOME), [])

    def test_folders_are_shared_with_a_group_a_user_and_anyone(self) -> None:
        self.assertEqual(self.dave.subjects(shared("Offers")), ["Offer 1"])
        self.assertNotIn("Offers", str(self.bob.call("Mail/0/view")))
        self.alice.share("Mail/0/folderOffers", BOB, READ)
        self.assertEqual(self.bob.subjects(shared("Offers")), ["Offer 1"])
        # The dialog shows the rights of both, or else its next save would clear them.
        listed = self.alice.call("Mail/0/folderOffers/acls")["users"].values()
        grantees = [of["uid"] for of in listed if of["uid"] != "anyone"]
        self.assertCountEqual(grantees, [BOB, f"@{SALES}"])
        for grantee in grantees:
            rights = self.alice.call(f"Mail/0/folderOffers/userRights?uid={grantee}")
            self.assertTrue(rights["userCanReadMails"], grantee)
            self.alice.call(
                "Mail/0/folderOffers/saveUserRights", [{"uid": grantee, "rights": READ}]
            )
            self.alice.call(f"Mail/0/folderOffers/removeUserFromAcls?uid={grantee}")
        self.assertEqual(list(self.alice.call("Mail/0/folderOffers/acls")["users"]), ["anyone"])
        self.alice.share("Mail/0/folderPublic", "anyone", READ)
        wait_for("the public folder", lambda: "Public" in str(self.erin.call("Mail/0/view")))

    def test_delegate_invites_under_his_own_hold_and_lockout(self) -> None:
        def invite(delegate: User, name: str) -> None:
            attendee = f"ATTENDEE;PARTSTAT=NEEDS-ACTION;RSVP=TRUE:mailto:{CAROL}"
            lines = [f"ORGANIZER:mailto:{ALICE}", attendee]
            delegate.add_event(ALICE, name, time.time() + 86400, lines)

        rights = {"Public": "Modifier", "canCreateObjects": True}
        self.alice.share("Calendar/personal", BOB, rights)
        invite(self.bob, "Ungranted")
        run("sh", "-ec", manual.code(PAGE, "send-as add"))
        invite(self.bob, "Granted")
        invitation = internet.wait_for_mail(CAROL, "Granted")
        self.assertIn(ALICE, parse(invitation.content)["From"])
        self.assertIn(b"METHOD:REQUEST", invitation.content)

        run("mailrook", "queue", "hold", "--account", BOB, "--ongoing")
        invite(self.bob, "Held")
        list_held = ["mailrook", "queue", "list", "--json", "--account", BOB, "--state", "held"]
        wait_for("the held job", lambda: CAROL in run(*list_held))
        self.assertEqual(internet.received(CAROL, "Held"), [])
        run("mailrook", "queue", "release", "--account", BOB, "--ongoing")
        internet.wait_for_mail(CAROL, "Held")

        # Status 3 reports that the killed node could not be asked to end its sessions.
        run("sh", "-c", f"mailrook account lockout {BOB} --yes; [ $? = 3 ]")
        invite(self.bob, "Locked")
        run("mailrook", "account", "enable", BOB)
        run("mailrook", "queue", "release", "--account", BOB, "--ongoing")
        invite(self.bob, "Unlocked")
        internet.wait_for_mail(CAROL, "Unlocked")
        for refused in ("Ungranted", "Locked"):
            self.assertEqual(internet.received(CAROL, refused), [])

    def test_reminder_arrives(self) -> None:
        alarm = ["ACTION:EMAIL", "TRIGGER:-PT10M", f"ATTENDEE:mailto:{DAVE}"]
        lines = ["BEGIN:VALARM", *alarm, "END:VALARM"]
        # SOGo schedules only future alarms, and sends those that were due by the last full minute.
        due = (time.time() + 70) // 60 * 60
        self.dave.add_event(DAVE, "Dentist", due + 600, lines)
        time.sleep(max(0, due + 1 - time.time()))
        user, *command = manual.code(PAGE, "sogo-ealarms-notify").split()[5:]
        run(*command, user=user, group=user)
        wait_for("the reminder", lambda: any("Dentist" in of for of in self.dave.subjects()))

    def test_renamed_folder_keeps_its_activesync_id(self) -> None:
        self.alice.call("Mail/0/folderTrips/save", {"name": "Journeys"})
        self.assertEqual(self.alice.sync_folders().get("Journeys"), self.folder_ids["Trips"])

    def test_account_show_names_the_browser_and_sogo(self) -> None:
        self.dave.subjects()
        wait_for("the login", lambda: CLIENT_ADDRESS in run("mailrook", "account", "show", DAVE))
        self.assertIn(SOGO, run("mailrook", "account", "show", DAVE))


machine.main()
