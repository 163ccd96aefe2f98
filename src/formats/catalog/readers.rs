//! Decodes keys and values by the ids that they carry. The schemas are fetched first, so that decoding never waits.

use std::collections::HashMap;
use std::sync::Arc;

use super::{Catalog, HELD_BYTES_MAX, Refusal, Source};
use crate::schema::framing::{Frame, SchemaId};
use crate::schema::{Format, JsonText, Schema};

/// The form of decoded records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// The format's own JSON encoding.
    Exact,
    /// For people: Avro's unions without their wrappers, and its logical types as dates and decimals.
    Readable,
}

/// A decoded key or value.
#[derive(Debug, PartialEq, Eq)]
pub struct Decoded {
    /// The id of its schema.
    pub id: SchemaId,
    /// The format of its schema.
    pub format: Format,
    /// Its content.
    pub value: JsonText,
}

/// The schemas of some ids, or the reasons why they are missing.
#[derive(Clone, Default)]
pub struct Readers(HashMap<SchemaId, Result<Arc<Schema>, Refusal>>);

impl Readers {
    /// Fetches the schema of `id`, unless that was tried before.
    pub async fn learn(
        &mut self,
        catalog: &Catalog<impl Source>,
        id: SchemaId,
    ) -> Result<(), Refusal> {
        let outcome = |known: &Result<_, Refusal>| known.as_ref().map(drop).map_err(Refusal::clone);
        if let Some(known) = self.0.get(&id) {
            return outcome(known);
        }
        let fetching = async { catalog.parse(&catalog.described(id, "").await?, "").await };
        let fetched = fetching.await.map_err(|refusal| Refusal {
            message: format!("the schema {}: {refusal}", id_text(id)),
            ..refusal
        });
        outcome(self.0.entry(id).or_insert(fetched))
    }

    /// Whether its schemas take so much memory that no more should be fetched. The two of one record always fit.
    pub fn is_full(&self) -> bool {
        let schemas = self.0.values().flatten();
        let bytes: usize = schemas.map(|schema| schema.parsed_bytes() + schema.grown_bytes()).sum();
        self.0.len() >= 2 && bytes >= HELD_BYTES_MAX
    }

    /// Forgets the ids without a schema, so that they are asked for again.
    pub fn forget_failures(&mut self) {
        self.0.retain(|_, schema| schema.is_ok());
    }

    /// Decodes a key or a value. `header` is the value of the record's last header with the id of its schema.
    pub fn decode(
        &self,
        header: Option<&[u8]>,
        data: &[u8],
        style: Style,
    ) -> Result<Decoded, Refusal> {
        let frame = Frame::read(header, data)?;
        let unknown =
            || Refusal::invalid(format!("the schema {} was not fetched", id_text(frame.id)));
        let schema = self.0.get(&frame.id).ok_or_else(unknown)?.as_ref().map_err(Refusal::clone)?;
        let (indexes, payload) = frame.payload(schema.format())?;
        let value = schema.decode_text(&indexes, payload, style == Style::Readable)?;
        Ok(Decoded { id: frame.id, format: schema.format(), value })
    }
}

/// The number of an id, or a guid in the form of a UUID.
pub fn id_text(id: SchemaId) -> String {
    match id {
        SchemaId::Id(id) => id.to_string(),
        SchemaId::Guid(bytes) => {
            let hex = format!("{:032x}", u128::from_be_bytes(bytes));
            [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
        }
    }
}
