//! A sample record. It is made as bytes and then decoded, so that unions and logical types get their usual JSON.

use serde_json::Value;

use super::logical::Logical;
use super::{AvroSchema, Id, Kind, Primitive};
use crate::printer::{Extent, Style, print};
use crate::sample::Budget;

const NIL_UUID: &str = "00000000-0000-0000-0000-000000000000";
const FIXED_BYTES_MAX: usize = 1_024;

impl AvroSchema {
    pub(crate) fn sample(&self) -> Option<Value> {
        let mut bytes = Vec::new();
        self.write_sample(self.root, 0, &Budget::default(), &mut bytes)?;
        let json =
            print(Extent::Whole, 0, |out| self.print_record(&bytes, Style::Readable, out)).ok()?;
        serde_json::from_str(&json).ok()
    }

    /// Appends a sample value of the type `id` in the binary encoding. Returns `None` if the type
    /// has no sample within the limits.
    ///
    /// Avro writes a small number as one byte with twice its value, and most empty values as zeros.
    fn write_sample(&self, id: Id, depth: usize, budget: &Budget, out: &mut Vec<u8>) -> Option<()> {
        // The budget counts values and levels. Past a first limit, optional parts are left out, so
        // that a recursive type ends. Past a second limit, the sample is given up.
        let has_optional_parts = budget.spend(depth)?;
        let write_nested =
            |id: &Id, out: &mut Vec<u8>| self.write_sample(*id, depth + 1, budget, out);

        // Each arm writes the start of the value, and gives the number of zero bytes that complete
        // it.
        let trailing_zeros = match (&self.types[id].kind, self.types[id].logical) {
            (Kind::Primitive(Primitive::String), Some(Logical::Uuid)) => {
                out.push(2 * NIL_UUID.len() as u8);
                out.extend(NIL_UUID.bytes());
                0
            }
            (Kind::Primitive(Primitive::Bytes), Some(Logical::Decimal { .. })) => {
                // The length 1, and then the digit 0.
                out.push(2);
                1
            }
            (Kind::Primitive(Primitive::Null), _) => 0,
            (Kind::Primitive(Primitive::Float), _) => 4,
            (Kind::Primitive(Primitive::Double), _) => 8,
            (Kind::Fixed(size), _) if *size > FIXED_BYTES_MAX => return None,
            (Kind::Fixed(size), _) => *size,
            (Kind::Record(record), _) => {
                return record.fields.iter().try_for_each(|field| write_nested(&field.id, out));
            }
            (Kind::Union(branches), _) => {
                // Choose null once optional parts are left out, and otherwise another branch. Only
                // an index below 64 fits into the one byte that is written.
                let wants_null = !has_optional_parts;
                let index = branches
                    .iter()
                    .take(64)
                    .position(|id| self.types[*id].is(Primitive::Null) == wants_null)
                    .unwrap_or(0);
                out.push(2 * index as u8);
                return write_nested(branches.get(index)?, out);
            }
            (Kind::Array(item), _) if has_optional_parts => {
                // A block of one element, and then the empty block that ends the list.
                out.push(2);
                write_nested(item, out)?;
                1
            }
            (Kind::Map(value), _) if has_optional_parts => {
                // A block of one entry, whose key has the length 3.
                out.extend(b"\x02\x06key");
                write_nested(value, out)?;
                1
            }
            // One zero byte is `false`, 0, an empty text, list or map, or an enum's first symbol.
            _ => 1,
        };
        out.resize(out.len() + trailing_zeros, 0);
        Some(())
    }
}
