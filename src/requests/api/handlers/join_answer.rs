//! Encodes JoinGroup responses. The response for the group's leader has the metadata of all
//! members. Large metadata is sent from the group's own memory, so that a response of many
//! megabytes needs hardly any memory of its own.
//!
//! Responses without large metadata are encoded as usual.

use bytes::Bytes;

use super::join_group;
use crate::api::answer::{Answer, Outgoing, Part, Pending};
use crate::api::context::{Call, Head};
use crate::api::throttle::TimeCharge;
use crate::api::{Refusal, begin_frame, end_frame, frame, table};
use vltava_protocol::wire::codec::{EncodeError, Reader, Wire, Writer};
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::messages::join_group::{JoinGroupRequest, JoinGroupResponse};

/// Metadata of this size or more is a piece of its own. Smaller metadata is cheaper to copy.
const PIECE_BYTES_MIN: usize = 16 << 10;

/// Decodes the request, runs its handler, and encodes the response.
pub(crate) fn serve(call: Call, reader: Reader) -> Result<Pending, Refusal> {
    let request = table::decode::<JoinGroupRequest>(&call, reader)?;
    let head = call.head();
    let charge = TimeCharge::new::<JoinGroupRequest>(&call);
    Ok(Box::pin(async move {
        let mut response = join_group::handle(call, request).await;
        if let Some(charge) = charge {
            charge.apply(&mut response);
        }
        framed(head, response)
    }))
}

fn framed(head: Head, response: JoinGroupResponse) -> Answer {
    if response.members.iter().all(|member| member.metadata.len() < PIECE_BYTES_MIN) {
        return frame::<JoinGroupRequest>(head, &response);
    }
    match in_pieces(head, response) {
        Ok(outgoing) => Answer::Frame(outgoing),
        Err(error) => {
            // As with any response that cannot be encoded, the client must not be left waiting.
            tracing::error!(%error, "cannot encode the JoinGroup response for the group leader");
            Answer::Close
        }
    }
}

/// Encodes a response as a list of pieces. Each large metadata of a member is a piece of its own,
/// which shares the group's memory instead of being copied.
///
/// The generated codec would copy everything. So it gets the response without its members, and each
/// member without its metadata. Both are last fields: the writer is rewound to where the empty
/// field begins, and the real content is written by hand.
fn in_pieces(head: Head, mut response: JoinGroupResponse) -> Result<Outgoing, EncodeError> {
    let version = head.version;
    let members = std::mem::take(&mut response.members);
    let mut writer = begin_frame::<JoinGroupRequest>(head)?;
    response.encode(&mut writer, version)?;
    writer.set_flexible(JoinGroupResponse::is_flexible(version));
    reopen_last_field(&mut writer, members.len())?;

    let mut pieces = Vec::new();
    for mut member in members {
        let metadata: Bytes = std::mem::take(&mut member.metadata);
        member.write(&mut writer, version)?;
        reopen_last_field(&mut writer, metadata.len())?;
        if metadata.len() < PIECE_BYTES_MIN {
            writer.put(&metadata);
        } else {
            pieces.push(Part::Bytes(writer.buffer().split()));
            pieces.push(Part::Shared(metadata));
        }
        writer.tag_count(0)?; // the member's tagged fields
    }

    writer.tag_count(0)?; // the response's tagged fields
    pieces.push(Part::Bytes(writer.into_buffer()));
    Ok(joined(pieces))
}

/// Replaces the empty list or byte string at the end, and the tags after it, with the length prefix for `count`
/// elements.
fn reopen_last_field(writer: &mut Writer, count: usize) -> Result<(), EncodeError> {
    let count = u32::try_from(count).map_err(|_| EncodeError::Length(count))?;
    // A compact length and the number of tags, one byte each; or a length of four bytes.
    let empty_bytes = if writer.is_flexible() { 2 } else { 4 };
    let end = writer.len().saturating_sub(empty_bytes);
    writer.buffer().truncate(end);
    if writer.is_flexible() {
        // A compact length is one higher, because 0 means null.
        writer.uvarint(count.wrapping_add(1));
    } else {
        writer.i32(count.cast_signed());
    }
    Ok(())
}

/// Makes a frame of `pieces`, the first of which has the header.
fn joined(pieces: Vec<Part>) -> Outgoing {
    let more_bytes = pieces.iter().skip(1).map(Part::len).sum();
    let mut pieces = pieces.into_iter();
    let head = match pieces.next() {
        Some(Part::Bytes(head)) => end_frame(head, more_bytes),
        _ => Default::default(),
    };
    Outgoing { head, tail: pieces.collect(), errors: Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::messages::join_group::JoinGroupResponseMember;

    fn bytes(answer: Answer) -> (Vec<u8>, usize) {
        let Answer::Frame(outgoing) = answer else { panic!("no frame") };
        let mut all = outgoing.head.to_vec();
        for part in &outgoing.tail {
            match part {
                Part::Bytes(bytes) => all.extend_from_slice(bytes),
                Part::Shared(bytes) => all.extend_from_slice(bytes),
                Part::File(_) => panic!("no file"),
            }
        }
        (all, outgoing.tail.len())
    }

    #[test]
    fn the_pieces_equal_the_plain_encoding_in_every_version() {
        let member = |n: usize| JoinGroupResponseMember {
            member_id: format!("member {n}"),
            group_instance_id: None,
            metadata: vec![n as u8; n * PIECE_BYTES_MIN / 2].into(),
            ..Default::default()
        };
        for version in JoinGroupResponse::VERSIONS {
            let response = JoinGroupResponse {
                generation_id: 7,
                protocol_name: Some("range".into()),
                leader: "member 1".into(),
                members: (0..5).map(member).collect(),
                ..Default::default()
            };
            let head = Head { version, correlation_id: 9 };
            let (whole, _) = bytes(frame::<JoinGroupRequest>(head, &response));
            let (pieces, count) = bytes(framed(head, response));
            assert!(whole == pieces, "version {version}");
            // Three members have large metadata, and each of them sits between two others.
            assert_eq!(count, 6);
        }
    }
}
