//! Estimates the memory of a text before it is parsed. Many small parts take far more than their bytes.

/// The memory for each byte of a schema, and for each of its values or declarations.
const PER_BYTE: usize = 8;
const PER_PART: usize = 128;

/// The memory that the parsing of a schema may take, in any format.
pub fn weight(text: &str) -> usize {
    let parts = text.bytes().filter(|byte| matches!(byte, b',' | b'[' | b'{' | b';')).count();
    PER_BYTE * text.len() + PER_PART * parts
}

/// Follows JSON byte by byte, to tell its structure from the content of its strings.
#[derive(Default)]
pub struct Quoting {
    is_inside: bool,
    is_escaped: bool,
}

impl Quoting {
    /// Consumes the next byte of the text, and returns whether it belongs to a string, quotes
    /// included.
    #[inline]
    pub const fn covers(&mut self, byte: u8) -> bool {
        let was_inside = self.is_inside;
        if byte == b'"' && !self.is_escaped {
            self.is_inside = !was_inside;
        }
        self.is_escaped = was_inside && byte == b'\\' && !self.is_escaped;
        was_inside || self.is_inside
    }
}

/// The approximate number of values in a JSON text.
pub fn values_in(json: &[u8]) -> usize {
    let mut quoting = Quoting::default();
    let mut count = 0;
    for &byte in json {
        count += usize::from(!quoting.covers(byte) && matches!(byte, b',' | b'[' | b'{'));
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_in_strings_do_not_count() {
        assert_eq!(values_in(br#"{"a":[1,2],"b":"\",[{"}"#), 4);
    }
}
