//! Frames, content properties and field tables. Methods and tables are parsed by `amq-protocol`.

pub mod frame;
pub mod properties;
pub mod table;

pub use amq_protocol::{protocol, types};

/// Builds a method: `method!(Basic, basic::Ack { delivery_tag, multiple })`.
#[macro_export]
macro_rules! method {
    ($class:ident, $module:ident::$name:ident $fields:tt) => {
        $crate::wire::protocol::AMQPClass::$class($crate::wire::protocol::$module::AMQPMethod::$name(
            $crate::wire::protocol::$module::$name $fields,
        ))
    };
}
