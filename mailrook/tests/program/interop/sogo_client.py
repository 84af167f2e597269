"""SOGo as a browser, a calendar client and a phone use it."""

import base64
import http.client
import http.cookies
import json
import re
import ssl
import time

from machine import TIMEOUT_SECONDS

HOST = "sogo.example.org"
CLIENT_ADDRESS = "198.51.100.77"
# WBXML tokens of ActiveSync's code page FolderHierarchy (MS-ASWBXML §2.1.2.1.8), with content.
DISPLAY_NAME, SERVER_ID, DELETE, SYNC_KEY, FOLDER_SYNC = b"\x47", b"\x48", b"\x50", b"\x52", b"\x56"


class User:
    """A logged-in user."""

    def __init__(self, address: str, password: str) -> None:
        self.address, self.password = address, password
        self.cookies = http.cookies.SimpleCookie()
        self.sync_key = b"0"
        self.call("/SOGo/connect", {"userName": address.split("@")[0], "password": password})

    def request(self, method: str, path: str, body: bytes | None, headers: dict[str, str]) -> bytes:
        connection = http.client.HTTPSConnection(
            HOST,
            timeout=TIMEOUT_SECONDS,
            source_address=(CLIENT_ADDRESS, 0),
            context=ssl.create_default_context(),
        )
        connection.request(method, path, body, headers)
        with connection.getresponse() as response:
            content = response.read()
        assert response.status < 300, f"{method} {path}: {response.status} {content[:500]!r}"
        for cookie in response.headers.get_all("Set-Cookie", []):
            self.cookies.load(cookie.split(";")[0])
        return content

    def call(self, path: str, body: object = None):
        """Makes a request of the web interface. A relative path starts at the user's home."""
        headers = {
            "Content-Type": "application/json",
            "Cookie": "; ".join(f"{name}={cookie.value}" for name, cookie in self.cookies.items()),
        }
        if token := self.cookies.get("XSRF-TOKEN"):
            headers["X-XSRF-TOKEN"] = token.value
        if not path.startswith("/"):
            path = f"/SOGo/so/{self.address}/{path}"
        if body is None:
            return json.loads(self.request("GET", path, None, headers) or "null")
        return json.loads(self.request("POST", path, json.dumps(body).encode(), headers) or "null")

    def request_as_device(self, method: str, path: str, media_type: str, body: bytes) -> bytes:
        credentials = base64.b64encode(f"{self.address}:{self.password}".encode()).decode()
        headers = {
            "Authorization": f"Basic {credentials}",
            "Content-Type": media_type,
            "MS-ASProtocolVersion": "14.1",
        }
        return self.request(method, path, body, headers)

    def send(self, recipient: str, subject: str) -> None:
        draft = self.call("Mail/0/compose")
        message = {"from": self.address, "to": [recipient], "subject": subject, "text": "Hello."}
        self.call(f"Mail/0/folder{draft['mailboxPath']}/{draft['draftId']}/send", message)

    def messages(self, folder: str = "folderINBOX") -> list:
        """Opens each message of a folder."""
        listing = self.call(f"Mail/0/{folder}/view", {"sortingAttributes": {"sort": "arrival"}})
        return [self.call(f"Mail/0/{folder}/{uid}/view") for uid in listing.get("uids", [])]

    def subjects(self, folder: str = "folderINBOX") -> list[str]:
        return [message["subject"] for message in self.messages(folder)]

    def share(self, path: str, grantee: str, rights: dict[str, object]) -> None:
        if grantee != "anyone":
            self.call(f"{path}/addUserInAcls?uid={grantee}")
        self.call(f"{path}/saveUserRights", [{"uid": grantee, "rights": rights}])

    def add_event(self, owner: str, name: str, start: float, lines: list[str]) -> None:
        """Adds an event to a user's calendar by CalDAV."""
        stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(start))
        event = [f"UID:{name}", f"SUMMARY:{name}", f"DTSTAMP:{stamp}", f"DTSTART:{stamp}"]
        head = ["BEGIN:VCALENDAR", "VERSION:2.0", "PRODID:test", "BEGIN:VEVENT"]
        text = "\r\n".join([*head, *event, "DURATION:PT1H", *lines, "END:VEVENT", "END:VCALENDAR"])
        path = f"/SOGo/dav/{owner}/Calendar/personal/{name}.ics"
        self.request_as_device("PUT", path, "text/calendar", text.encode())

    def sync_folders(self) -> dict[str, str]:
        """Runs FolderSync, and returns the IDs of the added and changed folders by name."""
        preamble = b"\x03\x01\x6a\x00\x00\x07"
        body = preamble + FOLDER_SYNC + SYNC_KEY + b"\x03" + self.sync_key + b"\x00\x01\x01"
        query = f"Cmd=FolderSync&User={self.address}&DeviceId=phone1&DeviceType=Phone"
        path, media_type = f"/Microsoft-Server-ActiveSync?{query}", "application/vnd.ms-sync.wbxml"
        reply = self.request_as_device("POST", path, media_type, body)
        assert DELETE + SERVER_ID + b"\x03" not in reply, f"a folder is deleted: {reply!r}"

        def values(token: bytes) -> list[bytes]:
            return re.findall(token + b"\x03([^\x00]*)\x00", reply)

        [self.sync_key] = values(SYNC_KEY)
        folders = zip(values(DISPLAY_NAME), values(SERVER_ID), strict=True)
        return {name.decode(): server_id.decode() for name, server_id in folders}
