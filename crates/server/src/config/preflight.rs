//! Startup checks that can run without starting a member.

use cluster::{InitialCluster, InitialError, Names};
use platform::fs::{self, Writable};
use platform::{Disk as _, OsDisk};

use super::options;
use super::security::Security;
use super::version_pin::VersionPin;
use crate::{Config, LaunchError, LaunchOptions};

impl Config {
    /// Runs the startup checks that write no file and open no socket: certificates, token keys,
    /// the permissions of the data and the access log, and the initial cluster if the member has no
    /// WAL yet. Logs the same warnings as startup, and returns all errors that would prevent it.
    #[must_use]
    pub fn preflight(&self, options: &LaunchOptions) -> Vec<LaunchError> {
        let config = options.complete(self).without_auto_tls();
        let uses_initial_cluster =
            config.is_first_start() && config.discovery.is_none() && !config.extra.join();
        let errors = [
            VersionPin::read(&config.extra).err().map(LaunchError::Unsupported),
            config.check_join().err(),
            options::apply_settings(&config).err(),
            config.check_standby().err(),
            self.check_enforcement().and_then(|()| Security::load(&config)).err(),
            options::auth_settings(&config).err(),
            config.check_nesting().and_then(|()| config.check_data_writable()).err(),
            config.access_log.as_ref().and_then(|file| file.check().err()),
            if uses_initial_cluster {
                config.check_initial_cluster().err().map(Into::into)
            } else {
                None
            },
        ];
        errors.into_iter().flatten().collect()
    }

    /// Whether the member is known to have no WAL.
    #[doc(hidden)]
    #[must_use]
    pub fn is_first_start(&self) -> bool {
        self.files().has_wal().is_ok_and(|exists| !exists)
    }

    /// Rejects a data directory that is a part of another one.
    pub(crate) fn check_nesting(&self) -> Result<(), LaunchError> {
        match self.files().enclosing() {
            Some(outer) => Err(LaunchError::NestedDataDir { dir: self.data_dir(), outer }),
            None => Ok(()),
        }
    }

    /// Checks the directories, the database and the last segment of the WAL.
    fn check_data_writable(&self) -> Result<(), LaunchError> {
        let files = self.files();
        let dirs = [self.data_dir(), files.snap_dir(), self.wal_dir()];
        let mut paths = Vec::from(dirs.map(|dir| (dir, Writable::Directory)));
        paths.push((files.database_path(), Writable::FileAndParents));
        let names = OsDisk.list(&files.wal_dir).unwrap_or_default();
        let last_segment = names.into_iter().filter(|name| name.ends_with(".wal")).max();
        paths.extend(last_segment.map(|name| (files.wal_dir.join(name), Writable::File)));
        paths.iter().try_for_each(|(path, kind)| {
            fs::check_writable(path, *kind)
                .map_err(|source| LaunchError::data_dir("open", path, source))
        })
    }

    /// Rejects `--join` without self-healing, which carries it out.
    pub(crate) fn check_join(&self) -> Result<(), LaunchError> {
        if self.extra.join() && (!self.self_heal || self.extra.self_heal_dry_run()) {
            let text = "--join needs --self-heal, without --self-heal-dry-run";
            return Err(LaunchError::Unsupported(text.to_owned()));
        }
        Ok(())
    }

    pub(crate) fn check_standby(&self) -> Result<(), LaunchError> {
        if self.extra.standby_max_staleness().as_millis() < 100 {
            let text = "--standby-max-staleness must be at least 100ms; choose several round trips to the first site";
            return Err(LaunchError::Unsupported(text.to_owned()));
        }
        Ok(())
    }

    /// Omits the listeners for which auto TLS would write a certificate to the data directory.
    fn without_auto_tls(mut self) -> Self {
        if self.client_auto_tls && !self.client_tls.has_cert() {
            self.client_auto_tls = false;
            self.listen_client_urls.retain(|url| !url.is_secure());
            self.listen_client_http_urls.retain(|url| !url.is_secure());
            self.listen_metrics_urls.retain(|url| !url.is_secure());
            let configured = std::mem::take(&mut self.client_tls);
            // The files for peers and tokens may be among these pipes.
            self.client_tls.share_pipes_with(&configured);
        }
        if self.peer_auto_tls && !self.peer_security.has_cert() {
            self.peer_auto_tls = false;
            self.listen_peer_urls.retain(|url| !url.is_secure());
            self.peer_security = tls::Options::default();
        }
        self
    }

    /// URLs that differ as strings are not compared, because that needs DNS lookups.
    fn check_initial_cluster(&self) -> Result<(), InitialError> {
        let initial = InitialCluster::parse(&self.initial_cluster)?;
        let advertised = self.peer_urls();
        let needs_lookups = !initial.names_to_resolve(&self.name, &advertised).is_empty();
        match self.initial_cluster_existing || needs_lookups {
            true => initial.verify_join(&self.name),
            false => initial.verify_bootstrap(&self.name, &advertised, &Names::default()),
        }
    }
}
