require ["body","copy","date","duplicate","editheader","enotify","fileinto","imap4flags","regex","reject","relational","subaddress","vacation","variables","comparator-i;ascii-numeric"];
set "boss" "carol@example.com";
# rule:[Disabled]
if false # allof (header :contains "subject" "invoice")
{
	discard;
	stop;
}
# rule:[Duplicates]
if allof (duplicate :handle "all" :seconds 3600)
{
	discard;
	stop;
}
# rule:[Invoices]
if anyof (header :regex "subject" "^(Re: )?Invoice [0-9]+$", body :text :contains "amount due")
{
	addflag "\\Flagged";
	addheader :last "X-Filed" "yes";
	fileinto "Büro/Rechnungen";
	redirect :copy "${boss}";
}
# rule:[Too large]
if allof (size :over 10M, not address :detail :is "to" "files")
{
	reject text:
Too large.
..and unexpected.
.
;
	stop;
}
# rule:[Urgent]
if allof (header :value "le" :comparator "i;ascii-numeric" "x-priority" "2")
{
	notify :importance "1" :message "Urgent mail" "mailto:phone@example.com";
}
# rule:[Out of Office]
if allof (currentdate :zone "+0100" :value "ge" "iso8601" "2026-12-20T00:00:00+01:00", currentdate :zone "+0100" :value "le" "iso8601" "2027-01-03T23:59:59+01:00")
{
	vacation :days 3 :addresses ["alice@example.org","a@example.org"] :subject "Abwesend" :from "Alice <alice@example.org>" text:
Ich bin im Urlaub.
.
;
}
