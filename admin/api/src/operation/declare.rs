//! The macro that declares operations.

/// Declares a request enum whose variants are operations, and derives from it the table of
/// operations, the typed calls, and the inputs of access control and the audit log.
///
/// Each variant is followed by these entries, in this order. Expressions see the variant's fields
/// by reference.
///
/// | entry | value |
/// |---|---|
/// | `operation` | `read` or `write`, the name in JSON, and the [`Section`](crate::Section) |
/// | `call` | name and result type of the function that returns an [`AdminCall`](crate::AdminCall) |
/// | `reply` | a match arm for each possible reply; `top_level_reply` bypasses a group's reply enum |
///
/// These entries are optional:
///
/// | entry | value | default |
/// |---|---|---|
/// | `permission` | the [`Permission`](crate::Permission) that the caller needs | `Site`, the strictest |
/// | `targets` | every [`Target`](crate::Target) that the caller's grant must cover | the whole site |
/// | `audit` | true if the request may change something, or reads users' mail or scripts | true for `write` |
/// | `subject` | description for the log, never with a password, token or message | `None` |
/// | `log_name` | command name in the log and the audit log | the id, with `-` for `/` |
/// | `argument_permission` | permission and action name, if the arguments decide them | `None` |
/// | `audit_subject` | description for the audit log | `subject` |
/// | `series` | true if one command sends many requests, which share an audit entry | `false` |
/// | `deadline` | timeout; `None` for a request that reads all data | 60 s |
/// | `next_page` | a match arm that moves the cursor, and uses `?` on the last page | one page |
macro_rules! operations {
    // The top level, where the field `command` selects an operation or a group.
    ($(#[$doc:meta])* pub enum AdminRequest $operations:tt groups $groups:tt) => {
        operations!(@define $(#[$doc])* AdminRequest $operations $groups
            "command", "", "", std::convert::identity,
            $crate::AdminReply, "", reply => reply);
    };
    // A group, where the field `operation` selects an operation.
    (
        command: $command:literal => $variant:ident;
        $(#[$doc:meta])* pub enum $Request:ident $operations:tt
    ) => {
        operations!(@define $(#[$doc])* $Request $operations {}
            "operation", concat!($command, "/"), concat!($command, "-"),
            $crate::AdminRequest::$variant,
            $crate::AdminReply, "", reply => reply);
    };
    // A group with a reply enum of its own, inside one variant of `AdminReply`.
    (
        command: $command:literal => $variant:ident;
        replies: $Reply:ident in $outer:ident $outer_fields:tt => $inner:expr;
        $(#[$doc:meta])* pub enum $Request:ident $operations:tt
    ) => {
        operations!(@define $(#[$doc])* $Request $operations {}
            "operation", concat!($command, "/"), concat!($command, "-"),
            $crate::AdminRequest::$variant,
            $Reply, concat!(stringify!($outer), "::"),
            $crate::AdminReply::$outer $outer_fields => $inner);
    };

    (
        @define $(#[$doc:meta])* $Request:ident
        {$(
            $(#[$attribute:meta])*
            $Variant:ident
            $({ $($(#[$field_attribute:meta])* $field:ident: $Field:ty),* $(,)? })?
            $(($body:ident: $Body:ty))?
            => {
                operation: $mode:ident $name:literal in $section:ident;
                call: $call:ident -> $Output:ty;
                $level:ident: $($reply:ident $reply_fields:tt => $output:expr),+;
                $(permission: $permission:ident;)?
                $(targets: $targets:expr;)?
                $(audit: $audit:expr;)?
                $(subject: $subject:expr;)?
                $(log_name: $log_name:expr;)?
                $(argument_permission: $argument_permission:expr;)?
                $(audit_subject: $audit_subject:expr;)?
                $(series: $series:expr;)?
                $(deadline: $deadline:expr;)?
                $(next_page: $page:ident $page_fields:tt => $advance:expr;)?
            }
        )*}
        {$($(#[$group_doc:meta])* $Group:ident($GroupRequest:ty),)*}
        $tag:tt, $id_prefix:expr, $name_prefix:expr, $wrap:expr,
        $Reply:ty, $reply_prefix:expr, $outer:pat => $inner:expr
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        #[cfg_attr(test, derive(schemars::JsonSchema))]
        #[serde(tag = $tag, rename_all = "kebab-case", deny_unknown_fields)]
        pub enum $Request {
            $(
                $(#[$attribute])*
                #[serde(rename = $name)]
                $Variant $({ $($(#[$field_attribute])* $field: $Field),* })? $(($Body))?,
            )*
            $($(#[$group_doc])* $Group($GroupRequest),)*
        }

        #[allow(
            dead_code,
            unreachable_patterns,
            unused_variables,
            reason = "no enum or declaration uses everything that is generated for it"
        )]
        impl $Request {
            /// The operations of this enum, followed by those of each of its groups.
            pub(crate) const TABLES: &[&[$crate::Operation]] = &[
                &[$($crate::Operation {
                    id: concat!($id_prefix, $name),
                    section: $crate::Section::$section,
                    is_read_only: operations!(@is_read_only $mode),
                    has_fields: operations!(@has_fields $($($field)*)? $($body)?),
                    permission: operations!(@permission $($permission)?),
                    replies: &[$(
                        concat!(operations!(@level $level {$reply_prefix} {""}), stringify!($reply))
                    ),+],
                }),*],
                $(<$GroupRequest>::TABLES[0],)*
            ];

            $(
                #[doc = concat!("Returns the typed call of [`Self::", stringify!($Variant), "`].")]
                #[allow(clippy::too_many_arguments, reason = "one for each field of the request")]
                pub fn $call(
                    $($($field: $Field),*)? $($body: $Body)?
                ) -> $crate::AdminCall<$Output> {
                    type Reply = operations!(@level $level {$Reply} {$crate::AdminReply});
                    let extract: fn($crate::AdminReply) -> Option<$Output> = |reply| {
                        match operations!(@level $level {Self::unwrap_reply(reply)?} {reply}) {
                            $(Reply::$reply $reply_fields => Some($output),)+
                            _ => None,
                        }
                    };
                    let id = concat!($id_prefix, $name);
                    mailrook_types::Call {
                        request: $wrap(Self::$Variant $({ $($field),* })? $(($body))?),
                        decoder: mailrook_types::ReplyDecoder::new(id, extract),
                    }
                }
            )*

            /// Id of the request's operation.
            pub fn operation_id(&self) -> &'static str {
                match self {
                    $(Self::$Variant { .. } => concat!($id_prefix, $name),)*
                    $(Self::$Group(request) => request.operation_id(),)*
                }
            }

            /// Command name for the log, which must not contain the whole request.
            pub fn name(&self) -> &'static str {
                match self {
                    $(Self::$Variant $({ $($field),* })? $(($body))? => {
                        operations!(@first $($log_name,)? concat!($name_prefix, $name))
                    })*
                    $(Self::$Group(request) => request.name(),)*
                }
            }

            /// Permission that the request needs, and the name of its action in a denial.
            pub fn permission(&self) -> ($crate::Permission, &'static str) {
                match self {
                    $(Self::$Variant $({ $($field),* })? $(($body))? => {
                        $(if let Some(needed) = $argument_permission {
                            return needed;
                        })?
                        (operations!(@permission $($permission)?), concat!($id_prefix, $name))
                    })*
                    $(Self::$Group(request) => request.permission(),)*
                }
            }

            /// Lists the objects that the caller's grant must cover.
            pub fn targets(&self) -> Vec<$crate::Target<'_>> {
                match self {
                    $(Self::$Variant $({ $($field),* })? $(($body))? => {
                        Vec::from_iter(operations!(@first $($targets,)? [$crate::Target::Site]))
                    })*
                    $(Self::$Group(request) => request.targets(),)*
                }
            }

            /// True if the request belongs in the audit log.
            pub fn is_audited(&self) -> bool {
                match self {
                    $(Self::$Variant $({ $($field),* })? $(($body))? => {
                        operations!(@first $($audit,)? !operations!(@is_read_only $mode))
                    })*
                    $(Self::$Group(request) => request.is_audited(),)*
                }
            }

            /// Describes the request's target in command-line terms; `None` if the command name is
            /// sufficient.
            pub fn subject(&self) -> Option<String> {
                match self {
                    $(Self::$Variant $({ $($field),* })? $(($body))? => {
                        operations!(@first $($subject,)? None)
                    })*
                    $(Self::$Group(request) => request.subject(),)*
                }
            }

            /// Like [`Self::subject`], but may also include new values.
            pub fn audit_subject(&self) -> Option<String> {
                match self {
                    $(Self::$Variant $({ $($field),* })? $(($body))? => {
                        operations!(@first $($audit_subject,)? self.subject())
                    })*
                    $(Self::$Group(request) => request.audit_subject(),)*
                }
            }

            /// True if one CLI command sends many requests of this kind, which then share an audit
            /// entry.
            pub fn is_part_of_series(&self) -> bool {
                match self {
                    $(Self::$Variant { .. } => operations!(@first $($series,)? false),)*
                    $(Self::$Group(request) => request.is_part_of_series(),)*
                }
            }

            /// Timeout of the request. Without one, it runs until it finishes or the client
            /// disconnects.
            pub fn deadline(&self) -> Option<std::time::Duration> {
                match self {
                    $(Self::$Variant { .. } => {
                        operations!(@first $($deadline,)? Some($crate::operation::DEFAULT_DEADLINE))
                    })*
                    $(Self::$Group(request) => request.deadline(),)*
                }
            }

            /// Moves the cursor past the page in `reply`. Returns `None` if no page follows.
            pub(crate) fn advance(&mut self, reply: $crate::AdminReply) -> Option<()> {
                type Reply = $Reply;
                match self {
                    $(Self::$Variant $({ $($field),* })? $(($body))? => {
                        $(if let Some(Reply::$page $page_fields) = Self::unwrap_reply(reply) {
                            $advance;
                            return Some(());
                        })?
                        None
                    })*
                    $(Self::$Group(request) => request.advance(reply),)*
                }
            }

            fn unwrap_reply(reply: $crate::AdminReply) -> Option<$Reply> {
                match reply {
                    $outer => Some($inner),
                    _ => None,
                }
            }
        }
    };

    (@first $first:expr $(, $rest:expr)*) => { $first };
    (@permission) => { $crate::Permission::Site };
    (@permission $name:ident) => { $crate::Permission::$name };
    (@is_read_only read) => { true };
    (@is_read_only write) => { false };
    (@has_fields) => { false };
    (@has_fields $($field:ident)+) => { true };
    (@level reply {$($own:tt)*} $top:tt) => { $($own)* };
    (@level top_level_reply $own:tt {$($top:tt)*}) => { $($top)* };
}

pub(crate) use operations;
