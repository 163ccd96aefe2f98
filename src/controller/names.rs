//! Checks topic names, and finds names that are equal in metrics. Existing topics play no part here.
//!
//! Kafka's metrics replace `.` by `_`, so `a.b` and `a_b` would share a series. The second of two such topics is
//! refused.

use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::TOPIC_NAME_LENGTH_MAX;

/// Checks a topic's name.
pub fn validate(name: &str) -> Result<(), ApiError> {
    let Some(reason) = reason_invalid(name) else { return Ok(()) };
    Err(ApiError::new(ErrorCode::InvalidTopicException, format!("Topic name is invalid: {reason}")))
}

fn reason_invalid(name: &str) -> Option<String> {
    if name.is_empty() {
        return Some("the empty string is not allowed".to_owned());
    }
    if name == "." || name == ".." {
        return Some(format!("'{name}' is not allowed"));
    }
    if name.encode_utf16().count() > TOPIC_NAME_LENGTH_MAX {
        return Some(format!("'{name}' has more than {TOPIC_NAME_LENGTH_MAX} characters"));
    }
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    if !name.bytes().all(legal) {
        return Some(format!("'{name}' may have only a-z, A-Z, 0-9, '.', '_' and '-'"));
    }
    None
}

/// The name of `topic` in metrics. `None` if it has no `.` or `_`, and so cannot collide with
/// another.
pub(crate) fn metrics_name(topic: &str) -> Option<String> {
    topic.contains(['.', '_']).then(|| topic.replace('.', "_"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reason(name: &str) -> String {
        validate(name).expect_err("the name should be refused").text().to_owned()
    }

    #[test]
    fn names_are_validated_as_in_kafka() {
        assert_eq!(validate("tour-a"), Ok(()));
        assert_eq!(validate(&"x".repeat(249)), Ok(()));
        assert_eq!(reason(""), "Topic name is invalid: the empty string is not allowed");
        assert_eq!(reason(".."), "Topic name is invalid: '..' is not allowed");
        assert!(reason(&"x".repeat(250)).ends_with("has more than 249 characters"));
        assert_eq!(
            reason("tour/bad"),
            "Topic name is invalid: 'tour/bad' may have only a-z, A-Z, 0-9, '.', '_' and '-'"
        );
    }

    #[test]
    fn dots_and_underscores_collide() {
        assert_eq!(metrics_name("a.b_c").as_deref(), Some("a_b_c"));
        assert_eq!(metrics_name("a-b"), None);
    }
}
