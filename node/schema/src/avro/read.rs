//! Reads Avro's binary encoding, to validate a body or to convert it to JSON.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use super::{Field, Kind, Schema, Type, TypeId};
use crate::Violation;
use crate::limits::{BODY_VALUES_MAX, DEPTH_MAX, validation_steps_max};
use crate::numbers::{float_to_json, read_zigzag};

pub(crate) fn validate(schema: &Schema, body: &[u8]) -> Result<(), Violation> {
    Reader::<false>::read_body(schema, body, validation_steps_max(body.len())).map(drop)
}

pub(crate) fn decode(schema: &Schema, body: &[u8]) -> Result<Value, Violation> {
    Reader::<true>::read_body(schema, body, BODY_VALUES_MAX)
}

/// Decodes an Avro body. If `BUILDS` is false, it only validates: it allocates nothing, and the
/// JSON values that it returns are placeholders.
struct Reader<'a, const BUILDS: bool> {
    schema: &'a Schema,
    rest: &'a [u8],
    /// How many more values may be read. Nulls and empty records take no bytes, so the body's size
    /// does not bound the work.
    values_left: usize,
}

impl<'a, const BUILDS: bool> Reader<'a, BUILDS> {
    fn read_body(schema: &'a Schema, body: &'a [u8], values: usize) -> Result<Value, Violation> {
        let mut reader = Self {
            schema,
            rest: body,
            values_left: values,
        };
        let value = reader.read_value(schema.root, 0)?;
        match reader.rest.len() {
            0 => Ok(value),
            more => Err(Violation::new(format!("{more} bytes follow the value"))),
        }
    }

    fn charge(&mut self, values: usize) -> Result<(), Violation> {
        self.values_left = (self.values_left.checked_sub(values))
            .ok_or_else(|| Violation::new("the body has too many values"))?;
        Ok(())
    }

    /// Copies a field name or enum symbol for the JSON output. Its length counts against
    /// `values_left`, because each copy needs memory.
    fn copy_name(&mut self, name: &str) -> Result<String, Violation> {
        if !BUILDS {
            return Ok(String::new());
        }
        self.charge(name.len() / 64)?;
        Ok(name.to_owned())
    }

    fn read_value(&mut self, id: TypeId, depth: usize) -> Result<Value, Violation> {
        self.charge(1)?;
        let Type { kind, decimal, .. } = &self.schema.types[id];
        Ok(match kind {
            Kind::Null => Value::Null,
            Kind::Boolean => match self.read_byte_array()? {
                [byte @ (0 | 1)] => (byte == 1).into(),
                _ => return Err(Violation::new("a boolean must be 0 or 1")),
            },
            Kind::Int => i32::try_from(self.read_long()?)
                .map_err(|_| Violation::new("the int exceeds 32 bits"))?
                .into(),
            Kind::Long => self.read_long()?.into(),
            Kind::Float => {
                let number = f32::from_le_bytes(self.read_byte_array()?);
                Self::build_if_enabled(|| float_to_json(number))
            }
            Kind::Double => {
                let number = f64::from_le_bytes(self.read_byte_array()?);
                Self::build_if_enabled(|| float_to_json(number))
            }
            Kind::Bytes => {
                let bytes = self.read_bytes()?;
                Self::build_if_enabled(|| bytes_to_json(bytes, *decimal))
            }
            Kind::Fixed(size) => {
                let bytes = self.take(*size)?;
                Self::build_if_enabled(|| bytes_to_json(bytes, *decimal))
            }
            Kind::String => {
                let text = self.read_string()?;
                Self::build_if_enabled(|| text.into())
            }
            Kind::Enum { symbols, .. } => {
                let symbol = self.read_choice(symbols, "the enum has no such symbol")?;
                self.copy_name(symbol)?.into()
            }
            Kind::Union(branches) => {
                let branch = self.read_choice(branches, "the union has no such branch")?;
                self.read_value(*branch, depth)?
            }
            _ if depth == DEPTH_MAX => return Err(Violation::too_deep()),
            Kind::Record(fields) => self.read_record(fields, depth + 1)?,
            Kind::Array(of) => self.read_array_items(*of, depth + 1)?,
            Kind::Map(of) => self.read_map_entries(*of, depth + 1)?,
        })
    }

    fn build_if_enabled(value: impl FnOnce() -> Value) -> Value {
        if BUILDS { value() } else { Value::Null }
    }

    fn read_record(&mut self, fields: &[Field], depth: usize) -> Result<Value, Violation> {
        let mut record = Map::new();
        for field in fields {
            let value = self
                .read_value(field.of, depth)
                .map_err(|error| error.within(&field.name))?;
            if BUILDS {
                record.insert(self.copy_name(&field.name)?, value);
            }
        }
        Ok(record.into())
    }

    fn read_array_items(&mut self, of: TypeId, depth: usize) -> Result<Value, Violation> {
        let mut items = Vec::new();
        let mut index = 0_usize;
        self.read_blocks(|reader| {
            let item = reader
                .read_value(of, depth)
                .map_err(|error| error.within(index))?;
            items.extend(BUILDS.then_some(item));
            index += 1;
            Ok(())
        })?;
        Ok(items.into())
    }

    fn read_map_entries(&mut self, of: TypeId, depth: usize) -> Result<Value, Violation> {
        let mut entries = Map::new();
        self.read_blocks(|reader| {
            let key = reader.read_string()?;
            let value = reader
                .read_value(of, depth)
                .map_err(|error| error.within(key))?;
            if BUILDS {
                entries.insert(key.into(), value);
            }
            Ok(())
        })?;
        Ok(entries.into())
    }

    /// Calls `read` for each element of an array or a map.
    fn read_blocks(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        loop {
            let count = self.read_long()?;
            if count == 0 {
                return Ok(());
            }
            // A negative count is followed by the block's size, which readers use to skip it.
            let size = (count < 0).then(|| self.read_length()).transpose()?;
            let before = self.rest.len();
            for _ in 0..count.unsigned_abs() {
                read(self)?;
            }
            if size.is_some_and(|size| size != before - self.rest.len()) {
                return Err(Violation::new("a block does not have its declared size"));
            }
        }
    }

    fn read_choice<T>(&mut self, options: &'a [T], problem: &str) -> Result<&'a T, Violation> {
        let index = usize::try_from(self.read_long()?).ok();
        index
            .and_then(|index| options.get(index))
            .ok_or_else(|| Violation::new(problem))
    }

    fn read_long(&mut self) -> Result<i64, Violation> {
        read_zigzag(&mut self.rest).ok_or_else(|| match self.rest {
            [] => truncated_body_error(),
            _ => Violation::new("the number is malformed"),
        })
    }

    fn read_length(&mut self) -> Result<usize, Violation> {
        usize::try_from(self.read_long()?).map_err(|_| Violation::new("the length is negative"))
    }

    fn read_bytes(&mut self) -> Result<&'a [u8], Violation> {
        let length = self.read_length()?;
        self.take(length)
    }

    fn read_string(&mut self) -> Result<&'a str, Violation> {
        str::from_utf8(self.read_bytes()?).map_err(|_| Violation::new("the string is not UTF-8"))
    }

    fn read_byte_array<const N: usize>(&mut self) -> Result<[u8; N], Violation> {
        self.take(N)?.try_into().map_err(|_| truncated_body_error())
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], Violation> {
        self.rest
            .split_off(..length)
            .ok_or_else(truncated_body_error)
    }
}

/// Converts Avro bytes to a JSON string: the digits of a decimal of up to 128 bits, or else Base64.
fn bytes_to_json(bytes: &[u8], decimal: Option<(usize, usize)>) -> Value {
    let (Some((_, scale @ ..=38)), [first, rest @ ..], ..=16) = (decimal, bytes, bytes.len())
    else {
        return STANDARD.encode(bytes).into();
    };
    let high = i128::from(first.cast_signed());
    let units = (rest.iter()).fold(high, |all, byte| all << 8 | i128::from(*byte));
    let mut text = format!("{:0width$}", units.unsigned_abs(), width = scale + 1);
    if scale > 0 {
        text.insert(text.len() - scale, '.');
    }
    format!("{}{text}", if units < 0 { "-" } else { "" }).into()
}

fn truncated_body_error() -> Violation {
    Violation::new("the body ends before this value does")
}
