//! Bytes as text. The files that people have saved are UTF-8, or UTF-16 as Windows programs write it.

/// The text of `bytes`, without its byte-order mark; none where it is neither UTF-8 nor UTF-16.
pub fn decode(bytes: &[u8]) -> Option<String> {
    let little = |bytes: &[u8]| utf16(bytes, u16::from_le_bytes);
    let big = |bytes: &[u8]| utf16(bytes, u16::from_be_bytes);
    match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => String::from_utf8(rest.to_vec()).ok(),
        [0xff, 0xfe, rest @ ..] => little(rest),
        [0xfe, 0xff, rest @ ..] => big(rest),
        _ => {
            let zeros = |parity: usize| {
                bytes.iter().skip(parity).step_by(2).filter(|byte| **byte == 0).count()
            };
            // Without a byte-order mark, the zero bytes next to ASCII characters reveal UTF-16. Settings and JSON are
            // full of such characters.
            let is_full = |zeros: usize| zeros > 0 && zeros * 4 >= bytes.len();
            let text = match (zeros(0), zeros(1)) {
                (first, second) if first > second && is_full(first) => big(bytes),
                (_, second) if is_full(second) => little(bytes),
                _ => None,
            };
            text.or_else(|| String::from_utf8(bytes.to_vec()).ok())
        }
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
