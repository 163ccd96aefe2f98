//! The routes with which `vltava schemas export` and `import` need few requests. They show and allow
//! nothing beyond Confluent's routes, which take several requests for each subject.

use serde_json::{Value, json};

use super::{Call, Need, configuring, registering};
use crate::fault::Fault;
use crate::json::{self, Object};
use crate::request::Request;
use crate::settings::Mode;

/// Answers `GET /outline`: all that the sender may read, apart from the schemas themselves. The
/// numbers of soft-deleted versions are negative.
pub(super) fn outline(call: &Call<'_>) -> Value {
    let state = call.state;
    let is_visible = |name: &&str| call.rights.sees(name);

    let mut versions = Object::new();
    for (subject, list) in state.subjects().filter(|(subject, _)| is_visible(subject)) {
        let numbers = list
            .iter()
            .map(|version| if version.is_deleted { -version.number } else { version.number });
        versions.insert(subject.to_owned(), numbers.collect());
    }
    let aliases = Vec::from_iter(state.aliases().map(|(name, _)| name).filter(is_visible));

    let configs = state
        .settings_owners()
        .filter(is_visible)
        .filter_map(|owner| Some((owner.to_owned(), configuring::own_settings(call, owner)?)));
    let modes = state
        .mode_owners()
        .filter(is_visible)
        .map(|owner| (owner.to_owned(), json!(state.mode_in_effect(owner).name())));
    json!({
        "versions": versions,
        "aliases": aliases,
        "configs": Object::from_iter(configs),
        "modes": Object::from_iter(modes),
    })
}

/// Answers `PUT /import`: registers all `versions` in their order, or none. Each is registered as if
/// its subject were in the mode IMPORT, which needs the right to set that mode.
pub(super) fn import(call: &mut Call<'_>) -> Result<Value, Fault> {
    let body = call.body()?;
    call.check_not_left()?;

    // A version may refer to an earlier one of the request.
    let mut state = call.state.clone();
    for version in json::objects(&body, "versions")? {
        let name = json::text(version, "subject")?.unwrap_or_default();
        let subject = call.target.name(&name);
        call.need(Need::Configure, &subject)?;
        state.insert_mode(subject, Mode::Import);

        let request = Request::new("POST", "", json!(version).to_string().into_bytes());
        let mut single = Call {
            state: &state,
            scope: call.scope.with_state(&state),
            request: &request,
            records: Vec::new(),
            registered: 0,
            ..*call
        };
        registering::register(&mut single, &name)?;
        single.check_room()?;

        let Call { records, registered, .. } = single;
        for record in &records {
            let no_timestamp = 0;
            state
                .apply(&record.key, record.value.as_deref(), no_timestamp)
                .map_err(Fault::malformed)?;
        }
        call.records.extend(records);
        call.registered += registered;
    }
    Ok(json!({"imported": call.registered}))
}
