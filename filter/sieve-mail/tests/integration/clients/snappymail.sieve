require ["fileinto","imap4flags","vacation","regex"];

# This is SnappyMail sieve script.
# Please don't change anything here.
# RAINLOOP:SIEVE

/*
BEGIN:FILTER:1
BEGIN:HEADER
eyJJRCI6IjEiLCJFbmFibGVkIjpmYWxzZSwiTmFtZSI6Ik9mZiJ9
END:HEADER
*/
/* @Filter is disabled
if header :contains ["Subject"] "Invoice"
{
    discard;
}
*/
/* END:FILTER */

/*
BEGIN:FILTER:2
BEGIN:HEADER
eyJJRCI6IjIiLCJFbmFibGVkIjp0cnVlLCJOYW1lIjoiQmlsbHMifQ==
END:HEADER
*/
if allof(
    header :contains ["From"] "example.net",
    header :regex ["Subject"] "[[:digit:]]{2}"
)
{
    addflag "\\Seen";
    fileinto "Bills";
    vacation :days 1 :addresses ["alice@example.org"] :subject "Received" "Thank you.";
    stop;
}
/* END:FILTER */
