//! Body (RFC 5173) and MIME parts (RFC 5703).

use super::*;

const MULTIPART: &str = "\
Content-Type: multipart/mixed; boundary=b\r
\r
prologue\r
--b\r
Content-Type: text/plain; charset=iso-8859-1\r
Content-Transfer-Encoding: quoted-printable\r
\r
caf=E9 noir\r
--b\r
Content-Type: text/html\r
\r
<p>two <b>words</b></p>\r
--b\r
Content-Type: message/rfc822\r
\r
From: in@example.net\r
\r
inner\r
--b\r
Content-Type: application/pdf; name=\"=?utf-8?q?b=C3=A9?=\"\r
Content-Disposition: attachment; filename*=utf-8''a%C3%A9.pdf\r
Content-Transfer-Encoding: base64\r
\r
c2VjcmV0\r
--b--\r
epilogue";

#[test]
fn body_transforms_select_and_decode() {
    assert_all(
        MULTIPART,
        r#"body "café noir"
        body :text :contains "two words"
        body :contains "inner"
        not body :contains ["<b>", "secret", "prologue", "From"]
        body :raw :contains "caf=E9"
        not body :raw :contains "multipart"
        body :content "text/html" :contains "<b>"
        body :content ["image", "APPLICATION"] "secret"
        body :content "" "secret"
        not body :content ["text/", "/html", "tex"] :contains ""
        body :content "multipart" "prologue"
        body :content "multipart" "epilogue"
        not body :content "multipart" :contains ["--b", "noir"]
        body :content "message/rfc822" :contains "From: in"
        not body :content "message" :contains "inner""#,
    );
}

#[test]
fn missing_body_differs_from_an_empty_one() {
    assert_all("A: b\r\n", r#"not anyof(body :contains "", body :raw :contains "")"#);
    assert_all("A: b\n\n", r#"allof(body "", body :raw "")"#);
}

#[test]
fn mime_options_read_types_and_parameters() {
    assert_all(
        MULTIPART,
        r#"header :mime :type "content-type" "multipart"
        not header :mime :subtype "content-type" "pdf"
        header :mime :anychild :contenttype "content-type" "application/pdf"
        header :mime :anychild :type "content-disposition" "attachment"
        header :mime :anychild :param ["x", "FILENAME"] "content-disposition" "aé.pdf"
        header :mime :anychild :param "name" "content-type" "bé"
        header :mime :anychild :count "eq" "content-type" "5"
        address :mime :anychild :domain "from" "example.net"
        exists :mime :anychild "content-disposition"
        not exists :mime "content-disposition""#,
    );
}

#[test]
fn loops_visit_parts_depth_first() {
    for (body, visited) in [
        (
            r#"if header :mime :subtype :matches "content-type" "*" { set "a" "${a} ${1}"; }"#,
            " mixed plain html rfc822 pdf",
        ),
        (r#"set "a" "${a}("; foreverypart { set "a" "${a}x"; }"#, "(xxxxx(((x(("),
        (r#"set "a" "${a}("; foreverypart { set "a" "${a}x"; break; }"#, "(x(((x(("),
        (r#"set "a" "${a}("; foreverypart { set "a" "${a}x"; break :name "outer"; }"#, "(x"),
        (r#"if exists "content-disposition" { set "a" "top-level only"; }"#, ""),
        (r#"extracttext :upperfirst :first 4 "t"; set "a" "${a}${t}|";"#, "|Café|Two ||Inne|Secr|"),
    ] {
        let script =
            script(&format!(r#"foreverypart :name "outer" {{ {body} }} fileinto "${{a}}";"#));
        assert_eq!(summary(&outcome_with(&script, MULTIPART, |_| {})), visited, "{body}");
    }
}
