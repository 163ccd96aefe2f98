//! The schemas of this broker's registry as one user sees them, for the console and for records over HTTP.

use serde_json::Value;

use crate::api::schemas::{Caller, Registry};
use crate::blocking::spawn_blocking;
use crate::catalog::{self, Cache, Catalog, Part, Refusal, Source};
use crate::registry::Request;
use crate::wire::records::Record;

/// The registry, and the user whose rights count.
pub(crate) struct Local {
    registry: Registry,
    caller: Caller,
}

/// See the module.
pub(crate) type Schemas = Catalog<Local>;

/// The schemas that `caller` may see.
pub(crate) fn schemas(registry: &Registry, caller: &Caller, cache: &Cache) -> Schemas {
    Catalog::new(Local { registry: registry.clone(), caller: caller.clone() }, cache.clone())
}

/// The header with the id of a part's schema, and the part itself unless it is null.
pub(crate) fn framed<'a>(record: &Record<'a>, part: Part) -> Option<(Option<&'a [u8]>, &'a [u8])> {
    let data = if part == Part::Key { record.key } else { record.value }?;
    let header = record.headers.filter(|header| header.key == part.header()).last();
    Some((header.and_then(|header| header.value), data))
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

    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        let failed =
            |_| Refusal { status: 500, message: "the work on the records has failed".to_owned() };
        spawn_blocking(work).await.map_err(failed)
    }
}
