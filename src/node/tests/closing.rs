//! Connections that the node closes: the client still receives every response that it is owed.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use super::harness::with_node;
use super::peer::Peer;
use super::requests::*;
use vltava_protocol::wire::exchange;
use vltava_protocol::wire::message::Request;
use vltava_protocol::wire::messages::metadata::MetadataRequest;

/// Three valid requests in a row.
fn three<R: Request>(request: &R, version: i16) -> Vec<u8> {
    let frame = |id| exchange::frame(request, version, id, Some("client")).expect("encodes");
    [1, 2, 3].into_iter().flat_map(frame).collect()
}

/// Sends `bytes` in one go, and returns the correlation ids of all responses up to the end of the stream.
fn responses(address: &str, bytes: &[u8], closes_its_side: bool) -> Vec<u32> {
    let mut stream = TcpStream::connect(address).expect("connected");
    stream.set_read_timeout(Some(Duration::from_secs(60))).expect("an option");
    stream.write_all(bytes).expect("sent");
    if closes_its_side {
        stream.shutdown(Shutdown::Write).expect("still open");
    }
    let mut received = Vec::new();
    stream.read_to_end(&mut received).expect("the end of the stream, not a reset");
    let mut rest = received.as_slice();
    let mut ids = Vec::new();
    while let Some((length, more)) = rest.split_first_chunk::<4>() {
        let frame;
        (frame, rest) = more.split_at(u32::from_be_bytes(*length) as usize);
        ids.push(u32::from_be_bytes(*frame.first_chunk().expect("a header")));
    }
    ids
}

#[test]
fn responses_that_are_owed_are_sent_before_a_connection_is_closed() {
    with_node(&[], async |node| {
        node.create_topic("topic", 1).await;
        let address = node.address(0);
        let unknown_api = [0, 0, 0, 8, 0x7f, 0x7f, 0, 0, 0, 0, 0, 4].as_slice();
        let negative_length = [0xff; 4].as_slice();
        let produce = three(&produce("topic", 0, batch(&["a".to_owned()], None)), PRODUCE);
        let metadata = three(&MetadataRequest::default(), 9);
        let check = move || {
            for good in [produce, metadata] {
                for bad in [unknown_api, negative_length] {
                    // The bytes after the bad request stay unread until the connection is closed.
                    let all = [&good, bad, &[0; 300_000]].concat();
                    assert_eq!(responses(&address, &all, false), [1, 2, 3], "{bad:?}");
                }
                assert_eq!(responses(&address, &good, true), [1, 2, 3], "the client closes");
            }
        };
        tokio::task::spawn_blocking(check).await.expect("all responses arrive");
    });
}
