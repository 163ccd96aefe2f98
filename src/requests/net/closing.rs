//! The end of a connection, without a reset.
//!
//! Closing a socket with unread bytes resets the connection, and a reset discards responses that the peer has not
//! received yet. So the sending side is closed first, and whatever the peer still sends is read and dropped: for a
//! bounded time, and up to a bounded amount.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use vltava_network::transport::Stream;

/// How long a peer has to close its side after a refused request. Clients do so as soon as they read EOF.
pub(super) const DRAIN_MAX: Duration = Duration::from_secs(1);

/// How many bytes the peer may still send during [`DRAIN_MAX`].
const DRAIN_BYTES_MAX: u64 = 16 << 20;

/// Closes `stream` after the peer has closed its side, or after `drain_max`. With a time of zero only the bytes that
/// have arrived already are dropped.
pub(super) async fn close(mut stream: Stream, drain_max: Duration) {
    let drained = async {
        // With TLS the shutdown flushes the session's buffered bytes, which may wait for the peer.
        stream.shutdown().await?;
        let mut rest = stream.take(DRAIN_BYTES_MAX);
        tokio::io::copy(&mut rest, &mut tokio::io::sink()).await
    };
    // The socket is closed afterwards, whether draining succeeds, fails or times out.
    let _ = tokio::time::timeout(drain_max, drained).await;
}
