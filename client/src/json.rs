//! Encodes JSON. `serde_json` writes NaN and infinity as `null`, so those are refused here.

use bytes::Bytes;
use serde::Serialize;
use serde::ser::{self, Error as _};
use serde_json::Error;

pub(crate) fn encode(value: &(impl Serialize + ?Sized)) -> Result<Bytes, String> {
    let json = serde_json::to_string(value).map_err(|error| error.to_string())?;
    if json.contains("null") {
        value.serialize(Finite).map_err(|error| error.to_string())?;
    }
    Ok(json.into())
}

/// A serializer that writes nothing, and only rejects NaN and infinity.
struct Finite;

macro_rules! accept {
    ($($method:ident($($argument:ty),*) -> $output:ty = $value:expr;)*) => {
        $(fn $method(self, $(_: $argument),*) -> Result<$output, Error> { Ok($value) })*
    };
    ($($method:ident: $argument:ty),*) => { accept!($($method($argument) -> () = ();)*); };
}

macro_rules! visit_parts {
    ($($kind:ident { $($method:ident($($name:ty)?)),* })*) => {$(
        impl ser::$kind for Finite {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? part: &T) -> Result<(), Error> {
                part.serialize(Finite)
            })*

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        }
    )*};
}

visit_parts! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key(), serialize_value() }
    SerializeStruct { serialize_field(&'static str) }
    SerializeStructVariant { serialize_field(&'static str) }
}

impl ser::Serializer for Finite {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    accept!(serialize_bool: bool, serialize_char: char, serialize_str: &str, serialize_bytes: &[u8]);
    accept!(serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64, serialize_i128: i128);
    accept!(serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64, serialize_u128: u128);
    accept! {
        serialize_none() -> () = ();
        serialize_unit() -> () = ();
        serialize_unit_struct(&'static str) -> () = ();
        serialize_unit_variant(&'static str, u32, &'static str) -> () = ();
        serialize_seq(Option<usize>) -> Self = Self;
        serialize_tuple(usize) -> Self = Self;
        serialize_tuple_struct(&'static str, usize) -> Self = Self;
        serialize_tuple_variant(&'static str, u32, &'static str, usize) -> Self = Self;
        serialize_map(Option<usize>) -> Self = Self;
        serialize_struct(&'static str, usize) -> Self = Self;
        serialize_struct_variant(&'static str, u32, &'static str, usize) -> Self = Self;
    }

    fn serialize_f32(self, number: f32) -> Result<(), Error> {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Result<(), Error> {
        if number.is_finite() {
            Ok(())
        } else {
            Err(Error::custom(format!("JSON has no number {number}")))
        }
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn json_encoding_rejects_nan_and_infinity_even_when_nested() {
        assert_eq!(encode(&(None::<f64>, 1.5)), Ok("[null,1.5]".into()));
        assert_eq!(
            encode(&Some(f64::NAN)),
            Err("JSON has no number NaN".into())
        );
        assert!(encode(&BTreeMap::from([("a", vec![Ok::<_, ()>(f32::INFINITY)])])).is_err());
    }

    #[test]
    fn finite_floats_round_trip_through_json_exactly() {
        let bits = std::iter::successors(Some(1u64), |last| {
            Some(last.wrapping_mul(6364136223846793005) | 1)
        });
        for number in bits
            .take(10_000)
            .map(f64::from_bits)
            .filter(|number| number.is_finite())
        {
            assert_eq!(
                serde_json::from_slice::<f64>(&encode(&number).unwrap()).unwrap(),
                number
            );
        }
    }
}
