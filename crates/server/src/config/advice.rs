//! Quotes this member's values for the commands that its advice suggests.

use std::path::{Path, PathBuf};

use cluster::InitialCluster;
use shell::MemberWords;

use super::Config;
use crate::{LaunchError, Url};

impl Config {
    /// What the operator does about this error. The commands have the name, the paths and the URLs
    /// of this member.
    #[must_use]
    pub fn advice_for(&self, error: &LaunchError) -> String {
        let data_dir = self.data_dir();
        // The path itself is missing if the member could not create it.
        let existing_ancestor =
            error.path().unwrap_or(&data_dir).ancestors().find(|path| path.exists());
        let path = shell::path(existing_ancestor.unwrap_or(Path::new(".")));
        error.advice(&MemberWords { path, ..self.words() })
    }

    /// The words for this member that the settings give.
    pub(crate) fn words(&self) -> MemberWords {
        let urls = self.peer_urls();
        let single_member_cluster: Vec<String> =
            urls.iter().map(|url| format!("{}={url}", self.name)).collect();
        // The cluster is queried when the command runs, because the ID may be lost with the WAL,
        // and changes in a replacement. An outdated URL may now be another member's, so the name
        // must match, too.
        let id = format!(
            "$(etcdctl member list | grep -Fw {} | grep -F {} | cut -d, -f1)",
            shell::word(urls.first().unwrap_or(&self.name)),
            shell::word(&format!(", started, {}, ", self.name))
        );
        let data_dir = PathBuf::from_iter(self.data_dir().components());
        let wal_dir = self.wal_dir.as_deref();
        let dirs = Vec::from_iter([&*data_dir].into_iter().chain(wal_dir).map(shell::path));
        let client_url = self.advertise_client_urls.first().map(Url::to_string);
        MemberWords {
            id,
            name: shell::word(&self.name),
            peer_urls: shell::word(&urls.join(",")),
            initial_cluster: shell::word(&single_member_cluster.join(",")),
            client_url: shell::word(client_url.as_deref().unwrap_or("CLIENT-URL")),
            other_peer: self.curl_args_for_peer(&urls),
            data_dir: shell::path(&data_dir),
            dirs: dirs.join(" "),
            dir_args: shell::dir_args(&data_dir, wal_dir),
            ..MemberWords::default()
        }
    }

    /// The peer URL of another member, after the options with which curl presents this member's
    /// certificate.
    fn curl_args_for_peer(&self, local_urls: &[String]) -> String {
        let tls = self.peer_security.clone();
        let mut args = Vec::new();
        for (option, file) in [
            ("--cacert", tls.trusted_ca),
            ("--cert", tls.client_cert.or(tls.cert)),
            ("--key", tls.client_key.or(tls.key)),
        ] {
            args.extend(file.map(|file| format!("{option} {}", shell::path(&file))));
        }
        let initial_urls = InitialCluster::parse(&self.initial_cluster)
            .map(|cluster| cluster.urls())
            .unwrap_or_default();
        let other_url = initial_urls.iter().find(|url| !local_urls.contains(url));
        args.push(shell::word(other_url.map_or("PEER-URL", String::as_str)));
        args.join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_has_no_placeholder_for_what_the_settings_say() {
        let config =
            Config { data_dir: "my data/".into(), wal_dir: Some("-w".into()), ..Config::default() };
        let advice = config.advice_for(&LaunchError::Database(String::new()));
        assert!(advice.contains("`etcdutl verify 'my data' --wal-dir=./-w`"), "{advice}");
        for placeholder in ["ID", "NAME", "URL", "DIR"] {
            assert!(!advice.contains(placeholder), "{placeholder}: {advice}");
        }
    }
}
