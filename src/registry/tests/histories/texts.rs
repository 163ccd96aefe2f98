//! Writes a model's types as schemas.

use serde_json::{Value, json};

use super::model::{Field, LEAF, LOCAL, Model, Shape, Tag};
use vltava_schemas::Format;

fn tagged(mut schema: Value, is_tagged: bool) -> Value {
    if is_tagged {
        schema["confluent:tags"] = json!(["PII"]);
    }
    schema
}

impl Model {
    /// The registration of the type `root`, without its references, and the types that it declares.
    pub(super) fn registration(&self, root: usize) -> (Value, Vec<usize>) {
        let mut declared = if root == 0 { self.order.clone() } else { vec![root] };
        declared.extend((LOCAL..=LEAF).filter(|_| !self.has_references));
        let (kind, text) = match self.format {
            Format::Avro => {
                declared.clear();
                ("AVRO", self.avro(root, &mut declared).to_string())
            }
            Format::Protobuf => ("PROTOBUF", self.protobuf(root, &declared)),
            Format::Json => ("JSON", self.json(root, &declared).to_string()),
        };
        let mut body = json!({"schemaType": kind, "schema": text});
        for this in declared.iter().map(|at| &self.types[*at]) {
            for field in &this.fields {
                let owner = match (field.tag, self.format) {
                    (Some(Tag::Wildcard), _) => "**",
                    (Some(Tag::Path), Format::Json) => "$",
                    (Some(Tag::Path), Format::Avro) => &this.names[0],
                    (Some(Tag::Path), Format::Protobuf) => &this.names[0]["p.".len()..],
                    _ => continue,
                };
                body["metadata"]["tags"][format!("{owner}.{}", field.names[0])] = json!(["PII"]);
            }
        }
        (body, declared)
    }

    pub(super) fn reference_name(&self, at: usize) -> String {
        if self.format == Format::Avro { self.types[at].names[0].clone() } else { format!("s{at}") }
    }

    fn avro(&self, at: usize, declared: &mut Vec<usize>) -> Value {
        let this = &self.types[at];
        if declared.contains(&at) || (self.has_references && at >= LOCAL && !declared.is_empty()) {
            return json!(this.names[0]);
        }
        declared.push(at);
        let fields = this.fields.iter().map(|field| {
            let inner = field.holds.map_or(json!("string"), |held| self.avro(held, declared));
            let mut written = match field.shape {
                Shape::One if field.holds.is_some() => json!({"type": inner}),
                Shape::One => json!({"type": inner, "default": ""}),
                Shape::Optional => json!({"type": ["null", inner], "default": null}),
                Shape::List => json!({"type": {"type": "array", "items": inner}, "default": []}),
                Shape::Map => json!({"type": {"type": "map", "values": inner}, "default": {}}),
            };
            written["name"] = json!(field.names[0]);
            written["aliases"] = json!(field.names[1..]);
            tagged(written, field.tag == Some(Tag::Inline))
        });
        let mut written = match at {
            LEAF => json!({"type": "fixed", "size": 8}),
            _ => json!({"type": "record", "fields": fields.collect::<Value>()}),
        };
        written["name"] = json!(this.names[0]);
        written["aliases"] = json!(this.names[1..]);
        tagged(written, this.is_tagged)
    }

    fn protobuf(&self, root: usize, declared: &[usize]) -> String {
        let mut text = r#"syntax = "proto3"; package p; import "confluent/meta.proto";"#.to_owned();
        if root == 0 && self.has_references {
            text += &format!(r#"import "s{LOCAL}"; import "s{LEAF}";"#);
        }
        let all: String = declared.iter().map(|at| self.message(*at)).collect();
        if root == 0 && self.is_nested {
            format!("{text} message Outer {{ map<string, string> m = 1; {all} }}")
        } else {
            text + &all
        }
    }

    fn message(&self, at: usize) -> String {
        let kind = if at == LEAF { "enum" } else { "message" };
        let mut text = format!("{kind} T{at} {{ ");
        if self.types[at].is_tagged {
            text += &format!(r#"option (confluent.{kind}_meta) = {{ tags: ["PII"] }}; "#);
        }
        for Field { number, names, holds, shape, tag } in &self.types[at].fields {
            let inner = holds.map_or("string".to_owned(), |held| format!("T{held}"));
            let tag = tag.filter(|tag| *tag == Tag::Inline);
            let option = tag.map_or("", |_| r#" [(confluent.field_meta).tags = "PII"]"#);
            let rest = format!("{} = {number}{option};", names[0]);
            text += &match shape {
                Shape::One => format!("{inner} {rest} "),
                Shape::Optional => format!("oneof o{number} {{ {inner} {rest} }} "),
                Shape::List => format!("repeated {inner} {rest} "),
                Shape::Map => format!("map<string, {inner}> {rest} "),
            };
        }
        text + if at == LEAF { "NONE = 0; } " } else { "} " }
    }

    fn json(&self, root: usize, declared: &[usize]) -> Value {
        let mut document = if root == 0 { self.object(0) } else { json!({}) };
        for at in declared.iter().filter(|at| **at > 0) {
            let folder = self.folder.split('/').fold(&mut document, |outer, key| &mut outer[key]);
            folder[format!("T{at}")] = self.object(*at);
        }
        document
    }

    fn object(&self, at: usize) -> Value {
        let mut written = match at {
            LEAF => json!({"type": "string"}),
            _ => json!({"type": "object", "additionalProperties": !self.is_closed}),
        };
        for field in &self.types[at].fields {
            let inner = match field.holds {
                None => json!({"type": "string"}),
                Some(0) => json!({"$ref": "#"}),
                Some(held @ LOCAL..) if self.has_references => {
                    json!({"$ref": format!("s{held}#/{}/T{held}", self.folder)})
                }
                Some(held) => json!({"$ref": format!("#/{}/T{held}", self.folder)}),
            };
            let shaped = match field.shape {
                Shape::One => inner,
                Shape::Optional => json!({"oneOf": [{"type": "null"}, inner]}),
                Shape::List => json!({"type": "array", "items": inner}),
                Shape::Map => json!({"type": "object", "additionalProperties": inner}),
            };
            written["properties"][&field.names[0]] = tagged(shaped, field.tag == Some(Tag::Inline));
        }
        tagged(written, self.types[at].is_tagged)
    }
}
