//! Collections that stop parsing at a limit. A body full of `{}` would otherwise use a hundred
//! times its size in memory.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{Error as _, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// For `deserialize_with`: a list of at most `MAX` items.
pub fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>, const MAX: usize>(
    input: D,
) -> Result<Vec<T>, D::Error> {
    input.deserialize_seq(Items::<T, MAX>(PhantomData))
}

/// For `deserialize_with`: an object of at most `MAX` members, in input order.
pub fn members<'de, D: Deserializer<'de>, T: Deserialize<'de>, const MAX: usize>(
    input: D,
) -> Result<Vec<(String, T)>, D::Error> {
    input.deserialize_map(Members::<T, MAX>(PhantomData))
}

struct Items<T, const MAX: usize>(PhantomData<T>);

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for Items<T, MAX> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut input: A) -> Result<Vec<T>, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = input.next_element()? {
            if items.len() == MAX {
                return Err(A::Error::custom(format!("has more than {MAX} items")));
            }
            items.push(item);
        }
        Ok(items)
    }
}

struct Members<T, const MAX: usize>(PhantomData<T>);

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for Members<T, MAX> {
    type Value = Vec<(String, T)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut input: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while let Some(member) = input.next_entry()? {
            if members.len() == MAX {
                return Err(A::Error::custom(format!("has more than {MAX} members")));
            }
            members.push(member);
        }
        Ok(members)
    }
}
