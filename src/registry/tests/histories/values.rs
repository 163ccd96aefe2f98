//! Writes random records of a model, in which each value is a marker that occurs once.

use super::model::{Dice, Field, LEAF, Model, Secrets, Shape};
use vltava_schemas::Format;

pub(super) struct Writer<'a> {
    pub(super) model: &'a Model,
    pub(super) secrets: &'a Secrets,
    pub(super) dice: &'a mut Dice,
    /// The bytes of each value, and whether it is secret.
    pub(super) markers: Vec<(Vec<u8>, bool)>,
}

fn varint(number: usize) -> Vec<u8> {
    match number {
        ..0x80 => vec![number as u8],
        _ => [vec![number as u8 | 0x80], varint(number >> 7)].concat(),
    }
}

fn delimited(number: usize, bytes: &[u8]) -> Vec<u8> {
    [&varint(number << 3 | 2), &varint(bytes.len()), bytes].concat()
}

impl Writer<'_> {
    pub(super) fn record(&mut self, owner: usize, depth: usize, is_secret: bool) -> Vec<u8> {
        let model = self.model;
        let mut parts = Vec::new();
        for field in &model.types[owner].fields {
            let is_secret = is_secret || self.secrets.has(owner, field, depth);
            let count = match field.shape {
                Shape::One => 1,
                _ if depth > 1 && field.holds.is_some() => 0,
                Shape::Optional => self.dice.below(2),
                Shape::List | Shape::Map => self.dice.below(3),
            };
            let values = (0..count).map(|_| self.value(field, depth, is_secret)).collect();
            parts.push(match model.format {
                Format::Avro => avro(field, values, self.dice.one_in(4)),
                Format::Protobuf => protobuf(field, values),
                Format::Json => json(field, values),
            });
        }
        match model.format {
            Format::Json => [b"{", &parts.join(&b',')[..], b"}"].concat(),
            _ => parts.concat(),
        }
    }

    fn value(&mut self, field: &Field, depth: usize, is_secret: bool) -> Vec<u8> {
        let format = self.model.format;
        let count = self.markers.len();
        let marker = match field.holds {
            Some(held @ ..LEAF) => return self.record(held, depth + 1, is_secret),
            Some(_) if format == Format::Protobuf => varint(0x7e << 21 | count << 7 | 0x7e),
            _ => format!("<{count:06}>").into_bytes(),
        };
        self.markers.push((marker.clone(), is_secret));
        match (format, field.holds) {
            (Format::Avro, None) => [vec![16], marker].concat(),
            (Format::Json, _) => [b"\"", &marker[..], b"\""].concat(),
            _ => marker,
        }
    }
}

fn avro(field: &Field, values: Vec<Vec<u8>>, states_size: bool) -> Vec<u8> {
    let count = values.len();
    let block = match field.shape {
        Shape::One => return values.concat(),
        _ if count == 0 => return vec![0],
        Shape::Optional => return [vec![2], values.concat()].concat(),
        Shape::List => values.concat(),
        Shape::Map => {
            (b'a'..).zip(values).flat_map(|(key, it)| [vec![2, key], it].concat()).collect()
        }
    };
    if states_size {
        [varint(2 * count - 1), varint(2 * block.len()), block, vec![0]].concat()
    } else {
        [varint(2 * count), block, vec![0]].concat()
    }
}

fn protobuf(field: &Field, values: Vec<Vec<u8>>) -> Vec<u8> {
    let is_enum = field.holds == Some(LEAF);
    let put = |number: usize, value: Vec<u8>| {
        if is_enum { [varint(number << 3), value].concat() } else { delimited(number, &value) }
    };
    let entry = |(key, it)| delimited(field.number, &[delimited(1, &[key]), put(2, it)].concat());
    match field.shape {
        Shape::List if is_enum => delimited(field.number, &values.concat()),
        Shape::Map => (b'a'..).zip(values).flat_map(entry).collect(),
        _ => values.into_iter().flat_map(|value| put(field.number, value)).collect(),
    }
}

fn json(field: &Field, values: Vec<Vec<u8>>) -> Vec<u8> {
    let mut texts = values.into_iter().map(|value| String::from_utf8(value).unwrap());
    let value = match field.shape {
        Shape::One | Shape::Optional => texts.next().unwrap_or("null".to_owned()),
        Shape::List => format!("[{}]", texts.collect::<Vec<_>>().join(", ")),
        Shape::Map => {
            let entries = ('a'..).zip(texts).map(|(key, text)| format!("\"{key}\": {text}"));
            format!("{{{}}}", entries.collect::<Vec<_>>().join(", "))
        }
    };
    format!("\"{}\": {value}", field.names[0]).into_bytes()
}
