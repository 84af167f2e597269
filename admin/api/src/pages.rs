//! Paging through the lists of the admin API.

use mailrook_types::{ReplyDecoder, UnexpectedReply};

use crate::{AdminCall, AdminReply, AdminRequest};

/// Position in a paged list whose pages are of type `T`. It performs no I/O: pass it to
/// [`AdminClient::next_page`](crate::AdminClient::next_page), or send its requests yourself.
///
/// A list whose replies have no cursor ends with an empty page. A call that is not paged has one
/// page.
pub struct Pages<T> {
    request: Option<AdminRequest>,
    decoder: ReplyDecoder<AdminReply, T>,
}

impl<T> Pages<T> {
    /// Starts at the page that `first` requests.
    pub fn new(first: AdminCall<T>) -> Pages<T> {
        Pages { request: Some(first.request), decoder: first.decoder }
    }

    /// Returns the request for the next page; `None` after the last page.
    pub fn request(&self) -> Option<&AdminRequest> {
        self.request.as_ref()
    }

    /// Decodes the reply to [`Pages::request`], and moves to the following page.
    pub fn accept(&mut self, reply: AdminReply) -> Result<T, UnexpectedReply> {
        self.request = following(self.request.take(), &reply);
        self.decoder.decode(reply)
    }
}

fn following(request: Option<AdminRequest>, reply: &AdminReply) -> Option<AdminRequest> {
    let mut request = request?;
    request.advance(reply.clone())?;
    Some(request)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::QuotaRequest;

    /// Passes a reply to `pages`, and returns the next request.
    fn step<T>(pages: &mut Pages<T>, reply: Value) -> Value {
        let reply = serde_json::from_value(reply).unwrap();
        pages.accept(reply).unwrap();
        json!(pages.request())
    }

    #[test]
    fn list_without_a_cursor_continues_after_its_last_record_until_a_page_is_empty() {
        let mut pages = Pages::new(AdminRequest::alias_list(None, None, None, Some(2)));
        let page = ["a@x.test", "b@x.test"].map(|alias| json!({"alias": alias, "targets": []}));
        let next = step(&mut pages, json!({"aliases": page}));
        assert_eq!((&next["after"], &next["limit"]), (&json!("b@x.test"), &json!(2)));
        assert_eq!(step(&mut pages, json!({"aliases": []})), Value::Null);
    }

    #[test]
    fn list_with_a_cursor_continues_after_an_empty_page() {
        let mut pages = Pages::new(QuotaRequest::usage(None, None, None, None));
        let page = |next: Value| json!({"quota_reply": {"usage": {"accounts": [], "next": next}}});
        assert_eq!(step(&mut pages, page(json!("b@x.test")))["after"], "b@x.test");
        assert_eq!(step(&mut pages, page(Value::Null)), Value::Null);
    }

    #[test]
    fn reply_of_another_kind_is_an_error_and_ends_the_list() {
        let mut pages = Pages::new(QuotaRequest::usage(None, None, None, None));
        let error = pages.accept(AdminReply::Done { done: true }).unwrap_err();
        assert!(error.to_string().ends_with("quota/usage"));
        assert_eq!(pages.request(), None);
    }
}
