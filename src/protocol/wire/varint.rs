//! Varints, the number format of records, tagged fields and protocol buffers. Signed numbers are in zig-zag form.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VarintError {
    /// The bytes end within the varint.
    Eof,
    /// The varint does not end with the last permitted byte. Contains the value so far.
    TooLong(u64),
}

/// Reads a varint of up to 5 bytes, and returns its size too.
#[inline(always)]
pub(super) fn read_varint(bytes: &[u8]) -> Result<(i32, usize), VarintError> {
    let (raw, length) = match *bytes {
        // Fast path: the lengths and deltas of ordinary records are short.
        [a, ..] if a < 0x80 => (u32::from(a), 1),
        [a, b, ..] if b < 0x80 => (u32::from(a & 0x7f) | u32::from(b) << 7, 2),
        _ => read_raw(bytes, 5).map(|(raw, length)| (raw as u32, length))?,
    };
    Ok(((raw >> 1) as i32 ^ -((raw & 1) as i32), length))
}

/// Reads a varint of up to 10 bytes, and returns its size too.
#[inline(always)]
pub(super) fn read_varlong(bytes: &[u8]) -> Result<(i64, usize), VarintError> {
    let (raw, length) = match *bytes {
        [a, ..] if a < 0x80 => (u64::from(a), 1),
        [a, b, ..] if b < 0x80 => (u64::from(a & 0x7f) | u64::from(b) << 7, 2),
        _ => read_raw(bytes, 10)?,
    };
    Ok(((raw >> 1) as i64 ^ -((raw & 1) as i64), length))
}

/// Reads an unsigned varint of up to `length_max` bytes, and returns its size too.
#[inline(never)]
fn read_raw(bytes: &[u8], length_max: usize) -> Result<(u64, usize), VarintError> {
    let mut raw = 0_u64;
    for (index, &byte) in bytes.iter().take(length_max).enumerate() {
        raw |= u64::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            return Ok((raw, index + 1));
        }
    }
    Err(if bytes.len() < length_max { VarintError::Eof } else { VarintError::TooLong(raw) })
}

/// Takes a number without a sign, of up to 10 bytes, off the front.
pub fn take_unsigned(bytes: &mut &[u8]) -> Option<u64> {
    let (raw, length) = read_raw(bytes, 10).ok()?;
    *bytes = &bytes[length..];
    Some(raw)
}

/// Appends `value`, in 1 to 5 bytes.
pub(crate) fn write_varint(out: &mut Vec<u8>, value: i32) {
    write_unsigned(out, u64::from((value << 1 ^ value >> 31) as u32));
}

/// Appends `value`, in 1 to 10 bytes.
pub fn write_varlong(out: &mut Vec<u8>, value: i64) {
    write_unsigned(out, (value << 1 ^ value >> 63) as u64);
}

/// Appends a number without a sign, in 1 to 10 bytes.
pub fn write_unsigned(out: &mut Vec<u8>, mut raw: u64) {
    while raw >= 0x80 {
        out.push(raw as u8 | 0x80);
        raw >>= 7;
    }
    out.push(raw as u8);
}

/// The number of bytes that [`write_varint`] appends.
pub(super) const fn varint_size(value: i32) -> usize {
    raw_size((value << 1 ^ value >> 31) as u32 as u64)
}

/// The number of bytes that [`write_varlong`] appends.
pub(super) const fn varlong_size(value: i64) -> usize {
    raw_size((value << 1 ^ value >> 63) as u64)
}

/// The size of an unsigned varint: its significant bits divided by 7, rounded up, and at least 1.
const fn raw_size(raw: u64) -> usize {
    (70 - (raw | 1).leading_zeros() as usize) / 7
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsigned_numbers_are_taken_off_the_front() {
        let mut rest = &[0xac, 0x02, 0x80][..];
        assert_eq!([take_unsigned(&mut rest), take_unsigned(&mut rest)], [Some(300), None]);
    }

    #[test]
    fn varints_round_trip() {
        for value in [0, 1, -1, 63, -64, 64, 8191, 8192, i32::MAX, i32::MIN] {
            let mut out = Vec::new();
            write_varint(&mut out, value);
            assert_eq!(out.len(), varint_size(value));
            assert_eq!(read_varint(&out), Ok((value, out.len())));
            assert_eq!(read_varint(&out[..out.len() - 1]), Err(VarintError::Eof));
        }
        for value in [0, 1, -1, 1 << 40, i64::MAX, i64::MIN] {
            let mut out = Vec::new();
            write_varlong(&mut out, value);
            assert_eq!(out.len(), varlong_size(value));
            assert_eq!(read_varlong(&out), Ok((value, out.len())));
        }
        assert_eq!(
            read_varint(&[0xa0, 0x80, 0x80, 0x80, 0x80, 0]),
            Err(VarintError::TooLong(0x20))
        );
    }
}
