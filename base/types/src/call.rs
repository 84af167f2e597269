//! Typed calls: a request paired with the type of its reply.
//!
//! On the wire, requests and replies are two enums, and nothing ties a variant of one to a variant
//! of the other. [`calls!`](crate::calls) declares each pair once, beside the enums. Callers get
//! the reply's contents, and [`ReplyDecoder::decode`] is the only code that handles a mismatch.

use thiserror::Error;

/// A `Request` whose `Reply` contains a `T`. Declared with [`calls!`](crate::calls).
#[must_use = "a call does nothing until a client sends it"]
pub struct Call<Request, Reply, T> {
    /// Request to send.
    pub request: Request,
    /// Decoder for the reply to [`Call::request`].
    pub decoder: ReplyDecoder<Reply, T>,
}

/// Extracts the result of one kind of call from a reply.
pub struct ReplyDecoder<Reply, T> {
    call: &'static str,
    extract: fn(Reply) -> Option<T>,
}

/// A reply whose kind does not match its request: a bug, or a peer of an incompatible version.
/// Does not quote the reply, which may contain keys or mail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("unexpected reply to {call}")]
pub struct UnexpectedReply {
    call: &'static str,
}

impl<Reply, T> ReplyDecoder<Reply, T> {
    /// Creates the decoder of the call named `call`; `extract` returns `None` for a mismatch.
    pub const fn new(call: &'static str, extract: fn(Reply) -> Option<T>) -> Self {
        Self { call, extract }
    }

    /// Returns the result that `reply` contains.
    pub fn decode(self, reply: Reply) -> Result<T, UnexpectedReply> {
        (self.extract)(reply).ok_or(UnexpectedReply { call: self.call })
    }
}

// Derived implementations would require `Reply: Copy` and `T: Copy`.
impl<Reply, T> Clone for ReplyDecoder<Reply, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Reply, T> Copy for ReplyDecoder<Reply, T> {}

impl<Request: Clone, Reply, T> Clone for Call<Request, Reply, T> {
    fn clone(&self) -> Self {
        Self { request: self.request.clone(), decoder: self.decoder }
    }
}

/// Declares functions that return a [`Call`]. Each body has the request, then a match
/// arm for every reply that the request can get.
///
/// ```text
/// calls! {
///     MetaQuery => MetaAnswer;
///
///     /// Looks up an account by ID.
///     pub fn account_by_id(id: AccountId) -> Option<Box<AccountRecord>> {
///         MetaQuery::AccountById(id);
///         MetaAnswer::Account(record) => record,
///     }
/// }
/// ```
#[macro_export]
macro_rules! calls {
    (
        $request_type:ty => $reply_type:ty;
        $(
            $(#[$attribute:meta])*
            $visibility:vis fn $name:ident($($argument:ident: $argument_type:ty),* $(,)?) -> $output:ty {
                $request:expr;
                $($pattern:pat $(if $guard:expr)? => $result:expr),+ $(,)?
            }
        )*
    ) => {
        $(
            $(#[$attribute])*
            $visibility fn $name(
                $($argument: $argument_type),*
            ) -> $crate::Call<$request_type, $reply_type, $output> {
                // The last arm is unreachable if the call accepts every reply.
                #[allow(unreachable_patterns)]
                fn extract(reply: $reply_type) -> Option<$output> {
                    match reply {
                        $($pattern $(if $guard)? => Some($result),)+
                        _ => None,
                    }
                }
                $crate::Call {
                    request: $request,
                    decoder: $crate::ReplyDecoder::new(stringify!($name), extract),
                }
            }
        )*
    };
}

#[cfg(test)]
mod tests {
    enum Reply {
        Length(usize),
        Secret(&'static str),
    }

    calls! {
        String => Reply;

        fn length(name: &str) -> usize {
            format!("length of {name}");
            Reply::Length(length) => length,
        }

        fn secret() -> &'static str {
            "secret".to_owned();
            Reply::Secret(secret) => secret,
        }
    }

    #[test]
    fn call_carries_its_request_and_decodes_the_matching_reply() {
        let call = length("inbox");
        assert_eq!(call.request, "length of inbox");
        assert_eq!(call.decoder.decode(Reply::Length(5)), Ok(5));
        assert_eq!(secret().decoder.decode(Reply::Secret("key")), Ok("key"));
    }

    #[test]
    fn mismatch_names_the_call_and_does_not_quote_the_reply() {
        let error = length("inbox").decoder.decode(Reply::Secret("key"));
        assert_eq!(error.unwrap_err().to_string(), "unexpected reply to length");
    }
}
