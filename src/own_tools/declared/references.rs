//! *References*, `${env:NAME}` and `${file:PATH}`: finds their values, and keeps these out of all
//! output. A file may refer to anything that the command can read, in any setting. So a value is
//! hidden because it comes from a reference, whatever its setting is called.

use std::path::Path;

use super::wanted::read;
use vltava_protocol::encoding;

const START: &str = "${";
/// Stands for the characters of [`START`] themselves.
const ESCAPED_START: &str = "$${";

/// A reference as it is written, with its value. It has no `Debug`, which would show the value.
#[derive(Clone)]
pub(super) struct Reference {
    written: String,
    value: String,
}

/// Replaces each reference in `text` with its value, and also returns the references. An error
/// shows only the reference, since the rest may be a secret.
pub(super) fn resolve(mut text: &str) -> Result<(String, Vec<Reference>), String> {
    let mut result = String::new();
    let mut references = Vec::new();
    while let Some((before, rest)) = text.split_once(START) {
        if let Some(before) = before.strip_suffix('$') {
            result += before;
            result += START;
            text = rest;
            continue;
        }

        let (inner, after) = rest.split_once('}').ok_or("a reference lacks its }")?;
        let content = match inner.split_once(':') {
            Some(("env", name)) => std::env::var(name).ok(),
            Some(("file", path)) => encoding::decode(&read(Path::new(path))?),
            _ => return Err("a reference is ${env:NAME} or ${file:PATH}".to_owned()),
        };
        let written = format!("{START}{inner}}}");
        let value = content.unwrap_or_default().trim_end_matches(['\r', '\n']).to_owned();
        if value.is_empty() {
            return Err(format!("{written} has no value"));
        }

        result += before;
        result += &value;
        references.push(Reference { written, value });
        text = after;
    }
    Ok((result + text, references))
}

/// The text for a file that has no references, and resolves to `value`.
pub(super) fn escaped(value: &str) -> String {
    value.replace(START, ESCAPED_START)
}

/// Puts `references` in the place of their values in an error `message`. A message may quote only a
/// part of a value, such as one element of a list, so each word of a value is replaced too.
pub(super) fn hide(message: &str, references: &[Reference]) -> String {
    let mut hidden = String::new();
    let mut rest = message;
    while let Some(first) = rest.chars().next() {
        // The next word, or the next character that is no part of a word.
        let word_end = rest.find(is_separator).unwrap_or(rest.len());
        let piece = &rest[..word_end.max(first.len_utf8())];

        let whole = references
            .iter()
            .find(|it| it.value.len() >= piece.len() && rest.starts_with(&it.value));
        let part = || references.iter().find(|it| it.has_word(piece));
        match whole.or_else(part) {
            Some(reference) => hidden += &reference.written,
            None => hidden += piece,
        }
        rest = &rest[whole.map_or(piece.len(), |reference| reference.value.len())..];
    }
    hidden
}

impl Reference {
    fn has_word(&self, word: &str) -> bool {
        self.value.split(is_separator).any(|own| own.eq_ignore_ascii_case(word))
    }
}

fn is_separator(letter: char) -> bool {
    !letter.is_alphanumeric()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_shows_neither_a_value_nor_its_parts() {
        let references = [Reference { written: "${env:A}".into(), value: "!Hush,tea-7".into() }];
        assert_eq!(hide("Invalid value !Hush,tea-7.", &references), "Invalid value ${env:A}.");
        assert_eq!(hide("no rack 'hush' in 17", &references), "no rack '${env:A}' in 17");
    }

    #[test]
    fn an_escaped_text_refers_to_nothing() {
        for value in ["${env:PATH}", "a$${b", "$$${${", "$"] {
            let (resolved, references) = resolve(&escaped(value)).unwrap();
            assert_eq!((resolved.as_str(), references.len()), (value, 0));
        }
    }
}
