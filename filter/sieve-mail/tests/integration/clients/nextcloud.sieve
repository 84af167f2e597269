### Nextcloud Mail: Filters ### DON'T EDIT ###
require ["fileinto", "imap4flags"];
### Nextcloud Mail: Filters ### DON'T EDIT ###
### Nextcloud Mail: Vacation Responder ### DON'T EDIT ###
require "date";
require "relational";
require "vacation";
require "variables";
### Nextcloud Mail: Vacation Responder ### DON'T EDIT ###
require ["fileinto"];

### Nextcloud Mail: Vacation Responder ### DON'T EDIT ###
# DATA: {"version":1,"enabled":true,"start":"2026-12-23T23:00:00+00:00","subject":"Re: ${subject}"}
set "subject" "";
if header :matches "subject" "*" {
	set "subject" "${1}";
}
if allof(currentdate :value "ge" "iso8601" "2026-12-23T23:00:00Z", currentdate :value "le" "iso8601" "2026-12-24T00:00:00Z") {
	vacation :days 4 :subject "Re: ${subject}" :addresses ["alice@example.org"] "Away.
Back in \"January\".";
}
### Nextcloud Mail: Vacation Responder ### DON'T EDIT ###
### Nextcloud Mail: Filters ### DON'T EDIT ###
# FILTER: [{"name":"Bob","enable":true,"operator":"allof","priority":10}]
# Bob
if allof (address :is :all "From" ["bob@example.net"], header :contains "Subject" ["invoice"]) {
	addflag "$important";
	fileinto "People/Bob";
	stop;
}
### Nextcloud Mail: Filters ### DON'T EDIT ###
