//! Reports what the member does to its tracer, if it has one.

use super::Raft;
use crate::pb::{ConfChangeV2, Message};
use crate::storage::Storage;
use crate::trace::{TraceEvent, TraceEventType, TraceMessage, TraceProperties, Tracer};

impl<S: Storage> Raft<S> {
    pub(crate) fn tracer_mut(&mut self) -> Option<&mut (dyn Tracer + 'static)> {
        self.tracer.as_deref_mut()
    }

    pub(crate) fn trace(&mut self, name: TraceEventType) {
        if self.tracer.is_some() {
            self.trace_with(name, None, TraceProperties::None);
        }
    }

    pub(super) fn trace_received(&mut self, m: &Message) {
        if self.tracer.is_some()
            && let Some(name) = TraceEventType::of_received(m.msg_type)
        {
            self.trace_with(name, Some(TraceMessage::of(m)), TraceProperties::None);
        }
    }

    pub(super) fn trace_change(&mut self, change: &ConfChangeV2) {
        if self.tracer.is_some()
            && let Some(properties) = TraceProperties::of_change(change)
        {
            self.trace_with(TraceEventType::ChangeConf, None, properties);
        }
    }

    pub(super) fn trace_new_conf(&mut self, config: &crate::tracker::Config) {
        if self.tracer.is_some() {
            let properties = TraceProperties::NewConf(config.voters.incoming.clone());
            self.trace_with(TraceEventType::ApplyConfChange, None, properties);
        }
    }

    #[cold]
    pub(super) fn trace_with(
        &mut self,
        name: TraceEventType,
        message: Option<TraceMessage>,
        properties: TraceProperties,
    ) {
        let event = TraceEvent {
            name,
            node_id: self.config.id,
            state: self.hard_state(),
            role: self.state,
            log_size: self.log.last_index(),
            conf: self.trk.config.voters.clone(),
            message,
            properties,
        };
        if let Some(tracer) = &mut self.tracer {
            tracer.trace(&event);
        }
    }
}
