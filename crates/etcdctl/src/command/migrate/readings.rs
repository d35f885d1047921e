//! What the commands read from a member's page `/metrics`.

use client::HttpResponse;
use cluster::Version;
use metrics::text::{self, Line};

/// A member's metrics at one moment. What the page does not have is `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Readings {
    /// Whether the server is quorate.
    pub(super) is_quorate: Option<bool>,
    pub(super) is_learner: Option<bool>,
    pub(super) cluster_version: Option<Version>,
    /// The value of `--max-cluster-version`.
    pub(super) max_cluster_version: Option<Version>,
    pub(super) applied_index: Option<u64>,
    /// The revision of the users and roles.
    pub(super) auth_revision: Option<u64>,
    pub(super) cpu_seconds: Option<f64>,
    pub(super) resident_bytes: Option<u64>,
}

impl Readings {
    pub(super) fn from_response(response: client::Result<HttpResponse>) -> Result<Self, String> {
        let response = response.map_err(|error| error.to_string())?;
        match response.status {
            200 => Ok(Self::parse(&String::from_utf8_lossy(&response.body))),
            status => Err(format!("HTTP status {status}")),
        }
    }

    fn parse(page: &str) -> Self {
        let mut readings = Self::default();
        for line in text::lines(page) {
            let Line::Sample { series, value } = line else { continue };
            let version = || Version::parse_downgrade_target(series.label("cluster_version")?);
            readings.is_quorate = readings.is_quorate.or(series.shows_quorate());
            match series.name() {
                "etcd_server_is_learner" => readings.is_learner = Some(value != 0.0),
                // Earlier versions of the cluster stay on the page, with the value 0.
                "etcd_cluster_version" if value != 0.0 => {
                    readings.cluster_version = readings.cluster_version.max(version());
                }
                "etcd_server_max_cluster_version" => readings.max_cluster_version = version(),
                "etcd_server_proposals_applied_total" => {
                    readings.applied_index = Some(value as u64);
                }
                "etcd_debugging_auth_revision" => readings.auth_revision = Some(value as u64),
                "process_cpu_seconds_total" => readings.cpu_seconds = Some(value),
                "process_resident_memory_bytes" => readings.resident_bytes = Some(value as u64),
                _ => {}
            }
        }
        readings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_current_version_and_large_numbers_are_read() {
        let readings = Readings::parse(
            "etcd_cluster_version{cluster_version=\"3.6\"} 1\n\
             etcd_cluster_version{cluster_version=\"3.7\"} 0\n\
             etcd_server_go_version{server_go_version=\"go1.16.3\"} 1\n\
             etcd_server_proposals_applied_total 1.2345678e+07\n",
        );
        let expected = Readings {
            is_quorate: Some(false),
            cluster_version: Some(Version::new(3, 6, 0)),
            applied_index: Some(12_345_678),
            ..Readings::default()
        };
        assert_eq!(readings, expected);
        assert_eq!(Readings::parse("<html>"), Readings::default());
    }
}
