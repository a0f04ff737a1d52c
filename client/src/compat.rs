//! Former names of public items.

use quorate_proto::v1;

use crate::client::Client;
use crate::error::Error;
use crate::kv::{Kv, KvEntry};
use crate::settings::{DeliveryOrder, Retain};

/// Former name of [`DeliveryOrder`].
#[deprecated = "use `DeliveryOrder`"]
pub type Order = DeliveryOrder;

/// Former name of [`Kv`].
#[deprecated = "use `Kv`"]
pub type State = Kv;

/// Former name of [`KvEntry`].
#[deprecated = "use `KvEntry`"]
pub type StateEntry = KvEntry;

/// The generated protocol types. The client's methods take and return its own types.
#[deprecated = "use the types of this crate, or depend on `quorate-proto`"]
pub mod wire {
    #[doc(no_inline)]
    pub use quorate_proto::v1::*;
}

impl Client {
    /// Former name of [`Client::kv`].
    #[deprecated = "use `Client::kv`"]
    pub fn state(&self) -> Kv {
        self.kv()
    }
}

impl Retain {
    /// Converts the retention policy to its protobuf type.
    ///
    /// # Errors
    /// [`Error::Config`] if a limit is zero.
    #[deprecated = "pass the `Retain` itself"]
    pub fn to_wire(&self) -> Result<v1::Retain, Error> {
        self.encode()
    }
}
