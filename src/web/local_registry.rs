//! The schemas of this broker's registry as one user sees them, for the console and for records over HTTP.

use std::sync::LazyLock;

use serde::de::DeserializeOwned;
use serde_json::Value;

use vltava_network::http::Job;
use vltava_registry::Request;
use vltava_registry_actor::Registry;
use vltava_requests::api::schemas::Caller;
use vltava_schemas::catalog::{self, Cache, Catalog, Refusal, Source};

/// This broker's schema registry, together with the user whose rights apply to each call.
pub(crate) struct Local {
    pub(crate) registry: Registry,
    pub(crate) caller: Caller,
}

/// A catalog of the schemas that one user may see.
pub(crate) type Schemas = Catalog<Local>;

/// The schemas that `caller` may see.
pub(crate) fn schemas(registry: &Registry, caller: &Caller) -> Schemas {
    // The cache only saves the parsing, so all users and listeners can share it.
    static CACHE: LazyLock<Cache> = LazyLock::new(Cache::default);
    Catalog::new(Local { registry: registry.clone(), caller: caller.clone() }, CACHE.clone())
}

impl Local {
    /// Runs `work` within the user's share of the registry's resources. It should stop when its `Job` is over.
    pub(crate) async fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Job) -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        self.registry.work(&self.caller, work).await.ok_or_else(failed)
    }

    /// Sends a GET request for `target`, and deserialises only those fields of the response that
    /// `T` has. A JSON tree of a whole list would take many times the size of its text.
    pub(crate) async fn get_as<T: DeserializeOwned + Send + 'static>(
        &self,
        target: &str,
    ) -> Result<T, Refusal> {
        let answer =
            self.registry.call(&self.caller, Request::new("GET", target, Vec::new())).await;
        if answer.status != 200 {
            return Err(catalog::answer(answer.status, &answer.body).err().unwrap_or_else(failed));
        }
        self.work(move |_| serde_json::from_slice(&answer.body).ok()).await?.ok_or_else(failed)
    }
}

fn failed() -> Refusal {
    Refusal { status: 500, message: "processing the records has failed".to_owned() }
}

impl Source for Local {
    async fn call(
        &self,
        method: &str,
        target: &str,
        body: Option<&Value>,
    ) -> Result<Value, Refusal> {
        let body = body.map(|body| body.to_string().into_bytes()).unwrap_or_default();
        let answer = self.registry.call(&self.caller, Request::new(method, target, body)).await;
        catalog::answer(answer.status, &answer.body)
    }

    fn weight_max(&self) -> usize {
        self.registry.weight_max()
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        self.work(move |_| work()).await
    }
}
