//! Logs the warnings about forward proxies. etcdctl shows no other events of its libraries.

use std::fmt::Debug;

use dial::proxy::Proxies;
use tracing::field::{Field, Visit};
use tracing::{Event, Metadata, Subscriber, span};

use crate::log;

/// Begins to log the warnings, if there is a proxy.
pub(crate) fn enable() {
    if !Proxies::system().is_empty() {
        // Nothing else sets a subscriber.
        let _ = tracing::subscriber::set_global_default(ProxyEvents);
    }
}

struct ProxyEvents;

impl Subscriber for ProxyEvents {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && metadata.target().starts_with("dial::proxy")
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = Line::default();
        event.record(&mut line);
        let record = log::record("warn", "etcd-client", "dial/proxy.rs", &line.message);
        log::write(line.fields.iter().fold(record, |record, (name, text)| record.text(name, text)));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[derive(Default)]
struct Line {
    message: String,
    fields: Vec<(&'static str, String)>,
}

impl Visit for Line {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.fields.push((field.name(), value.to_owned()));
    }

    fn record_debug(&mut self, _: &Field, message: &dyn Debug) {
        self.message = format!("{message:?}");
    }
}
