//! Each kind of request by a number, so that the fuzzer reaches the parsers of all answers.

use bytes::Bytes;

use super::Store;

impl Store {
    /// Makes one attempt at a request, and returns whether it has succeeded.
    pub async fn attempt_kind(&self, kind: u8) -> bool {
        let backend = &self.0.backend;
        match kind % 6 {
            0 => backend.list("", None).await.is_ok(),
            1 => backend.get("a", Some(1..3), 2).await.is_ok(),
            2 => backend.put("a", Bytes::from_static(b"abc"), true).await.is_ok(),
            3 => backend.size("a").await.is_ok(),
            4 => backend.delete(&["a".to_owned(), "b".to_owned()]).await.is_ok(),
            _ => backend.begin("a").await.is_ok(),
        }
    }
}
