//! An entry of a `.txnindex` file: an i16 version, then an aborted transaction.

use crate::wire::message::message;

message! {
    /// An aborted transaction.
    AbortedTxn (0..=0) {
        producer_id: i64;
        first_offset: i64;
        last_offset: i64;
        last_stable_offset: i64;
    }
}
