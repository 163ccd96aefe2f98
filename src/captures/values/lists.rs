//! The texts of arrays, and of the pairs of an `hstore`. Pure.

use super::schema::Datum;

/// The most elements of one value. Each takes far more memory than its text.
const ELEMENTS_MAX: usize = 1 << 20;

/// The elements of an array such as `{1,"a b",NULL}`. `None` if it has several dimensions:
/// its schema is that of one list, and a flat list would be another value.
pub(super) fn array(text: &str) -> Option<Vec<Option<String>>> {
    // An array that does not begin at the index 1 names its bounds first, as in `[0:1]={1,2}`.
    let mut rest = &text[text.find('{')?..];
    if rest.starts_with("{{") {
        return None;
    }
    let mut elements = Vec::new();
    loop {
        rest = rest.trim_start_matches(['{', '}', ',']);
        if rest.is_empty() {
            return Some(elements);
        }
        if elements.len() == ELEMENTS_MAX {
            return None;
        }
        elements.push(take_element(&mut rest)?);
    }
}

/// Converts the text of an `hstore` to a map, or to the text of an object of JSON.
pub(super) fn hstore(text: &str, is_map: bool) -> Option<Datum<'static>> {
    let pairs = pairs(text)?;
    if !is_map {
        let object = serde_json::Value::from_iter(pairs);
        return Some(Datum::Text(object.to_string().into()));
    }

    let mut entries = Vec::new();
    for (key, value) in pairs {
        let datum = match value {
            Some(text) => Datum::Text(text.into()),
            None => Datum::Null,
        };
        entries.push((key, datum));
    }
    Some(Datum::Map(entries))
}

/// The keys and values of a text such as `"a"=>"1", "b"=>NULL`. Returns `None` if the text is
/// malformed, or has too many pairs.
fn pairs(mut text: &str) -> Option<Vec<(String, Option<String>)>> {
    let mut pairs = Vec::new();
    while !text.is_empty() {
        if pairs.len() == ELEMENTS_MAX {
            return None;
        }

        // A value may be null, but a key may not.
        let key = take_element(&mut text).flatten()?;
        text = text.strip_prefix("=>")?;
        let value = take_element(&mut text)?;
        pairs.push((key, value));
        text = text.trim_start_matches([',', ' ']);
    }
    Some(pairs)
}

/// Takes one element off the beginning of `text`. Returns `Some(None)` for a null, and `None` if a
/// quoted element has no end.
fn take_element(text: &mut &str) -> Option<Option<String>> {
    let Some(quoted) = text.strip_prefix('"') else {
        let end = text.find([',', '}']).unwrap_or(text.len());
        let (element, rest) = text.split_at(end);
        *text = rest;
        return Some((element != "NULL").then(|| element.to_owned()));
    };

    let mut element = String::new();
    let mut letters = quoted.chars();
    loop {
        match letters.next()? {
            '"' => break,
            '\\' => element.push(letters.next()?),
            letter => element.push(letter),
        }
    }
    *text = letters.as_str();
    Some(Some(element))
}
