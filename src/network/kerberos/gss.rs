//! The tokens of GSS-API around Kerberos (RFC 4121): the frame of the first messages, and wrapped messages.

use super::crypto::Key;
use super::der::{self, Malformed, Reader};
use vltava_protocol::der::application;

/// 1.2.840.113554.1.2.2, the mechanism Kerberos 5.
const KERBEROS: [u8; 9] = [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x12, 0x01, 0x02, 0x02];
const OBJECT_IDENTIFIER: u8 = 0x06;

/// SASL's number for "no security layer".
pub(super) const NO_LAYER: u8 = 1;

/// The kind of a framed message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    ApReq = 0x0100,
    ApRep = 0x0200,
    Error = 0x0300,
}

/// Puts a message into its frame.
pub(super) fn frame(kind: Kind, message: &[u8]) -> Vec<u8> {
    let mechanism = der::value(OBJECT_IDENTIFIER, &KERBEROS);
    der::value(application(0), &[&mechanism, &(kind as u16).to_be_bytes()[..], message].concat())
}

/// The kind of a framed message and the message.
pub(super) fn open_frame(token: &[u8]) -> Result<(Kind, &[u8]), Malformed> {
    let mut content = Reader::new(token).value(application(0))?;
    if content.value(OBJECT_IDENTIFIER)?.rest() != KERBEROS {
        return Err(Malformed);
    }
    let (kind, message) = content.rest().split_first_chunk().ok_or(Malformed)?;
    let kinds = [Kind::ApReq, Kind::ApRep, Kind::Error];
    let kind = kinds.into_iter().find(|candidate| (*candidate as u16).to_be_bytes() == *kind);
    Ok((kind.ok_or(Malformed)?, message))
}

/// The side that wraps a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Sender {
    Initiator,
    Acceptor,
}

impl Sender {
    pub(super) const fn usage(self) -> u32 {
        match self {
            Self::Acceptor => 22,
            Self::Initiator => 24,
        }
    }
}

pub(super) const HEADER: usize = 16;
const FROM_ACCEPTOR: u8 = 1;
const ENCRYPTED: u8 = 2;
const WITH_ACCEPTORS_KEY: u8 = 4;

/// Wraps a message with a checksum, without encrypting it.
pub(super) fn wrap(
    key: &Key,
    is_acceptors_key: bool,
    sender: Sender,
    sequence: u64,
    message: &[u8],
) -> Vec<u8> {
    let mut flags = if sender == Sender::Acceptor { FROM_ACCEPTOR } else { 0 };
    if is_acceptors_key {
        flags |= WITH_ACCEPTORS_KEY;
    }

    // The checksum covers the token header before the checksum's length is written into it.
    let mut header = [0; HEADER];
    header[..4].copy_from_slice(&[5, 4, flags, 0xff]);
    header[8..].copy_from_slice(&sequence.to_be_bytes());
    let checksum = key.checksum(sender.usage(), &[message, &header]);
    let length = u16::try_from(checksum.len()).expect("a checksum is short");
    header[4..6].copy_from_slice(&length.to_be_bytes());
    [&header, message, &checksum].concat()
}

/// Unwraps a message, encrypted or not. None if another key wrapped it, or it was tampered with.
///
/// Neither the sequence number nor the length of the checksum is checked: some clients always send 0 and 12, and Kafka
/// accepts them.
pub(super) fn unwrap(key: &Key, sender: Sender, token: &[u8]) -> Option<Vec<u8>> {
    let (header, body) = token.split_first_chunk::<HEADER>()?;
    // The header of a Wrap token (RFC 4121, 4.2.6.2): its id 05 04, flags, a filler, two counts of
    // 16 bits, and the sequence number.
    let [5, 4, flags, 0xff, extra_high, extra_low, rotated_high, rotated_low, ..] = *header else {
        return None;
    };
    // A token in the wrong direction could be our own, sent back to us.
    let claimed_sender =
        if flags & FROM_ACCEPTOR != 0 { Sender::Acceptor } else { Sender::Initiator };
    if claimed_sender != sender || body.is_empty() {
        return None;
    }

    // The sender has rotated the body to the right after protecting it. Undo that, and set the
    // header's count of the rotation back to zero, as it was then.
    let rotated = usize::from(u16::from_be_bytes([rotated_high, rotated_low]));
    let mut body = body.to_vec();
    let length = body.len();
    body.rotate_left(rotated % length);
    let mut header = *header;
    header[6..8].fill(0);

    if flags & ENCRYPTED != 0 {
        let mut message = key.decrypt(sender.usage(), &body)?;
        // The message ends with filler bytes and a copy of the header.
        let filler_bytes = usize::from(u16::from_be_bytes([extra_high, extra_low]));
        let end = message.len().checked_sub(HEADER)?;
        if message[end..] != header {
            return None;
        }
        message.truncate(end.checked_sub(filler_bytes)?);
        return Some(message);
    }

    // Without encryption, the header's first count is the length of the checksum. It was zero when
    // the checksum was computed.
    header[4..6].fill(0);
    let (message, checksum) = body.split_at(length.checked_sub(key.checksum_length())?);
    key.verify(sender.usage(), &[message, &header], checksum).then(|| message.to_vec())
}
