//! Runs a measurement on both servers in turn, several times, and takes the medians and the spread.

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use workload::Release;

use crate::table::cell;
use crate::{Row, Side, median};

pub(crate) type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// What one run has measured: a name, a unit and a value. A value that could not be measured is
/// NaN.
pub(crate) type Measurement = (String, &'static str, f64);

/// The servers, and the size of the runs.
pub(crate) struct Setup {
    pub(crate) sides: [Side; 2],
    /// The directory of the members' data.
    pub(crate) work: PathBuf,
    pub(crate) quick: bool,
    pub(crate) rounds: usize,
    /// The size, the length and the release of the Kubernetes load.
    pub(crate) nodes: u64,
    pub(crate) duration: Duration,
    pub(crate) kubernetes: Release,
    /// The size of the large database, or the most that a full Kubernetes model stores.
    pub(crate) large_bytes: u64,
    /// The number of leases that are kept alive.
    pub(crate) leases: u64,
    /// The client URLs of a cluster that `sizing` uses instead of starting one.
    pub(crate) endpoints: Vec<String>,
}

impl Setup {
    /// Calls `measure` for each server in each round. It must always return the same names in the
    /// same order.
    pub(crate) fn alternate(
        &self,
        name: &str,
        mut measure: impl FnMut(&Side) -> Result<Vec<Measurement>>,
    ) -> Result<Vec<Row>> {
        let mut runs = [Vec::new(), Vec::new()];
        for round in 1..=self.rounds {
            for (side, runs) in self.sides.iter().zip(&mut runs) {
                eprintln!("bench: {name} in {}, round {round} of {}", side.name, self.rounds);
                let measurements = measure(side).map_err(|err| self.explain(name, side, &*err))?;
                for (what, unit, value) in &measurements {
                    eprintln!("bench:   {what} [{unit}]: {}", cell(*value, unit));
                }
                runs.push(measurements);
            }
        }
        Ok(medians(&runs))
    }

    /// Calls `measure` once, for our server alone.
    pub(crate) fn quorate_only(
        &self,
        name: &str,
        measure: impl FnOnce(&Side) -> Result<Vec<Measurement>>,
    ) -> Result<Vec<Row>> {
        let [_, quorate] = &self.sides;
        let measurements = measure(quorate).map_err(|err| self.explain(name, quorate, &*err))?;
        let row = |(what, unit, quorate)| Row::new(what, unit, f64::NAN, quorate);
        Ok(measurements.into_iter().map(row).collect())
    }

    /// The message for a run that could not be completed.
    pub(crate) fn explain(&self, name: &str, side: &Side, err: &dyn Error) -> String {
        format!(
            "{name} in {}: {err}\nRead the members' logs in {}. If the machine is busy or its disk is full, \
             make room, or try --quick.",
            side.name,
            self.work.display()
        )
    }
}

pub(crate) fn measurement(what: impl Into<String>, unit: &'static str, value: f64) -> Measurement {
    (what.into(), unit, value)
}

/// The rows for rounds that only our server has run.
pub(crate) fn our_medians(quorate: Vec<Vec<Measurement>>) -> Vec<Row> {
    let mut unmeasured = quorate.clone();
    unmeasured.iter_mut().flatten().for_each(|(_, _, value)| *value = f64::NAN);
    medians(&[unmeasured, quorate])
}

pub(crate) fn medians([baseline, candidate]: &[Vec<Vec<Measurement>>; 2]) -> Vec<Row> {
    let names = baseline.first().into_iter().flatten().enumerate();
    let row = |(at, (what, unit, _)): (usize, &Measurement)| {
        let mut values: [Vec<f64>; 2] = [baseline, candidate]
            .map(|runs| runs.iter().map(|measurements| measurements[at].2).collect());
        let [baseline, candidate] = values.each_mut().map(|values| median(values));
        // `median` has sorted the values.
        let ends = |values: Vec<f64>| [values[0], values[values.len() - 1]];
        let spread = (values[0].len() > 1).then(|| values.map(ends));
        Row { what: what.clone(), unit, baseline, candidate, spread }
    };
    names.map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_without_a_value_counts_as_the_worst() {
        let runs =
            |values: [f64; 3]| values.map(|value| vec![measurement("a", "s", value)]).to_vec();
        let rows = medians(&[runs([f64::NAN, 1.0, 2.0]), runs([9.0, 3.0, 4.0])]);
        assert_eq!((rows[0].baseline, rows[0].candidate), (2.0, 4.0));
        assert_eq!(rows[0].cells(), ["2.00 (1.00 to -)", "4.00 (3.00 to 9.00)"]);
    }

    #[test]
    fn rounds_of_our_server_alone_leave_the_cells_of_etcd_empty() {
        let rows =
            our_medians([9.0, 3.0, 4.0].map(|value| vec![measurement("a", "s", value)]).to_vec());
        assert!(rows[0].baseline.is_nan());
        assert_eq!(rows[0].candidate, 4.0);
        assert_eq!(rows[0].cells(), ["-", "4.00 (3.00 to 9.00)"]);
    }
}
