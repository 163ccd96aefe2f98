//! Records of the coordinators as JSON: `{"key": {"type", "data"}, "value": {"version", "data"}}`, as Kafka's
//! formatters have them.

use bytes::Bytes;
use serde_json::{Value, json};

use super::group::{GroupKey, GroupValue};
use super::share::{ShareKey, ShareValue};
use super::transaction::{TransactionKey, TransactionValue};
use crate::wire::codec::{DecodeError, Reader};

fn with_version(
    value: Option<Bytes>,
    decode: impl FnOnce(Bytes, i16) -> Result<Value, DecodeError>,
) -> Result<Value, DecodeError> {
    let Some(bytes) = value else { return Ok(Value::Null) };
    let version = Reader::new(bytes.clone()).i16()?;
    Ok(json!({"version": version, "data": decode(bytes, version)?}))
}

/// A record of `__consumer_offsets`; none if the type of its key is not wanted.
pub fn group(
    key: Bytes,
    value: Option<Bytes>,
    is_wanted: impl Fn(i16) -> bool,
) -> Result<Option<Value>, DecodeError> {
    let key = GroupKey::decode(key)?;
    let kind = key.key();
    if !is_wanted(kind) {
        return Ok(None);
    }
    let value =
        with_version(
            value,
            |bytes, version| Ok(GroupValue::decode(kind, bytes)?.to_json(version)),
        )?;
    Ok(Some(json!({"key": {"type": kind, "data": key.to_json(0)}, "value": value})))
}

/// A record of `__transaction_state`.
pub fn transaction(key: Bytes, value: Option<Bytes>) -> Result<Option<Value>, DecodeError> {
    let key = TransactionKey::decode(key)?;
    let kind = key.key();
    let value = with_version(value, |bytes, version| {
        Ok(TransactionValue::decode(kind, bytes)?.to_json(version))
    })?;
    Ok(Some(json!({"key": {"type": kind, "data": key.to_json(0)}, "value": value})))
}

/// A record of `__share_group_state`.
pub fn share(key: Bytes, value: Option<Bytes>) -> Result<Option<Value>, DecodeError> {
    let key = ShareKey::decode(key)?;
    let kind = key.key();
    let value =
        with_version(
            value,
            |bytes, version| Ok(ShareValue::decode(kind, bytes)?.to_json(version)),
        )?;
    Ok(Some(json!({"key": {"type": kind, "data": key.to_json(0)}, "value": value})))
}
