//! Bytes as text. The files that people have saved are UTF-8, or UTF-16 as Windows programs write it.

/// Decodes the contents of a text file, and drops its byte-order mark. Returns `None` if the bytes
/// are neither UTF-8 nor UTF-16.
pub fn decode(bytes: &[u8]) -> Option<String> {
    match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => String::from_utf8(rest.to_vec()).ok(),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => guess_utf16(bytes).or_else(|| String::from_utf8(bytes.to_vec()).ok()),
    }
}

/// Decodes `bytes`, which have no byte-order mark, if they look like UTF-16.
///
/// In UTF-16 each ASCII character has a zero byte, whose position reveals the byte order. Settings
/// and JSON are full of such characters.
fn guess_utf16(bytes: &[u8]) -> Option<String> {
    let zeros_at_even = bytes.iter().step_by(2).filter(|byte| **byte == 0).count();
    let zeros_at_odd = bytes.iter().skip(1).step_by(2).filter(|byte| **byte == 0).count();
    let is_mostly_ascii = |zeros: usize| zeros > 0 && zeros * 4 >= bytes.len();

    if zeros_at_even > zeros_at_odd && is_mostly_ascii(zeros_at_even) {
        utf16(bytes, u16::from_be_bytes)
    } else if is_mostly_ascii(zeros_at_odd) {
        utf16(bytes, u16::from_le_bytes)
    } else {
        None
    }
}

/// Like [`decode`], for files whose comments may be in yet another encoding.
pub fn decode_lossy(bytes: &[u8]) -> String {
    decode(bytes).unwrap_or_else(|| String::from_utf8_lossy(bytes).into_owned())
}

/// Two hexadecimal digits in lower case for each byte.
pub fn hex(bytes: &[u8]) -> String {
    format!("{:x}", base16ct::HexDisplay(bytes))
}

/// The bytes of hexadecimal digits in either case.
pub fn from_hex(digits: &str) -> Option<Vec<u8>> {
    base16ct::mixed::decode(digits, &mut vec![0; digits.len() / 2]).ok().map(Vec::from)
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, []) = bytes.as_chunks::<2>() else { return None };
    let units: Vec<u16> = pairs.iter().map(|pair| unit(*pair)).collect();
    String::from_utf16(&units).ok().filter(|text| !text.contains('\0'))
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
    fn encodings() {
        let text = "größe=1 €\n";
        let units = || text.encode_utf16();
        let little: Vec<u8> = units().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = units().flat_map(u16::to_be_bytes).collect();
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [b"\xff\xfe", little.as_slice()].concat(),
            [b"\xfe\xff", big.as_slice()].concat(),
            little.clone(),
            big,
        ] {
            assert_eq!(decode(&bytes).as_deref(), Some(text), "{bytes:?}");
        }
        assert_eq!(decode(b"").as_deref(), Some(""));
        let cut = little.get(..little.len() - 1).expect("it is long enough");
        assert_eq!(decode(b"a=b\0c=d").as_deref(), Some("a=b\0c=d"));
        for bytes in [b"gr\xf6\xdfe".as_slice(), cut] {
            assert_eq!(decode(bytes), None, "{bytes:?}");
        }
    }
}
