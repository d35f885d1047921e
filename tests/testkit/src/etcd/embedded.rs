//! Helpers for tests that run the public [`TestCluster`] in their own process.

use std::sync::mpsc;

pub use server::TestCluster;
use tokio::runtime::Builder;
use tokio::task::spawn_blocking;

use crate::PATIENCE;

/// Where clients reach one member.
pub trait Endpoints {
    /// The client URL.
    fn endpoint(&self, index: usize) -> String;

    /// The client URL without its scheme.
    fn address(&self, index: usize) -> String {
        self.endpoint(index).replace("http://", "")
    }
}

impl Endpoints for TestCluster {
    fn endpoint(&self, index: usize) -> String {
        self.endpoints().swap_remove(index)
    }
}

/// Runs an async test, which fails if it hangs.
///
/// The test may pause and advance tokio's clock. The time limit is in real time, and a paused clock
/// does not advance by itself, because the limit is a blocking task.
pub fn run(test: impl Future<Output = ()>) {
    // A wait within the test must time out first, because it says what it waited for.
    let limit = 2 * PATIENCE;
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    let test = Box::pin(test);
    runtime.block_on(async {
        let (_running, ended) = mpsc::channel::<()>();
        tokio::select! {
            () = test => {}
            _ = spawn_blocking(move || ended.recv_timeout(limit)) => {
                panic!("waited {limit:?} in vain for the end of the test");
            }
        }
    });
}
