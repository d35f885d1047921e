//! Sends the load of a small Kubernetes cluster, round after round, over the same connections and
//! watches.

use std::rc::Rc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use client::{Client, Config};
use tokio::sync::oneshot;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::sleep_until;
use workload::{Action, ControlPlane, Model, Release, schedule_round};

use crate::Result;

const NODES: u64 = 100;
const START_TIMEOUT: Duration = Duration::from_secs(900);
const ROUND: Duration = Duration::from_secs(60);
/// Events last twice as long. Each new leader renews all leases, as in etcd, so longer ones would
/// never expire here.
const EVENT_PERIOD: Duration = Duration::from_secs(2);

pub(crate) struct Kubernetes {
    /// The load ends when this is dropped.
    running: oneshot::Receiver<()>,
    thread: JoinHandle<std::result::Result<(), String>>,
}

impl Kubernetes {
    /// Returns when the first objects are stored, and the API servers watch them.
    pub(crate) fn start(members: Vec<Config>, seed: u64) -> Result<Self> {
        let (owner, running) = oneshot::channel();
        let (ready, started) = mpsc::channel();
        let run = move || {
            let connect = async |number: usize| Ok(Client::connect(members[number].clone()).await?);
            LocalSet::new().block_on(&harness::runtime()?, async {
                let plane = ControlPlane::start(
                    connect,
                    Release::default(),
                    Model::small(NODES),
                    EVENT_PERIOD,
                );
                let plane = Rc::new(plane.await?);
                ready.send(())?;
                send_rounds(plane, seed, &owner).await
            })
        };
        let thread = thread::spawn(move || run().map_err(|err| err.to_string()));
        let load = Self { running, thread };
        match started.recv_timeout(START_TIMEOUT) {
            Ok(()) => Ok(load),
            Err(RecvTimeoutError::Timeout) => {
                Err(format!("the load has not started within {START_TIMEOUT:?}").into())
            }
            Err(ended) => load.finish().and(Err(ended.into())),
        }
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.thread.is_finished()
    }

    pub(crate) fn finish(self) -> Result {
        drop(self.running);
        Ok(self.thread.join().expect("the load does not panic")?)
    }
}

async fn send_rounds(
    mut plane: Rc<ControlPlane>,
    seed: u64,
    owner: &oneshot::Sender<()>,
) -> Result {
    let mut succeeded = 0_u64;
    let mut failed = 0_u64;
    for round in (0..).take_while(|_| !owner.is_closed()) {
        let started_at = Instant::now();
        let mut calls = JoinSet::new();
        for (time, request @ (_, action)) in schedule_round(Model::small(NODES), ROUND, seed, round)
        {
            // Compaction is left to the members, so that it shows if they neglect it.
            if action != Action::Compact && !owner.is_closed() {
                sleep_until((started_at + time).into()).await;
                calls.spawn_local(Rc::clone(&plane).perform(started_at + time, request));
            }
        }
        for response in calls.join_all().await {
            match response.error {
                None => succeeded += 1,
                Some(_) => failed += 1,
            }
        }
        Rc::get_mut(&mut plane).expect("all calls have ended").finish_round().await?;
    }
    println!("soak: Kubernetes requests: {succeeded} succeeded, {failed} failed");
    if succeeded <= failed {
        return Err("most requests have failed, so the run proves too little".into());
    }
    Ok(())
}
