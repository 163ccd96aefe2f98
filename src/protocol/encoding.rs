//! Bytes as text. The files that people have saved are UTF-8, or UTF-16 as Windows programs write it.

use encoding_rs::UTF_8;

/// The error for a file that has NUL characters, as UTF-16 without its mark has.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("it is neither UTF-8, nor UTF-16 with a byte order mark")]
pub struct NotText;

/// Decodes the contents of a text file, and drops its byte order mark. Returns `None` if the bytes
/// are malformed, or have NUL characters.
pub fn decode(bytes: &[u8]) -> Option<String> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    (!is_malformed && !text.contains('\0')).then(|| text.into_owned())
}

/// Like [`decode`], for files whose comments may be in another encoding.
pub fn decode_lossy(bytes: &[u8]) -> Result<String, NotText> {
    let (text, ..) = UTF_8.decode(bytes);
    if text.contains('\0') { Err(NotText) } else { Ok(text.into_owned()) }
}

/// Two hexadecimal digits in lower case for each byte.
pub fn hex(bytes: &[u8]) -> String {
    format!("{:x}", base16ct::HexDisplay(bytes))
}

/// The bytes of hexadecimal digits in either case.
pub fn from_hex(digits: &str) -> Option<Vec<u8>> {
    base16ct::mixed::decode(digits, &mut vec![0; digits.len() / 2]).ok().map(Vec::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hexadecimal_has_two_digits_for_each_byte() {
        assert_eq!((hex(&[10, 255]), from_hex("0aFf")), ("0aff".to_owned(), Some(vec![10, 255])));
        assert_eq!(["abc", "+1", "é"].map(from_hex), [None, None, None]);
    }

    #[test]
    fn only_a_byte_order_mark_says_that_a_file_is_utf_16() {
        let text = "größe=1 €\n";
        let units = || text.encode_utf16();
        let little: Vec<u8> = units().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = units().flat_map(u16::to_be_bytes).collect();
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [b"\xff\xfe", little.as_slice()].concat(),
            [b"\xfe\xff", big.as_slice()].concat(),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Some(text), "{bytes:?}");
        }
        assert_eq!(decode(b"").as_deref(), Some(""));

        let ascii: Vec<u8> = "a=b".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for unmarked in [little, big, ascii] {
            assert_eq!((decode(&unmarked), decode_lossy(&unmarked)), (None, Err(NotText)));
        }
        assert_eq!(decode(b"\xff\xfea\0b"), None);
        assert_eq!(decode(b"gr\xf6\xdfe"), None);
        assert_eq!(decode_lossy(b"# \xf6\na=b").as_deref(), Ok("# \u{fffd}\na=b"));
    }
}
