//! An entry of a `.txnindex` file: an aborted transaction, behind the version, an i16.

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
