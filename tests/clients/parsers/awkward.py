"""Messages whose envelope or structure is easy to get wrong."""

import base64


def message(subject, content, sender="Ann <ann@example.org>"):
    return f"From: {sender}\nSubject: {subject}\nMIME-Version: 1.0\n{content}"


def multipart(subtype, *parts):
    body = "".join(f"--{subtype}\n{part}\n" for part in parts)
    header = f"Content-Type: multipart/{subtype}; boundary={subtype}\n"
    return f"{header}\npreamble\n{body}--{subtype}--\nepilogue\n"


def attachment(parameters):
    return (
        f"Content-Type: application/pdf\nContent-Disposition: attachment;\n {parameters}\n"
        "Content-Transfer-Encoding: base64\n\nJVBERgD/DQo=\n"
    )


def attached(inner):
    return f"Content-Type: message/rfc822\n\n{inner}"


TEXT = "Content-Type: text/plain; charset=utf-8\nContent-Transfer-Encoding: 8bit\n\nGrüße\n"
INTERNATIONAL = message("Grüße aus 東京", TEXT, "Jörg <jörg@example.org>")
FILE_NAMES = [
    "filename*=UTF-8''M%C3%A4rz.pdf",
    "filename*=iso-8859-1'de'M%E4rz.pdf",
    "filename*=UTF-8''l%27%C3%A9t%C3%A9%20d%27Ann%20100%25.pdf",
    "filename*0*=UTF-8''%E8%A6%8B; filename*1*=%E7%A9%8D; filename*2=.pdf",
    'filename*0="two "; filename*1="sections.pdf"',
    'filename="=?UTF-8?B?TcOkcnoucGRm?="',
    'filename="März.pdf"',
    r'filename="a \"b\" (c); {3}.pdf"',
]

TEXTS = [
    *(message("file name", multipart("mixed", TEXT, attachment(name))) for name in FILE_NAMES),
    message("name in the type", "Content-Type: image/png; name*=utf-8''%F0%9F%99%82.png\n\nx\n"),
    INTERNATIONAL,
    message('"Grüße" \\ 東京', TEXT, r'"Jörg \"J\" Müller" <j@example.org>'),
    message("Grüße " * 400 + "end", TEXT),
    message("NIL", TEXT, "NIL <nil@example.org>"),
    message('"quotes" \\ (and) {5}', TEXT, r'"Doe, \"J\"" <j@example.org>'),
    message(
        "=?iso-8859-1?Q?Gr=FC?=\n =?utf-8?B?w59l?= folded\n twice",
        TEXT,
        "=?utf-8?Q?J=C3=B6rg?= <j@example.org>",
    ),
    message(
        "",
        "To: undisclosed-recipients:;\nCc: team: a@example.org, b@example.org;\n\nx\n",
        "bare@example.org",
    ),
    message("no body", ""),
    message("no final line break", "\nx"),
    message("empty parts", multipart("mixed", "\n", "Content-Type: application/zip\n\n", TEXT)),
    message(
        "extension data",
        f"Content-Language: en, de\nContent-Location: a.txt\nContent-MD5: eA==\n{TEXT}",
    ),
    message(
        "digest", multipart("digest", "\n" + message("one", TEXT), "\n" + message("two", TEXT))
    ),
    message("only a message", attached(message("inner", TEXT))),
    message(
        "nested",
        multipart(
            "mixed", attached(message("inner", multipart("related", attached(INTERNATIONAL))))
        ),
    ),
    message(
        "no closing delimiter",
        "Content-Type: multipart/mixed; boundary=b\n\n--b\n\none\n--b\n\ntwo",
    ),
    message(
        "bounce",
        multipart(
            "report",
            TEXT,
            "Content-Type: message/delivery-status\n\n"
            "Reporting-MTA: dns; example.org\n\nStatus: 5.1.1\n",
            "Content-Type: text/rfc822-headers\n\nSubject: returned\n",
        ),
    ),
    message(
        "international bounce",
        multipart(
            "report",
            "Content-Type: message/global-delivery-status\n\nReporting-MTA: dns; example.org\n",
            f"Content-Type: message/global\nContent-Transfer-Encoding: 8bit\n\n{INTERNATIONAL}",
        ),
    ),
    message(
        "journal report",
        multipart(
            "mixed",
            "Content-Type: message/global\nContent-Transfer-Encoding: base64\n\n"
            + base64.encodebytes(INTERNATIONAL.encode()).decode(),
        ),
    ),
]

MESSAGES = [text.replace("\n", "\r\n").encode() for text in TEXTS]
