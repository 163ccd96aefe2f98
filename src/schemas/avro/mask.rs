//! Masks Avro records: replaces the values of *hidden* fields, which have a tag such as `PII` that
//! the reader may not see. [`crate::masking`] gives the overview.
//!
//! Avro's encoding cannot leave a field out. So a hidden field gets a *blank* (null if its type
//! allows that, else an empty value) or a *pseudonym* (a keyed hash of its value). A schema is
//! compiled once into an [`AvroPlan`], which tells how to skip over each type. Running the plan
//! decodes nothing: it copies the bytes between the hidden fields.

use std::collections::HashSet;

use super::{AvroSchema, Id, Kind, Primitive};
use crate::SchemaError;
use crate::framing::{read_zigzag, write_zigzag};
use crate::limits::{DEPTH_MAX, VALUE_DEPTH_MAX};
use crate::masking::lineage::{Field, Outline, Place, Record};
use crate::masking::numbered::Numbered;
use crate::masking::{Approval, CUT_OFF, Hidden, Misfit, Outcome, Output, TOO_DEEP, Work};

/// The blank of a `uuid`, whose readers refuse an empty string. `\x48` is its length as a varint.
const NIL_UUID: &[u8] = b"\x4800000000-0000-0000-0000-000000000000";

/// How to read over the binary encoding of a type. The ids are indexes into `AvroPlan::steps`.
enum Step {
    Fixed(usize),
    Number,
    Bytes,
    Array(Id),
    Map(Id),
    Union(Box<[Id]>),
    Record(Box<[Member]>),
}

/// A field of a record in a plan.
struct Member {
    id: Id,
    /// The bytes that replace the value, if the field is hidden.
    blank: Option<Box<[u8]>>,
    /// The tag whose pseudonyms replace it instead.
    pseudonym_tag: Option<usize>,
}

pub(crate) struct AvroPlan {
    /// The step of each type under each approval. The last one is a record whose only field is the whole value.
    steps: Vec<Step>,
    has_hidden: bool,
    is_bare_bytes: bool,
    pub(crate) bytes: usize,
}

impl AvroSchema {
    /// Reduces this schema to its named types, their fields and their hidden tags, which is the
    /// form in which versions are compared. Each type has an entry at the index of its id, empty if
    /// the type has no name. A last entry has one field, which stands for the whole value.
    pub(crate) fn outline(&self, hidden: Hidden<'_>) -> Outline {
        let mut records = Vec::new();
        for avro_type in &self.types {
            let Some(name) = &avro_type.name else {
                records.push(Record::default());
                continue;
            };
            let mut entry = Record {
                names: [&name.full].into_iter().chain(&name.aliases).cloned().collect(),
                is_tagged: hidden.is_among(&avro_type.properties),
                ..Record::default()
            };

            if let Kind::Record(record) = &avro_type.kind {
                for field in &record.fields {
                    let names = [&field.name].into_iter().chain(&field.aliases).cloned().collect();
                    let is_tagged = hidden.is_among(&field.properties);
                    let mut outlined = Field { names, is_tagged, ..Field::default() };
                    // Adds the named types that the field's type contains, and the tags on the way.
                    self.describe(field.id, hidden, &mut outlined);
                    entry.fields.push(outlined);
                }
            } else {
                // An enum or a fixed type, which has no fields.
                entry.is_leaf = true;
            }
            records.push(entry);
        }

        let mut whole_value = Field::default();
        self.describe(self.root, hidden, &mut whole_value);
        records.push(Record { fields: vec![whole_value], ..Record::default() });
        Outline(records)
    }

    /// Adds to `field` the named types that occur in its type `id`, looking through arrays, maps
    /// and unions. A hidden tag on an unnamed type on the way counts as a tag on the field.
    fn describe(&self, id: Id, hidden: Hidden<'_>, field: &mut Field) {
        match &self.types[id].kind {
            Kind::Record(_) | Kind::Enum(_) | Kind::Fixed(_) => return field.holds.push(id),
            Kind::Array(inner) | Kind::Map(inner) => self.describe(*inner, hidden, field),
            Kind::Union(branches) => {
                for branch in branches {
                    self.describe(*branch, hidden, field);
                }
            }
            Kind::Primitive(_) => {}
        }
        field.is_tagged |= hidden.is_among(&self.types[id].properties);
    }

    /// Compiles the plan that replaces the fields in `hidden`, and those that the topic's list of
    /// approved fields, `approval`, leaves out. A `Place` is the id of a record type and the index
    /// of a field in it. `work` limits the effort.
    ///
    /// Some tags give pseudonyms and not blanks. For each such tag, `hidden_without_tag` has the
    /// fields that the other tags hide. A hidden field that is missing there is hidden by that tag
    /// alone, and gets its pseudonyms if its type allows that.
    pub(crate) fn plan(
        &self,
        hidden: &HashSet<Place>,
        hidden_without_tag: &[&HashSet<Place>],
        approval: &Approval,
        work: &mut Work,
    ) -> Result<AvroPlan, SchemaError> {
        let mut compiler = Compiler {
            schema: self,
            hidden,
            hidden_without_tag,
            work,
            states: Numbered::new(Vec::new()),
            bytes: 0,
        };
        // The whole value can be hidden too. It is treated as the only field of an extra record
        // type, whose id follows the schema's own types, as in `outline`.
        let whole_value = compiler.member((self.types.len(), 0), self.root, approval.clone())?;

        // `states` lists the pairs of a type and an approval that need a step, which tells how to
        // skip over such a value. Compiling a step appends the types within it to that list, and
        // this loop then reaches them in turn.
        let mut steps = Vec::new();
        while let Some((id, approval)) = compiler.states.values.get(steps.len()).cloned() {
            steps.push(compiler.step(id, &approval)?);
        }

        steps.push(Step::Record([whole_value].into()));
        let has_hidden = reaches_hidden(&steps);
        Ok(AvroPlan {
            steps,
            has_hidden,
            is_bare_bytes: self.is_bare_bytes(),
            bytes: compiler.bytes,
        })
    }

    /// Whether all data of a type lie in fields of records.
    fn holds_only_records(&self, id: Id) -> bool {
        match &self.types[id].kind {
            Kind::Record(_) | Kind::Primitive(Primitive::Null) => true,
            Kind::Array(items) => self.holds_only_records(*items),
            Kind::Union(branches) => branches.iter().all(|branch| self.holds_only_records(*branch)),
            _ => false,
        }
    }

    /// Whether each value of a type can be replaced by pseudonyms. Smaller numbers would collide.
    fn can_be_hashed(&self, id: Id) -> bool {
        let avro_type = &self.types[id];
        match &avro_type.kind {
            Kind::Primitive(Primitive::Null | Primitive::String) => true,
            Kind::Primitive(Primitive::Bytes | Primitive::Long) => {
                avro_type.properties.iter().all(|(name, _)| name != "logicalType")
            }
            Kind::Array(items) => self.can_be_hashed(*items),
            Kind::Union(branches) => branches.iter().all(|branch| self.can_be_hashed(*branch)),
            _ => false,
        }
    }

    /// Appends the encoding of the type's empty value: null where a union allows it, else zero or
    /// nothing. `enclosing` has the record types that are being written around it. Returns `false`
    /// if the value would contain one of them again, and so have no end.
    fn put_empty(
        &self,
        id: Id,
        enclosing: &mut Vec<Id>,
        out: &mut Vec<u8>,
        work: &mut Work,
    ) -> Result<bool, SchemaError> {
        work.spend(16)?;
        let avro_type = &self.types[id];
        let logical = avro_type.properties.iter().find(|(name, _)| name == "logicalType");

        match (&avro_type.kind, logical.and_then(|(_, name)| name.as_str())) {
            (Kind::Primitive(Primitive::Null), _) => {}
            (Kind::Primitive(Primitive::Float), _) => out.extend([0; 4]),
            (Kind::Primitive(Primitive::Double), _) => out.extend([0; 8]),
            (Kind::Primitive(Primitive::String), Some("uuid")) => out.extend(NIL_UUID),
            // Java refuses a decimal without digits, so these encode a zero of one byte.
            (Kind::Primitive(Primitive::Bytes), Some("decimal")) => out.extend([2, 0]),
            (Kind::Primitive(Primitive::Bytes), Some("big-decimal")) => out.extend([6, 2, 0, 0]),
            // One zero byte encodes `false`, the number 0, and the length or count 0.
            (Kind::Primitive(_) | Kind::Array(_) | Kind::Map(_), _) => out.push(0),
            (Kind::Fixed(size), _) => {
                work.spend(size.saturating_mul(4))?;
                out.resize(out.len() + size, 0);
            }
            (Kind::Enum(symbols), _) => {
                let default =
                    symbols.default.as_ref().and_then(|symbol| symbols.positions.get(symbol));
                write_zigzag(default.map_or(0, |index| *index as i64), out);
            }
            (Kind::Union(branches), _) => {
                // Try null first, then each branch in order, until one has a finite value.
                work.spend(branches.len())?;
                let null =
                    branches.iter().position(|branch| self.types[*branch].is(Primitive::Null));
                let start = out.len();
                for index in null.into_iter().chain(0..branches.len()) {
                    write_zigzag(index as i64, out);
                    if self.put_empty(branches[index], enclosing, out, work)? {
                        return Ok(true);
                    }
                    out.truncate(start);
                }
                return Ok(false);
            }
            (Kind::Record(_), _) if enclosing.len() > DEPTH_MAX || enclosing.contains(&id) => {
                return Ok(false);
            }
            (Kind::Record(record), _) => {
                enclosing.push(id);
                let mut is_finite = true;
                for field in &record.fields {
                    is_finite = is_finite && self.put_empty(field.id, enclosing, out, work)?;
                }
                enclosing.pop();
                return Ok(is_finite);
            }
        }
        Ok(true)
    }
}

/// Compiles the steps of an [`AvroPlan`]. [`AvroSchema::plan`] explains `hidden` and
/// `hidden_without_tag`.
struct Compiler<'a> {
    schema: &'a AvroSchema,
    hidden: &'a HashSet<Place>,
    hidden_without_tag: &'a [&'a HashSet<Place>],
    work: &'a mut Work,
    /// The type and the approval of each step. One type needs several steps if it is used in fields
    /// of which different parts are approved.
    states: Numbered<(Id, Approval)>,
    /// The approximate memory of the plan.
    bytes: usize,
}

impl Compiler<'_> {
    /// Compiles the step that reads over a value of the type `id`. `approval` is the part of the
    /// topic's list of approved fields that applies within this value.
    fn step(&mut self, id: Id, approval: &Approval) -> Result<Step, SchemaError> {
        // Gives the index that the step of a nested type will have. `plan` compiles that step
        // later.
        let mut step_for = |id: &Id| self.states.number((*id, approval.clone()));
        Ok(match &self.schema.types[id].kind {
            Kind::Primitive(Primitive::Null) => Step::Fixed(0),
            Kind::Primitive(Primitive::Boolean) => Step::Fixed(1),
            Kind::Primitive(Primitive::Float) => Step::Fixed(4),
            Kind::Primitive(Primitive::Double) => Step::Fixed(8),
            Kind::Primitive(Primitive::Int | Primitive::Long) | Kind::Enum(_) => Step::Number,
            Kind::Primitive(Primitive::Bytes | Primitive::String) => Step::Bytes,
            Kind::Fixed(size) => Step::Fixed(*size),
            Kind::Array(items) => Step::Array(step_for(items)),
            Kind::Map(values) => Step::Map(step_for(values)),
            Kind::Union(branches) => Step::Union(branches.iter().map(step_for).collect()),
            Kind::Record(record) => {
                let mut members = Vec::new();
                for (index, field) in record.fields.iter().enumerate() {
                    members.push(self.member(
                        (id, index),
                        field.id,
                        approval.for_field(&field.name),
                    )?);
                }
                Step::Record(members.into())
            }
        })
    }

    /// Decides whether the field at `place`, of the type `id`, is copied, blanked, or replaced by
    /// pseudonyms. `approval` is the part of the topic's list that applies to this field.
    fn member(&mut self, place: Place, id: Id, approval: Approval) -> Result<Member, SchemaError> {
        self.work.spend(16 + approval.cost())?;

        // A field that is not listed itself may lead to nested fields that are. It passes only if
        // all its data lie in records, whose fields are then judged one by one.
        let is_approved =
            approval.is_listed() || (!approval.is_empty() && self.schema.holds_only_records(id));
        let is_hidden = !is_approved || self.hidden.contains(&place);

        let mut blank = Vec::new();
        if is_hidden && !self.schema.put_empty(id, &mut Vec::new(), &mut blank, self.work)? {
            return Err(SchemaError::invalid("the type of a hidden field has no empty value"));
        }
        // Keep an estimate of the plan's memory.
        self.bytes += 64 + size_of::<Member>() + blank.len();

        // If a single tag hides the field, and that tag has pseudonyms, the field gets them. Only
        // the tags with pseudonyms have an entry in `hidden_without_tag`.
        let pseudonym_tag =
            self.hidden_without_tag.iter().position(|hidden| !hidden.contains(&place));
        let may_be_hashed =
            pseudonym_tag.is_some() && is_hidden && is_approved && self.schema.can_be_hashed(id);
        // A hidden value is replaced as a whole, so approvals within it do not matter.
        let inner_approval = if is_hidden { Approval::All } else { approval };
        Ok(Member {
            id: self.states.number((id, inner_approval)),
            blank: is_hidden.then(|| blank.into()),
            pseudonym_tag: if may_be_hashed { pseudonym_tag } else { None },
        })
    }
}

/// Whether the whole value can have a hidden field. A reference may define types that it does not use.
fn reaches_hidden(steps: &[Step]) -> bool {
    let mut to_visit = vec![steps.len() - 1];
    let mut seen = HashSet::new();
    while let Some(id) = to_visit.pop() {
        match &steps[id] {
            _ if !seen.insert(id) => {}
            Step::Record(members) if members.iter().any(|member| member.blank.is_some()) => {
                return true;
            }
            Step::Record(members) => to_visit.extend(members.iter().map(|member| member.id)),
            Step::Array(inner) | Step::Map(inner) => to_visit.push(*inner),
            Step::Union(branches) => to_visit.extend(branches.iter().copied()),
            Step::Fixed(_) | Step::Number | Step::Bytes => {}
        }
    }
    false
}

impl AvroPlan {
    /// Copies `payload` to `out`, with the hidden fields replaced. Fails if it does not fit the
    /// schema. `has_lost` in the outcome tells that a value was blanked, so that different records
    /// may have become equal.
    pub(crate) fn run(&self, payload: &[u8], out: Output<'_>) -> Result<Outcome, Misfit> {
        let has_hidden = self.has_hidden;
        // A schema that is just `bytes` has no length and no fields. If it is hidden, writing
        // nothing makes the value empty.
        if self.is_bare_bytes {
            return Ok(Outcome {
                is_changed: has_hidden,
                has_hidden,
                has_lost: has_hidden,
                is_unsafe: false,
            });
        }

        // A few bytes can announce a billion values of no bytes, so limit how many are read.
        let values_left = 16 * payload.len() + 1_024;
        let mut run = Run {
            steps: &self.steps,
            unread: payload,
            uncopied: payload,
            out,
            values_left,
            has_lost: false,
        };
        // The last step stands for the whole value. `true` says that the value is shown: what is
        // read is also copied, apart from the hidden fields.
        run.value::<true>(self.steps.len() - 1, 0)?;

        // Bytes left over show that another schema wrote the record. Avro's data have no field
        // names, so a hidden value may then lie in any field that was copied.
        if !run.unread.is_empty() {
            return Err("it is longer than its schema says");
        }
        // Copy the bytes after the last hidden field.
        run.copy_read_bytes();
        Ok(Outcome { is_changed: has_hidden, has_hidden, has_lost: run.has_lost, is_unsafe: false })
    }
}

/// The state of masking one payload.
struct Run<'a, 'o> {
    steps: &'a [Step],
    /// The payload from the first byte that is not read yet.
    unread: &'a [u8],
    /// The payload from the first byte that is neither copied nor skipped.
    uncopied: &'a [u8],
    out: Output<'o>,
    /// How many more values may be read. A few bytes can announce a billion empty values.
    values_left: usize,
    /// Whether a field was blanked, and not replaced by pseudonyms.
    has_lost: bool,
}

impl Run<'_, '_> {
    /// Copies the bytes that were read since the last copy or hidden value.
    fn copy_read_bytes(&mut self) {
        self.out.bytes.extend_from_slice(&self.uncopied[..self.uncopied.len() - self.unread.len()]);
        self.uncopied = self.unread;
    }

    /// Reads over a value. Unless it is `SHOWN` it lies in a hidden field, and nothing is written.
    #[inline(always)]
    fn value<const SHOWN: bool>(&mut self, id: Id, depth: usize) -> Result<(), Misfit> {
        self.values_left = self.values_left.checked_sub(1).ok_or("it has too many empty values")?;
        match &self.steps[id] {
            Step::Fixed(size) => self.skip(*size),
            Step::Number => self.number().map(drop),
            Step::Bytes => self.skip_bytes(),
            _ => self.nested::<SHOWN>(id, depth + 1),
        }
    }

    /// Reads over a union, a record, an array or a map, and replaces the hidden fields of a record.
    /// `SHOWN` is `false` within a hidden field, whose bytes are only skipped.
    fn nested<const SHOWN: bool>(&mut self, id: Id, depth: usize) -> Result<(), Misfit> {
        if depth > 2 * VALUE_DEPTH_MAX {
            return Err(TOO_DEEP);
        }
        let steps = self.steps;
        match &steps[id] {
            Step::Union(branches) => {
                let index = usize::try_from(self.number()?).map_err(|_| CUT_OFF)?;
                self.value::<SHOWN>(*branches.get(index).ok_or(CUT_OFF)?, depth)
            }
            Step::Record(members) => members.iter().try_for_each(|member| match &member.blank {
                Some(blank) if SHOWN => {
                    if let Some(tag) = member.pseudonym_tag {
                        return self.hash(member.id, tag);
                    }
                    // Copy up to the field, skip its bytes, and write the blank in their place.
                    self.has_lost = true;
                    self.copy_read_bytes();
                    self.value::<false>(member.id, depth)?;
                    self.uncopied = self.unread;
                    self.out.put_replacement(blank)
                }
                _ => self.value::<SHOWN>(member.id, depth),
            }),
            // These are written as blocks of elements, and end with an empty block.
            step @ (Step::Array(inner) | Step::Map(inner)) => loop {
                let count = self.block::<SHOWN>()?;
                if count == 0 {
                    return Ok(());
                }
                for _ in 0..count {
                    // Each value of a map follows its key.
                    if matches!(step, Step::Map(_)) {
                        self.skip_bytes()?;
                    }
                    self.value::<SHOWN>(*inner, depth)?;
                }
            },
            Step::Fixed(_) | Step::Number | Step::Bytes => self.value::<SHOWN>(id, depth),
        }
    }

    /// Reads a value of the step `id`, and writes it with each text and number replaced by its
    /// pseudonym. `tag` is the index of the tag whose key computes the pseudonyms.
    fn hash(&mut self, id: Id, tag: usize) -> Result<(), Misfit> {
        self.values_left = self.values_left.checked_sub(1).ok_or("it has too many empty values")?;

        // Copy all input that has been read so far. So the branch indexes and block counts that the
        // outer calls of this function have read reach the output unchanged.
        self.copy_read_bytes();
        match &self.steps[id] {
            Step::Union(branches) => {
                let index = usize::try_from(self.number()?).map_err(|_| CUT_OFF)?;
                return self.hash(*branches.get(index).ok_or(CUT_OFF)?, tag);
            }
            Step::Array(items) => loop {
                match self.block::<true>()? {
                    0 => return Ok(()),
                    count => (0..count).try_for_each(|_| self.hash(*items, tag))?,
                }
            },
            Step::Number => {
                let value = self.number()?;
                write_zigzag(self.out.pseudonyms[tag].number(value.into()), self.out.bytes);
            }
            Step::Bytes => {
                let length = usize::try_from(self.number()?).map_err(|_| CUT_OFF)?;
                let text =
                    self.out.pseudonyms[tag].text(self.unread.split_off(..length).ok_or(CUT_OFF)?);
                write_zigzag(text.len() as i64, self.out.bytes);
                self.out.put_replacement(&text)?;
            }
            // Of these only null can occur, which has no bytes: see `can_be_hashed`.
            Step::Fixed(_) | Step::Map(_) | Step::Record(_) => {}
        }

        // The original value must not be copied, so let the next copy start after it.
        self.uncopied = self.unread;
        Ok(())
    }

    /// Reads the number of elements in the next block. The block's size in bytes is left out: it would be wrong, and
    /// tell the length of hidden values.
    fn block<const SHOWN: bool>(&mut self) -> Result<i64, Misfit> {
        let before = self.unread;
        let count = self.number()?;
        if count >= 0 {
            return Ok(count);
        }
        let count = count.checked_neg().ok_or(CUT_OFF)?;
        self.number()?;
        if SHOWN {
            // Copy up to the block's header, and write a header without the size in its place.
            let after = std::mem::replace(&mut self.unread, before);
            self.copy_read_bytes();
            write_zigzag(count, self.out.bytes);
            self.unread = after;
            self.uncopied = after;
        }
        Ok(count)
    }

    #[inline]
    fn number(&mut self) -> Result<i64, Misfit> {
        read_zigzag(&mut self.unread).ok_or(CUT_OFF)
    }

    #[inline]
    fn skip(&mut self, length: usize) -> Result<(), Misfit> {
        self.unread = self.unread.get(length..).ok_or(CUT_OFF)?;
        Ok(())
    }

    #[inline]
    fn skip_bytes(&mut self) -> Result<(), Misfit> {
        let length = usize::try_from(self.number()?).map_err(|_| CUT_OFF)?;
        self.skip(length)
    }
}
