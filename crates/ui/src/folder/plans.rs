//! Keeps the plans between their preview and their start, and lets one run at a time.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::apply::Job;
use super::plan::{OnConflict, Plan};
use crate::error::{Code, Error, Result};
use crate::readable::{Readable, View};
use crate::wire::Base64;

const PLANS_MAX: usize = 4;

#[derive(Debug, Deserialize)]
pub(crate) struct ApplyRequest {
    plan: String,
    on_conflict: Option<OnConflict>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct CancelRequest {
    plan: String,
}

#[derive(Debug, Deserialize)]
pub(crate) struct ImportedRequest {
    plan: String,
    /// The name that the key has in the file.
    key: Base64,
    #[serde(flatten)]
    view: View,
}

#[derive(Debug, Default)]
struct State {
    last_id: u64,
    /// The plans that were not started yet, oldest first, with their IDs.
    previewed: VecDeque<(String, Plan)>,
    /// The ID of the plan that was started last, and the flag that cancels it.
    last_started: Option<(String, Arc<AtomicBool>)>,
}

#[derive(Debug)]
pub(crate) struct Plans {
    state: Mutex<State>,
    /// Held by the running job.
    permits: Arc<Semaphore>,
    report: fn(&str),
}

impl Plans {
    pub(crate) fn new(report: fn(&str)) -> Self {
        Self { state: Mutex::default(), permits: Arc::new(Semaphore::new(1)), report }
    }

    /// Keeps a previewed plan, and returns its ID.
    pub(super) fn insert(&self, plan: Plan) -> String {
        let mut state = self.state.lock();
        // An import holds its whole file, so only one is kept.
        state.previewed.retain(|(_, old)| old.file.is_none() || plan.file.is_none());
        if state.previewed.len() == PLANS_MAX {
            state.previewed.pop_front();
        }
        state.last_id += 1;
        let id = state.last_id.to_string();
        state.previewed.push_back((id.clone(), plan));
        id
    }

    /// Renders the value that a previewed import would write.
    pub(crate) fn imported(&self, request: &ImportedRequest) -> Result<Value> {
        let key = &request.key.0;
        let value = self.state.lock().previewed.iter().find_map(|(id, plan)| {
            let file = plan.file.as_ref().filter(|_| *id == request.plan)?;
            Some(file.entry(key)?.value.clone())
        });
        Ok(json!(Readable::new(key, &value.ok_or_else(gone)?, request.view)))
    }

    pub(crate) fn start(&self, request: &ApplyRequest) -> Result<Job> {
        let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|_| {
            Code::Busy
                .with_message("Another folder operation is running. Wait for it, or cancel it.")
        })?;
        let mut state = self.state.lock();
        let index = state.previewed.iter().position(|(id, _)| *id == request.plan);
        let (id, plan) = index.and_then(|index| state.previewed.remove(index)).ok_or_else(gone)?;
        let is_cancelled = Arc::new(AtomicBool::new(false));
        state.last_started = Some((id, Arc::clone(&is_cancelled)));
        let on_conflict = request.on_conflict.unwrap_or(OnConflict::Stop);
        Ok(Job { plan, on_conflict, is_cancelled, report: self.report, _permit: permit })
    }

    pub(crate) fn cancel(&self, request: &CancelRequest) -> Value {
        let mut state = self.state.lock();
        state.previewed.retain(|(id, _)| *id != request.plan);
        if let Some((_, is_cancelled)) =
            state.last_started.as_ref().filter(|(id, _)| *id == request.plan)
        {
            is_cancelled.store(true, Ordering::Relaxed);
        }
        json!({})
    }

    /// Cancels the running job, and waits until it has reported its outcome.
    pub(crate) async fn shut_down(&self) {
        if let Some((_, is_cancelled)) = &self.state.lock().last_started {
            is_cancelled.store(true, Ordering::Relaxed);
        }
        let _permit = self.permits.acquire().await;
        self.permits.close();
    }
}

fn gone() -> Error {
    Code::NotFound.with_message("This preview was applied already or replaced. Make a new one.")
}
