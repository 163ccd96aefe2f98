//! A tiered topic that gets its master key late: no copy of its older records stays without that key.

use super::super::requests::{FETCH, fetch, fetched};
use super::*;

const KEYS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../objects/archive/tests");
const VALUE: &str = "valuevaluevalue";

fn has_value(bytes: &[u8]) -> bool {
    String::from_utf8_lossy(bytes).contains(VALUE)
}

impl Site {
    /// Whether the store has `count` remote segments and nothing else, and each needs a master key.
    fn has_only_encrypted(&self, count: usize) -> bool {
        let objects =
            Vec::from_iter(self.objects().iter().filter_map(|key| self.store.object(key)));
        let manifests =
            objects.iter().filter(|bytes| String::from_utf8_lossy(bytes).contains("masterKey"));
        objects.len() == 3 * count
            && manifests.count() == count
            && !objects.iter().any(|bytes| has_value(bytes))
    }

    fn has_value_on_disk(&self) -> bool {
        let dir = self.disk().join("t-0");
        let entries = self.files.list(&dir).expect("it is there");
        let mut logs = entries.iter().filter(|entry| entry.name.ends_with(".log"));
        logs.any(|log| self.files.read(&dir.join(&log.name)).ok().is_none_or(|it| has_value(&it)))
    }
}

#[test]
fn a_late_key_reaches_the_bucket_and_the_disk() {
    simulate(|| async {
        let masters = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(masters.path(), format!("k = {}\n", "01".repeat(32))).expect("written");
        let public = format!("{KEYS}/public.pem");
        let private = format!("{KEYS}/private.pem");
        let encrypting = [
            ("encryption.keys.location", masters.path().to_str().expect("plain")),
            ("log.cleaner.backoff.ms", "300"),
            ("rsm.config.encryption.enabled", "true"),
            ("rsm.config.encryption.key.pair.id", "a"),
            ("rsm.config.encryption.key.pairs", "a"),
            ("rsm.config.encryption.key.pairs.a.public.key.file", public.as_str()),
            ("rsm.config.encryption.key.pairs.a.private.key.file", private.as_str()),
        ];

        // Two segments are uploaded in clear, and a third one under the RSA key alone.
        let mut site = Site::new(&[], &[("local.retention.ms", "-2")]).await;
        site.write(2).await;
        site.until_stored(&[0, 1]).await;
        site.kill().await;
        site.start(&encrypting).await;
        site.open().await;
        site.write(1).await;
        eventually("the third is uploaded", || site.objects().len() == 9).await;
        assert!(site.has_value_on_disk() && !site.has_only_encrypted(3));

        assert_eq!(site.set(&[("encryption.key", "k")]).await, None);
        eventually("the bucket is encrypted", || site.has_only_encrypted(3)).await;
        eventually("the disk is encrypted", || !site.has_value_on_disk()).await;

        assert_eq!(site.set(&[("local.retention.ms", "1")]).await, None);
        site.until_starts((0, 3)).await;
        for offset in 0..3 {
            let answer = site.node().answer(&fetch("t", 0, offset), FETCH).await;
            assert_eq!(fetched(&answer).1.first(), Some(&(offset, "value".repeat(20))));
        }
    });
}
