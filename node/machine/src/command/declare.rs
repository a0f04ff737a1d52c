//! Generates `Op`, `Command` and the dispatch of operations from their declarations in `table.rs`.

macro_rules! operations {
    (
        |$c:ident, $store:ident, $tx:ident|
        $(
            $(#[$doc:meta])*
            $tag:literal $name:ident {
                $(reply: $reply:ty = $pattern:pat => $result:expr,)?
                validate: $validate:expr,
                precheck: $precheck:expr,
                apply: $apply:expr,
                weight: $weight:expr,
                audit: $audit:expr,
                access: $access:expr,
            }
        )*
    ) => {
        /// One operation in a Raft entry, with the user who requested it.
        #[derive(Clone, PartialEq, prost::Message)]
        pub struct Command {
            /// The operation. A batch with an unknown operation cannot be read.
            #[prost(oneof = "Op", tags($($tag),*))]
            pub op: Option<Op>,
            /// The authenticated caller; none for the leader's own commands.
            #[prost(message, optional, tag = "100")]
            pub caller: Option<Caller>,
            /// The caller's name for the audit log, if the operation is audited.
            #[prost(message, optional, tag = "101")]
            pub by: Option<Actor>,
        }

        /// An operation of the state machine.
        #[derive(Clone, PartialEq, prost::Oneof)]
        pub enum Op {
            $(
                $(#[$doc])*
                #[prost(message, tag = $tag)]
                $name($name),
            )*
        }

        #[allow(unused_variables, reason = "not every row uses the message")]
        impl Op {
            /// The protobuf tag and name of every operation.
            pub const ALL: &[(u32, &str)] = &[$(($tag, stringify!($name))),*];

            /// The operation's name, as in [`Self::ALL`].
            pub fn name(&self) -> &'static str {
                match self { $(Self::$name(_) => stringify!($name),)* }
            }

            /// The permission that a user needs to propose this operation.
            pub fn access(&self) -> Access<'_> {
                match self { $(Self::$name($c) => $access,)* }
            }

            /// The event, namespace and subject for the audit log; `None` if the operation is not
            /// audited.
            pub fn audit(&self) -> Option<AuditEvent<'_>> {
                match self { $(Self::$name($c) => $audit,)* }
            }

            /// Checks names, counts, lengths and ranges, which need no state.
            ///
            /// # Errors
            /// [`Refusal::Invalid`], which names the field and its valid values.
            pub fn validate(&self) -> Result<(), Refusal> {
                self.refuse_partition_in_settings_change()?;
                match self { $(Self::$name($c) => $validate,)* }
            }

            /// An upper bound on the rows touched by applying this operation, as far as that is
            /// known without the state.
            pub fn weight(&self) -> u64 {
                SMALL + match self { $(Self::$name($c) => $weight,)* }
            }

            /// Returns the refusal that applying the operation to this state would produce, if it
            /// can be predicted.
            ///
            /// # Errors
            /// The store failed.
            pub fn precheck(&self, $store: &impl Read) -> Result<Option<Refusal>, crate::store::StoreError> {
                match match self { $(Self::$name($c) => $precheck,)* } {
                    Ok(()) => Ok(None),
                    Err(Stop::Refused(refusal)) => Ok(Some(refusal)),
                    Err(Stop::Store(error)) => Err(error),
                }
            }

            pub(crate) fn apply<S: Store>(self, $tx: &mut Tx<'_, S>) -> Done {
                match self { $(Self::$name($c) => $apply,)* }
            }
        }

        /// An operation that clients propose, with the type of its result.
        pub trait Ask: Into<Op> {
            /// The result when the operation took effect.
            type Reply;

            /// Extracts the result; `None` if the reply belongs to another kind of operation.
            fn reply(reply: Reply) -> Option<Self::Reply>;
        }

        $(
            impl From<$name> for Op {
                fn from(message: $name) -> Self {
                    Self::$name(message)
                }
            }

            $(impl Ask for $name {
                type Reply = $reply;

                fn reply(reply: Reply) -> Option<Self::Reply> {
                    match reply {
                        $pattern => Some($result),
                        _ => None,
                    }
                }
            })?
        )*
    };
}

pub(super) use operations;
