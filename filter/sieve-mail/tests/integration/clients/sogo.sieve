require ["imap4flags","fileinto","body","regex","reject","vacation","date","relational","variables","enotify"];
if allof (address :contains ["to", "cc"] "alice", not header :matches "subject" "*[SPAM]*") {
    addflag "$label1";
    fileinto "INBOX/Work";
}
if anyof (body :text :contains "lottery", size :over 20480K) {
    reject "Not wanted.";
    stop;
}
if allof ( not exists ["list-help", "list-unsubscribe", "list-subscribe", "list-owner", "list-post", "list-archive", "list-id", "Mailing-List"], not header :comparator "i;ascii-casemap" :is "Precedence" ["list", "bulk", "junk"], not header :comparator "i;ascii-casemap" :matches "To" "Multiple recipients of*", currentdate :value "ge" "date" "2026-12-20", currentdate :value "le" "date" "2027-01-03" ) { if header :matches "Subject" "*" { set "subject" "${1}"; }
vacation :days 7 :subject "Away: ${subject}" :addresses ["alice@example.org"] text:
I am away.
.
;
}
notify :message "New mail" "mailto:phone@example.com";
redirect "home@example.com";
keep;
