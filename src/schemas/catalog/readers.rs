//! Decodes keys and values by the ids that they carry. The schemas are fetched first, so that decoding never waits.
//!
//! Each context of a registry counts its own ids. So an id is looked up, and kept, together with the topic and the
//! part of the record: the registry finds the context by their subject.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use super::{Catalog, HELD_BYTES_MAX, Part, Refusal, Source};
use crate::framing::{Frame, SchemaId, show_guid};
use crate::printer::{Extent, Style};
use crate::{Format, Schema};

/// A decoded key or value.
#[derive(Debug, PartialEq, Eq)]
pub struct Decoded {
    /// The id of the schema that decoded the key or value.
    pub id: SchemaId,
    /// A subject of the schema, if its id belongs to a context other than the default one.
    pub qualified_subject: Option<Arc<str>>,
    /// The format of the schema.
    pub format: Format,
    /// The decoded content, as compact JSON.
    pub value: String,
}

#[derive(Clone)]
struct Reader {
    schema: Arc<Schema>,
    qualified_subject: Option<Arc<str>>,
}

/// Each record asks these maps. They mostly have one entry, which a tree finds sooner than a hash.
type TopicReaders = BTreeMap<(Part, SchemaId), Result<Reader, Refusal>>;

/// The fetched schemas for decoding, by topic and id, or the reasons why they are missing.
#[derive(Clone, Default)]
pub struct Readers(BTreeMap<String, TopicReaders>);

impl Readers {
    /// Fetches and parses the schema that `id` means in the keys or values of a topic, and stores
    /// it for decoding. A failure is stored too, and is returned again without another call.
    pub async fn learn(
        &mut self,
        catalog: &Catalog<impl Source>,
        (topic, part): (&str, Part),
        id: SchemaId,
    ) -> Result<(), Refusal> {
        let without_reader =
            |reader: &Result<_, Refusal>| reader.as_ref().map(drop).map_err(Refusal::clone);
        if let Some(reader) = self.get((topic, part), id) {
            return without_reader(reader);
        }

        let fetching = async {
            let described = catalog.described(id, &part.subject(topic)).await?;
            // A subject that begins with `:.` lies in another context than the default. It is kept
            // so that a decoded record can tell to which context its id belongs.
            let subject = described["subject"].as_str().filter(|subject| subject.starts_with(":."));
            let schema = catalog.parse(&described, "").await?;
            Ok(Reader { schema, qualified_subject: subject.map(Arc::from) })
        };
        let fetched = fetching.await.map_err(|refusal: Refusal| Refusal {
            message: format!("the schema {}: {refusal}", id_text(id)),
            ..refusal
        });
        let topic_readers = self.0.entry(topic.to_owned()).or_default();
        without_reader(topic_readers.entry((part, id)).or_insert(fetched))
    }

    fn get(&self, (topic, part): (&str, Part), id: SchemaId) -> Option<&Result<Reader, Refusal>> {
        self.0.get(topic)?.get(&(part, id))
    }

    /// Whether the fetched schemas take too much memory to fetch more. One record's key and value schemas always fit.
    pub fn is_full(&self) -> bool {
        let readers = || self.0.values().flat_map(BTreeMap::values);
        let mut seen = HashSet::new();
        let schemas = readers()
            .flatten()
            .map(|reader| &reader.schema)
            .filter(|schema| seen.insert(Arc::as_ptr(schema)));
        let bytes: usize = schemas.map(|schema| schema.parsed_bytes() + schema.grown_bytes()).sum();
        readers().count() >= 2 && bytes >= HELD_BYTES_MAX
    }

    /// Forgets the ids without a schema, so that they are asked for again.
    pub fn forget_failures(&mut self) {
        for readers in self.0.values_mut() {
            readers.retain(|_, reader| reader.is_ok());
        }
    }

    /// Decodes a key or a value. `header` is the value of the record's last header with the id of its schema.
    pub fn decode(
        &self,
        place: (&str, Part),
        header: Option<&[u8]>,
        data: &[u8],
        style: Style,
    ) -> Result<Decoded, Refusal> {
        self.decode_extent(place, header, data, style, Extent::Whole)
    }

    /// Decodes a key or a value like [`Self::decode`], but converts only its `extent`.
    pub fn decode_extent(
        &self,
        (topic, part): (&str, Part),
        header: Option<&[u8]>,
        data: &[u8],
        style: Style,
        extent: Extent<'_>,
    ) -> Result<Decoded, Refusal> {
        let frame = Frame::read(header, data)?;
        let reader = self.get((topic, part), frame.id).ok_or_else(|| {
            Refusal::invalid(format!("the schema {} was not fetched", id_text(frame.id)))
        })?;
        let Reader { schema, qualified_subject } = reader.as_ref().map_err(Refusal::clone)?;

        let (indexes, payload) = frame.payload(schema.format())?;
        let value = schema.print(&indexes, payload, style, extent)?;
        let qualified_subject = qualified_subject.clone();
        Ok(Decoded { id: frame.id, qualified_subject, format: schema.format(), value })
    }
}

/// The number of an id, or a guid in the form of a UUID.
pub fn id_text(id: SchemaId) -> String {
    match id {
        SchemaId::Id(id) => id.to_string(),
        SchemaId::Guid(guid) => show_guid(&guid),
    }
}
