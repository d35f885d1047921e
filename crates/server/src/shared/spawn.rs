//! Spawns threads and runtimes, and reports failures as startup errors.

use std::io;
use std::thread::{self, JoinHandle};

use tokio::runtime::{self, Runtime};

use crate::LaunchError;

/// Starts a thread. An error names the thread.
pub(crate) fn start_thread<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> Result<JoinHandle<T>, LaunchError> {
    thread::Builder::new()
        .name(name.to_owned())
        .spawn(run)
        .map_err(|err| LaunchError::Resources(format!("cannot start thread {name}: {err}")))
}

/// Creates a runtime for the tasks of one thread.
pub(crate) fn new_runtime() -> Result<Runtime, LaunchError> {
    build_runtime().map_err(|err| LaunchError::Resources(format!("cannot start a runtime: {err}")))
}

/// Waits for requests to other members while the member has no runtime yet. No connection outlives
/// the call.
pub(crate) fn block_on<T>(requests: impl Future<Output = T>) -> io::Result<T> {
    Ok(build_runtime()?.block_on(requests))
}

/// Calls `run` where it may use runtimes of its own, which tokio forbids within another runtime.
pub(crate) fn outside_runtime<T: Send>(
    run: impl FnOnce() -> Result<T, LaunchError> + Send,
) -> Result<T, LaunchError> {
    if runtime::Handle::try_current().is_err() {
        return run();
    }
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("launch".to_owned()).spawn_scoped(scope, run);
        let thread = thread
            .map_err(|err| LaunchError::Resources(format!("cannot start thread launch: {err}")))?;
        thread.join().unwrap_or_else(|payload| std::panic::resume_unwind(payload))
    })
}

fn build_runtime() -> io::Result<Runtime> {
    runtime::Builder::new_current_thread().enable_all().build()
}

pub(crate) fn join(thread: JoinHandle<()>) {
    // The panic hook has reported a panic. That of the `etcd` binary also ends the process.
    let _ = thread.join();
}
