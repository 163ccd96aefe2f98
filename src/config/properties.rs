//! Java's `.properties` text: lines to names and values, by the rules of `java.util.Properties`.
//!
//! Gives meaning to no name. Text that is neither UTF-8 nor UTF-16 is read as Latin-1, as Java reads all of it.
//!
//! A `\` at the end of a line joins it with the next. A name ends at the first `=`, `:` or space that has no `\` before
//! it. `\t`, `\n` and `\u0041` mean the same as in Java. Sections and quotes have no meaning: they are part of a value.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use vltava_protocol::encoding;

/// The names and values of a file's bytes, in order; the last of equal names should win. The error names the line.
pub fn parse_properties(bytes: &[u8]) -> Result<Vec<(String, String)>, String> {
    let text = match encoding::decode(bytes) {
        Some(text) => text,
        None if bytes.contains(&0) => {
            return Err(format!("{}: save it as UTF-8", encoding::NotText));
        }
        None => read_as_latin1(bytes),
    };
    logical_lines(&text)
        .into_iter()
        .map(|(number, line)| parse_line(&line).map_err(|why| format!("line {number}: {why}")))
        .collect()
}

fn read_as_latin1(bytes: &[u8]) -> String {
    bytes.iter().map(|&byte| char::from(byte)).collect()
}

/// The path as Java misreads it from a UTF-8 file, which it decodes as Latin-1; none if the path is unaffected.
pub fn path_in_java(path: &Path) -> Option<PathBuf> {
    let bytes = path.as_os_str().as_bytes();
    let misread = read_as_latin1(bytes);
    (misread.as_bytes() != bytes).then(|| PathBuf::from(OsStr::from_bytes(misread.as_bytes())))
}

/// The logical lines with their numbers: comments and blank lines are left out, continued lines are joined.
fn logical_lines(text: &str) -> Vec<(usize, String)> {
    let mut lines: Vec<(usize, String)> = Vec::new();
    let mut continues = false;
    for (index, line) in text.replace("\r\n", "\n").split(['\n', '\r']).enumerate() {
        let line = line.trim_start_matches(is_space);
        if !continues && (line.is_empty() || line.starts_with(['#', '!'])) {
            continue;
        }

        // Two backslashes are an escaped backslash, so only an odd number continues the line.
        let backslashes = line.bytes().rev().take_while(|&byte| byte == b'\\').count();
        let ends = backslashes % 2 == 0;
        let line = if ends { line } else { &line[..line.len() - 1] };
        match lines.last_mut() {
            Some((_, before)) if continues => before.push_str(line),
            _ => lines.push((index + 1, line.to_string())),
        }
        continues = !ends;
    }
    lines
}

fn is_space(letter: char) -> bool {
    matches!(letter, ' ' | '\t' | '\u{c}')
}

/// Splits a logical line into name and value. The name ends at the first unescaped `=`, `:` or space.
fn parse_line(line: &str) -> Result<(String, String), String> {
    let mut is_escaped = false;
    let mut end = line.len();
    for (index, letter) in line.char_indices() {
        if !is_escaped && (is_space(letter) || letter == '=' || letter == ':') {
            end = index;
            break;
        }
        is_escaped = letter == '\\' && !is_escaped;
    }

    let (name, rest) = line.split_at(end);
    let rest = rest.trim_start_matches(is_space);
    let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(is_space);
    Ok((unescape(name)?, unescape(rest)?))
}

/// Replaces the escape sequences in a name or a value.
///
/// `\u` with four digits is one unit of UTF-16, and two such escapes may form one character. So the
/// result is collected as UTF-16.
fn unescape(text: &str) -> Result<String, String> {
    if !text.contains('\\') {
        return Ok(text.to_string());
    }

    let mut units: Vec<u16> = Vec::with_capacity(text.len());
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        let letter = match letter {
            '\\' => match letters.next() {
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\u{c}',
                Some('u') => {
                    let digits: String = letters.by_ref().take(4).collect();
                    match u16::from_str_radix(&digits, 16) {
                        Ok(unit) if digits.len() == 4 => units.push(unit),
                        _ => return Err("malformed \\uxxxx encoding".to_owned()),
                    }
                    continue;
                }
                // Any other character stands for itself, and a final backslash is dropped.
                Some(other) => other,
                None => continue,
            },
            other => other,
        };
        units.extend_from_slice(letter.encode_utf16(&mut [0; 2]));
    }
    Ok(String::from_utf16_lossy(&units))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expect: &[(&str, &str)]) {
        let parsed = parse_properties(text.as_bytes()).expect("properties");
        let parsed: Vec<(&str, &str)> =
            parsed.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(parsed, expect, "{text:?}");
    }

    #[test]
    fn separators_of_name_and_value() {
        check(
            "a=b\nc: d\ne f\n  g  =  h  \ni\nj=\n",
            &[("a", "b"), ("c", "d"), ("e", "f"), ("g", "h  "), ("i", ""), ("j", "")],
        );
        check(
            "a==b\na=b:c=d\nlisteners=PLAINTEXT://:9092\n",
            &[("a", "=b"), ("a", "b:c=d"), ("listeners", "PLAINTEXT://:9092")],
        );
    }

    #[test]
    fn comments_blanks_and_long_lines() {
        check(
            "# one\n! two\n\n  # three\r\na=1,\\\n   2,\\\r\n\t3\nb=c\\\\\n#d\\\ne=f",
            &[("a", "1,2,3"), ("b", "c\\"), ("e", "f")],
        );
        check("a=1\\", &[("a", "1")]);
    }

    #[test]
    fn escapes() {
        check("a\\ b\\=c=\\u00e9\\t\\x\\uD83D\\uDE00", &[("a b=c", "é\tx😀")]);
        assert_eq!(
            parse_properties(b"\n\na=\\u12").expect_err("malformed"),
            "line 3: malformed \\uxxxx encoding"
        );
    }

    #[test]
    fn encodings_are_detected_and_unsupported_ones_are_refused() {
        let expected = [("a".to_string(), "é".to_string())];
        let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(bytes).collect()
        };
        for bytes in [
            b"a=\xe9".to_vec(),
            "a=é\n".into(),
            "\u{feff}a=é".into(),
            utf16("\u{feff}a=é\r\n", u16::to_le_bytes),
            utf16("\u{feff}a=é\n", u16::to_be_bytes),
        ] {
            assert_eq!(parse_properties(&bytes).as_deref(), Ok(&expected[..]), "{bytes:x?}");
        }
        for bytes in [b"\xff\xfe\0\0a\0\0\0", b"\xff\xfe\0\xd8".as_slice(), b"a\0=\0b\0"] {
            let error = parse_properties(bytes).expect_err("not read");
            assert!(error.contains("save it as UTF-8"), "{error}");
        }
    }

    #[test]
    fn java_takes_each_byte_of_a_path_for_a_letter() {
        let misread = path_in_java(Path::new("/data/größe"));
        assert_eq!(misread, Some(PathBuf::from("/data/grÃ¶Ã\u{9f}e")));
        assert_eq!(path_in_java(Path::new("/data/plain")), None);
    }
}
