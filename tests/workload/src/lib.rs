//! The load of a Kubernetes cluster, which `bench` and `soak` share.
//!
//! `resource` defines the stored objects, `model` their numbers and sizes, and `schedule` the
//! requests and their timing. `control_plane` sends it as API servers do, `cache` is their watches,
//! and `write_log` checks those against the writes.

mod cache;
mod control_plane;
pub mod list;
mod model;
mod resource;
mod schedule;
mod values;
mod write_log;

use std::error::Error;
use std::str::FromStr;
use std::time::Duration;

pub use control_plane::{Answer, COMPACTION_KEY, ControlPlane};
pub use model::Model;
pub use resource::{Object, Resource};
pub use schedule::{Action, Change, PERIODS, Request, schedule, schedule_round};
pub use values::Values;

pub type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// The request timeout. It is longer than the servers' own, so that their response decides the
/// outcome.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// The release of Kubernetes whose requests are sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Release {
    /// Gets and failed transactions read their objects from the server, and watches ask for
    /// previous values.
    V1_37,
    /// The API servers read objects from their caches, and watches do not ask for previous values.
    #[default]
    V1_38,
}

impl FromStr for Release {
    type Err = &'static str;

    fn from_str(text: &str) -> std::result::Result<Self, Self::Err> {
        match text {
            "1.37" => Ok(Self::V1_37),
            "1.38" => Ok(Self::V1_38),
            _ => Err("give --kubernetes 1.37 or 1.38"),
        }
    }
}
