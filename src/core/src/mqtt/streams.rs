//! Creates the streams of an account, and keeps that of the sessions in its domain.

use serde_json::{Value, json};

use super::api::{Answer, Api};
use super::ask::Ask;
use super::names::{Names, Stream};
use super::surroundings::Surroundings;

pub(super) fn create(api: &mut Api, around: &Surroundings<'_>, ask: Ask, stream: Stream) {
    let config = stream_config(stream, &api.names, around.config.stream_replicas);
    let request = format_args!("STREAM.CREATE.{}", stream.name());
    api.call(around, ask, request, &config);
}

pub(super) fn update_sessions(api: &mut Api, around: &Surroundings<'_>, ask: Ask, config: &Value) {
    let request = format_args!("STREAM.UPDATE.{}", Stream::Sessions.name());
    api.call(around, ask, request, config);
}

fn stream_config(stream: Stream, names: &Names, replicas: u8) -> Value {
    let has_consumers = matches!(stream, Stream::Messages | Stream::Markers);
    json!({
        "name": stream.name(),
        "subjects": [names.subject_of(stream)],
        "storage": "file",
        "num_replicas": replicas,
        "retention": if has_consumers { "interest" } else { "limits" },
        "max_msgs_per_subject": if has_consumers { -1 } else { 1 },
        "discard": if stream == Stream::Held { "new" } else { "old" },
        "discard_new_per_subject": stream == Stream::Held,
    })
}

/// Returns a new configuration for the stream of the sessions, if `info` shows the subject of
/// another domain or of all. A stream with several subjects is left to its operator.
pub(super) fn with_own_domain(info: &Answer<'_>, names: &Names) -> Option<Value> {
    let mut info: Value = serde_json::from_slice(info.json).ok()?;
    let mut config = info.get_mut("config")?.take();
    let own = names.subject_of(Stream::Sessions);
    match config.get_mut("subjects")?.as_array_mut()?.as_mut_slice() {
        [subject] if *subject != own => *subject = own.into(),
        _ => return None,
    }
    Some(config)
}
