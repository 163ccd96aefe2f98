//! The Parquet types that Iceberg prescribes for its columns. Readers find a column by its id.

use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::errors::Result;
use parquet::schema::types::{Type as Parquet, TypePtr};

use super::layout::Layout;
use crate::iceberg::schema::{Field, Type};
use vltava_schemas::typed::Scalar;

impl Layout {
    /// The schema of the writer's files.
    pub(crate) fn parquet(&self) -> Result<TypePtr> {
        let fields = self.columns(&self.schema.fields)?;
        Ok(Parquet::group_type_builder("table").with_fields(fields).build()?.into())
    }

    /// The Parquet types of those `fields` that the writer fills, which are the ones with keys.
    fn columns(&self, fields: &[Field]) -> Result<Vec<TypePtr>> {
        fields
            .iter()
            .filter(|field| self.keys.contains_key(&field.id))
            .filter_map(|field| {
                self.column(field.id, &field.name, &field.kind, Repetition::OPTIONAL).transpose()
            })
            .collect()
    }

    /// The Parquet type of the column `id`, whose Iceberg type is `kind`. `None` if the writer has
    /// nothing to put into it, because another engine has removed all of the writer's fields in it.
    fn column(
        &self,
        id: i32,
        name: &str,
        kind: &Type,
        repetition: Repetition,
    ) -> Result<Option<TypePtr>> {
        let (logical, fields) = match kind {
            Type::Primitive(_) => {
                let column = kind.scalar().map(|scalar| primitive(id, name, scalar, repetition));
                return column.transpose();
            }
            Type::Struct { fields } => (None, self.columns(fields)?),
            Type::List { element_id, element, .. } => {
                let element = self.column(*element_id, "element", element, Repetition::OPTIONAL)?;
                (Some(LogicalType::List), repeated("list", vec![element])?)
            }
            Type::Map { key_id, key, value_id, value, .. } => {
                let key = self.column(*key_id, "key", key, Repetition::REQUIRED)?;
                let value = self.column(*value_id, "value", value, Repetition::OPTIONAL)?;
                (Some(LogicalType::Map), repeated("key_value", vec![key, value])?)
            }
        };
        if fields.is_empty() {
            return Ok(None);
        }

        let group = Parquet::group_type_builder(name).with_id(Some(id)).with_repetition(repetition);
        Ok(Some(group.with_logical_type(logical).with_fields(fields).build()?.into()))
    }
}

/// The schema of a file of deletions, whose columns have these ids.
pub(crate) fn deletions_schema([path, position]: [i32; 2]) -> Result<TypePtr> {
    let fields = vec![
        primitive(path, "file_path", Scalar::String, Repetition::REQUIRED)?,
        primitive(position, "pos", Scalar::Long, Repetition::REQUIRED)?,
    ];
    Ok(Parquet::group_type_builder("table").with_fields(fields).build()?.into())
}

/// The repeated group within a list or a map, as the only field. Empty if any of `fields` is
/// missing.
fn repeated(name: &str, fields: Vec<Option<TypePtr>>) -> Result<Vec<TypePtr>> {
    let Some(fields) = fields.into_iter().collect() else { return Ok(Vec::new()) };
    let group = Parquet::group_type_builder(name).with_repetition(Repetition::REPEATED);
    Ok(vec![group.with_fields(fields).build()?.into()])
}

/// The Parquet type of a column of `scalar` values.
fn primitive(id: i32, name: &str, scalar: Scalar, repetition: Repetition) -> Result<TypePtr> {
    let plain = |physical| Parquet::primitive_type_builder(name, physical);
    let annotated = |physical, logical| plain(physical).with_logical_type(Some(logical));
    let builder = match scalar {
        Scalar::Boolean => plain(Physical::BOOLEAN),
        Scalar::Int => plain(Physical::INT32),
        Scalar::Long => plain(Physical::INT64),
        Scalar::Float => plain(Physical::FLOAT),
        Scalar::Double => plain(Physical::DOUBLE),
        Scalar::Binary => plain(Physical::BYTE_ARRAY),
        Scalar::String => annotated(Physical::BYTE_ARRAY, LogicalType::String),
        Scalar::Date => annotated(Physical::INT32, LogicalType::Date),
        // The flag of times and timestamps says whether they are adjusted to UTC.
        Scalar::Time => annotated(Physical::INT64, LogicalType::time(false, TimeUnit::MICROS)),
        Scalar::Instant => {
            annotated(Physical::INT64, LogicalType::timestamp(true, TimeUnit::MICROS))
        }
        Scalar::LocalTime => {
            annotated(Physical::INT64, LogicalType::timestamp(false, TimeUnit::MICROS))
        }
        Scalar::Decimal(precision, scale) => {
            let logical = LogicalType::decimal(scale as i32, precision as i32);
            // The fewest bytes that hold all digits and the sign. The digits need `ilog2() + 1`
            // bits, and the sign one more.
            let bytes = (10_u128.pow(precision).ilog2() + 2).div_ceil(8);
            let builder = match precision {
                ..=9 => annotated(Physical::INT32, logical),
                10..=18 => annotated(Physical::INT64, logical),
                _ => annotated(Physical::FIXED_LEN_BYTE_ARRAY, logical).with_length(bytes as i32),
            };
            builder.with_precision(precision as i32).with_scale(scale as i32)
        }
    };
    Ok(builder.with_id(Some(id)).with_repetition(repetition).build()?.into())
}
