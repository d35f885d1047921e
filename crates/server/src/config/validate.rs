//! etcd's checks of the configuration.

use cluster::Url;

use crate::Config;

impl Config {
    pub(crate) fn check_access_log(&self) -> Result<(), String> {
        match self.access_log_reads && self.access_log.is_none() {
            true => {
                Err("--access-log-reads needs a member that is started with --access-log"
                    .to_owned())
            }
            false => Ok(()),
        }
    }

    /// Runs those of etcd's checks that depend only on the configuration.
    ///
    /// # Errors
    /// etcd's error message, for the log line `failed to verify flags`.
    pub fn validate(&self) -> Result<(), String> {
        self.check_access_log()?;
        for url in self
            .listen_peer_urls
            .iter()
            .chain(&self.listen_client_urls)
            .chain(&self.listen_client_http_urls)
            .chain(&self.listen_metrics_urls)
        {
            url.check_bindable()?;
        }
        let advertised = [
            (&self.advertise_peer_urls, "initial-advertise-peer-urls", "must be \"host:port\""),
            (
                &self.advertise_client_urls,
                "advertise-client-urls",
                "must be in the format \"host:port\", \"unix:/path/to/socket\" or \"unixs:/path/to/socket\"",
            ),
        ];
        for (urls, name, rule) in advertised {
            if let Some(reason) = urls.iter().find_map(|url| url.check_host().err()) {
                let urls = urls.iter().map(Url::as_str).collect::<Vec<_>>().join(",");
                return Err(format!("--{name} {urls:?} {rule} ({reason})"));
            }
        }
        if self.heartbeat_ms == 0 {
            return Err("--heartbeat-interval must be >0 (set to 0ms)".to_owned());
        }
        if self.election_ms == 0 {
            return Err("--election-timeout must be >0 (set to 0ms)".to_owned());
        }
        if self.heartbeat_ms.saturating_mul(5) > self.election_ms {
            return Err(format!(
                "--election-timeout[{}ms] should be at least as 5 times as --heartbeat-interval[{}ms]",
                self.election_ms, self.heartbeat_ms
            ));
        }
        if self.election_ms > 50_000 {
            return Err(format!(
                "--election-timeout[{}ms] is too long, and should be set less than 50000ms",
                self.election_ms
            ));
        }
        if self.compact_hash_check_time.is_zero() {
            return Err("--compact-hash-check-time must be >0 (set to 0s)".to_owned());
        }
        if self.feature_gates.lease_checkpoint_persist && !self.feature_gates.lease_checkpoint {
            return Err(
                "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint"
                    .to_owned(),
            );
        }
        Ok(())
    }
}
