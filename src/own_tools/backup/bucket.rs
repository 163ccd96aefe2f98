//! The files of backups in a bucket, for a user who may lack the right to list it.
//!
//! Without that right, S3 answers "denied" for a file that does not exist. To tell this from a real
//! denial, a writer stores a probe file once and tries to read it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use bytes::Bytes;

use vltava_objects::object_store::{Error, Found, Store};

/// The size limit of a file. A file of records has about 16 MiB, and a manifest about 100 bytes for each such file.
pub(super) const FILE_BYTES_MAX: usize = 1 << 30;
/// A file that is written and read again, to find out whether this user may read.
const PROBE: &str = "probe";

pub(super) struct Bucket {
    store: Store,
    /// Whether the command may write [`PROBE`].
    is_writer: bool,
    /// Whether [`PROBE`] could be read. If so, "denied" means that a file does not exist.
    has_probed: Cell<bool>,
    /// The files that were assumed missing after a denial. If one exists after all, it must not be overwritten.
    unseen: RefCell<BTreeSet<String>>,
}

impl Bucket {
    pub(super) fn new(store: Store, is_writer: bool) -> Self {
        Self { store, is_writer, has_probed: Cell::new(false), unseen: RefCell::default() }
    }

    pub(super) fn store(&self) -> &Store {
        &self.store
    }

    /// Writes a file. One that was only assumed to be missing is written on the condition that it
    /// does not exist, if the store supports that.
    pub(super) async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        if !self.unseen.borrow().contains(name) {
            return self.store.put(name, bytes).await;
        }

        let outcome = match self.store.put_new(name, bytes.clone()).await {
            // After any other refusal the file may exist.
            Err(Error::Unsupported(_)) => self.store.put(name, bytes).await,
            Err(Error::Exists(_)) => {
                Err(Error::Exists("the file exists, but this user may not read it".to_owned()))
            }
            outcome => outcome,
        };
        if outcome.is_ok() {
            self.unseen.borrow_mut().remove(name);
        }
        outcome
    }

    pub(super) async fn get(&self, name: &str) -> Result<Option<Vec<u8>>, Error> {
        match self.store.find(name, None, FILE_BYTES_MAX).await? {
            Found::Object(bytes) => Ok(Some(bytes.into())),
            Found::Missing => Ok(None),
            Found::Archived(why) => Err(Error::Refused(why)),
            Found::Denied(why) => {
                self.check_missing(&why).await?;
                self.unseen.borrow_mut().insert(name.to_owned());
                Ok(None)
            }
        }
    }

    /// Whether the file exists, even if the store has moved it to an archive class.
    pub(super) async fn has(&self, name: &str) -> Result<bool, Error> {
        // A store may ignore the range.
        match self.store.find(name, Some(0..1), FILE_BYTES_MAX).await? {
            Found::Object(_) | Found::Archived(_) => Ok(true),
            Found::Missing => Ok(false),
            Found::Denied(why) => self.check_missing(&why).await.map(|()| false),
        }
    }

    /// Fails unless a denial means that there is no such file.
    async fn check_missing(&self, denial: &str) -> Result<(), Error> {
        if self.is_writer && !self.has_probed.get() {
            // Other errors are ignored: reading the probe shows what this user may do.
            if let Err(error @ Error::Unavailable(_)) =
                self.store.put(PROBE, "vltava\n".into()).await
            {
                return Err(error);
            }
            let found = self.store.find(PROBE, None, FILE_BYTES_MAX).await?;
            self.has_probed.set(matches!(found, Found::Object(_)));
        }

        if self.has_probed.get() {
            Ok(())
        } else {
            Err(Error::Refused(format!(
                "{denial}. Reading needs the right to get objects, and writing the right to create and replace them; without \
                 the right to list (s3:ListBucket, storage.objects.list) this is also the answer for a missing file"
            )))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use std::time::Duration;

    use tokio::net::TcpListener;
    use tokio::time::Instant;

    use super::super::place::TIME_LIMIT;
    use super::*;
    use vltava_network::http::{self, Body, Head, Limits, Reply};

    const LONG: Duration = Duration::from_secs(60);

    /// Runs `test` on a writable bucket. `denies` decides each GET from its head and from whether the file exists.
    async fn with_store(denies: &dyn Fn(&Head, bool) -> bool, test: impl AsyncFnOnce(Bucket)) {
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = format!("http://{}", socket.local_addr().expect("it is bound"));
        let files = &RefCell::new(BTreeMap::<String, Vec<u8>>::new());
        let limits =
            Limits { head_bytes_max: 8192, idle_max: None, head_max: LONG, piece_max: LONG };
        let answer = async move |head: Head, upload: http::Upload| {
            let sent = upload.read(1 << 20, LONG).await.expect("a body");
            let known = files.borrow().get(&head.path).cloned();
            let is_conditional = head.header("If-None-Match").is_some();
            let (status, body) = match (head.method.as_str(), known) {
                ("GET", known) if denies(&head, known.is_some()) => {
                    (403, "<Code>AccessDenied</Code>".into())
                }
                ("GET", known) => known.map_or((404, Vec::new()), |bytes| (200, bytes)),
                _ if is_conditional && head.path.ends_with("/old-store") => (501, Vec::new()),
                _ if is_conditional && head.path.ends_with("/refused") => (403, Vec::new()),
                (_, Some(_)) if is_conditional => (412, Vec::new()),
                _ => {
                    files.borrow_mut().insert(head.path, sent);
                    (200, Vec::new())
                }
            };
            let body = Body::whole(body);
            let deadline = Instant::now() + LONG;
            Reply { status, headers: Vec::new(), body, deadline, time_limit: LONG }
        };
        let serving = async {
            while let Ok((stream, _)) = socket.accept().await {
                // The client may disconnect as soon as it has its response.
                let _ = http::serve(Box::new(stream), limits, &|a, b| Box::pin(answer(a, b))).await;
            }
        };
        let variables = Arc::new(move |name: &str| match name {
            "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" => Some("me".to_owned()),
            _ => (name == "AWS_ENDPOINT_URL").then(|| address.clone()),
        });
        let store = Store::at_url("s3://bucket/main", variables, TIME_LIMIT).expect("it is valid");
        tokio::select! {
            () = serving => panic!("the store has ended"),
            () = test(Bucket::new(store, true)) => {}
        }
    }

    #[tokio::test]
    async fn a_writer_need_not_list_the_bucket() {
        with_store(&|_, is_there| !is_there, async |bucket| {
            assert_eq!(bucket.get("a").await, Ok(None));
            assert_eq!(bucket.put("a", "abc".into()).await, Ok(()));
            assert_eq!(bucket.get("a").await, Ok(Some(b"abc".to_vec())));
            assert_eq!((bucket.has("a").await, bucket.has("b").await), (Ok(true), Ok(false)));
            let error = Bucket::new(bucket.store, false).get("b").await.expect_err("it is denied");
            assert!(error.to_string().contains("s3:ListBucket"), "{error}");
        })
        .await;
    }

    #[tokio::test]
    async fn a_file_that_may_not_be_read_is_never_replaced() {
        with_store(&|_, _| true, async |bucket| {
            assert!(bucket.get("a").await.is_err() && bucket.has("a").await.is_err());
        })
        .await;
        let is_denied = Cell::new(false);
        with_store(&|head, _| is_denied.get() && head.path.ends_with("/a"), async |bucket| {
            bucket.put("a", "old".into()).await.expect("it is written");
            is_denied.set(true);
            assert_eq!(bucket.get("a").await, Ok(None));
            assert!(bucket.put("a", "new".into()).await.is_err());
        })
        .await;
    }

    #[tokio::test]
    async fn only_a_store_without_conditional_writes_gets_an_unconditional_one() {
        with_store(&|_, is_there| !is_there, async |bucket| {
            assert_eq!(bucket.get("old-store").await, Ok(None));
            assert_eq!(bucket.put("old-store", "a".into()).await, Ok(()));
            assert_eq!(bucket.get("refused").await, Ok(None));
            for _ in 0..2 {
                assert!(bucket.put("refused", "a".into()).await.is_err());
            }
            assert_eq!(bucket.has("refused").await, Ok(false));
        })
        .await;
    }
}
