//! Samples the members periodically, in a task.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Interval, MissedTickBehavior, interval};

use super::overview::ClusterView;
use super::{Member, Sample, busy};

/// A source of samples. The first one is taken immediately.
pub(super) struct Sampler {
    samples: mpsc::Receiver<Sample>,
    /// Holds the task, and aborts it when the sampler is dropped.
    task: JoinSet<()>,
}

impl Sampler {
    /// A sampler that never has a sample.
    pub(super) fn idle() -> Self {
        Self { samples: mpsc::channel(1).1, task: JoinSet::new() }
    }

    pub(super) fn overview(members: &[Member], period: Duration) -> Self {
        let members = members.to_vec();
        let mut ticks = ticks(period);
        Self::start(|samples| async move {
            let mut view = ClusterView::default();
            while let Ok(permit) = samples.reserve().await {
                ticks.tick().await;
                view.update(&members).await;
                permit.send(Sample::Overview(view.clone()));
            }
        })
    }

    pub(super) fn busy(members: &[Member], period: Duration) -> Self {
        let members = members.to_vec();
        let mut ticks = ticks(period);
        Self::start(|samples| async move {
            while let Ok(permit) = samples.reserve().await {
                ticks.tick().await;
                permit.send(Sample::HotSpots(busy::fetch(&members).await));
            }
        })
    }

    fn start<F>(work: impl FnOnce(mpsc::Sender<Sample>) -> F) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (sender, samples) = mpsc::channel(1);
        let mut task = JoinSet::new();
        task.spawn(work(sender));
        Self { samples, task }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.task.is_empty()
    }

    /// Waits for the next sample. This method is cancel safe.
    pub(super) async fn next(&mut self) -> Sample {
        match self.samples.recv().await {
            Some(sample) => sample,
            None => std::future::pending().await,
        }
    }
}

fn ticks(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
