//! Fills a [`Config`] from the table of settings, whose rows name its fields.

use apply::DefragRatio;
use cluster::Url;
use settings::types::Urls;
use settings::{Setting, Values, table};

use crate::{Config, FeatureGates};

/// Gets the rows that go to `Config`, by their kind of destination.
macro_rules! conversions {
    (
        config { $($setting:ident => $field:ident,)* }
        tls { $($tls_setting:ident => $side:ident.$tls_field:ident,)* }
        derived { $($derived_setting:ident => $($derived:ident).+,)* }
    ) => {
        impl Config {
            /// Builds the configuration from these values. Settings that can be invalid are left to
            /// the `etcd` binary, which reports errors in etcd's order.
            #[doc(hidden)]
            #[must_use]
            pub fn from_values(values: &Values) -> Self {
                let defrag_megabytes = values.get(&table::BOOTSTRAP_DEFRAG_THRESHOLD_MEGABYTES);
                let mut config = Self {
                    $($field: values.get(&table::$setting),)*
                    listen_peer_urls: urls(values, &table::LISTEN_PEER_URLS),
                    listen_client_urls: urls(values, &table::LISTEN_CLIENT_URLS),
                    listen_client_http_urls: urls(values, &table::LISTEN_CLIENT_HTTP_URLS),
                    listen_metrics_urls: urls(values, &table::LISTEN_METRICS_URLS),
                    advertise_peer_urls: urls(values, &table::INITIAL_ADVERTISE_PEER_URLS),
                    implicit_peer_urls: Vec::new(),
                    advertise_client_urls: urls(values, &table::ADVERTISE_CLIENT_URLS),
                    initial_cluster_existing: values.text(&table::INITIAL_CLUSTER_STATE) == "existing",
                    bootstrap_defrag_threshold_bytes: defrag_megabytes.saturating_mul(1 << 20),
                    extensive_metrics: values.text(&table::METRICS) == "extensive",
                    client_tls: tls::Options::default(),
                    peer_security: tls::Options::default(),
                    discovery: None,
                    auto_compaction: None,
                    auto_defrag_ratio: DefragRatio::default(),
                    access_log: None,
                    tracing: None,
                    feature_gates: FeatureGates::default(),
                    git_sha: crate::GIT_SHA.to_owned(),
                    extra: settings::ExtraSettings::from_values(values),
                };
                $(config.$side.$tls_field = values.get(&table::$tls_setting);)*
                config.record_implicit_peer_urls(values);
                config
            }

            /// Marks the advertised peer URLs as implicit, unless `values` has that setting.
            #[doc(hidden)]
            pub fn record_implicit_peer_urls(&mut self, values: &Values) {
                if values.non_empty(&table::INITIAL_ADVERTISE_PEER_URLS).is_none() {
                    self.implicit_peer_urls.clone_from(&self.advertise_peer_urls);
                }
            }

            /// Takes the fields of all changeable settings from `requested`.
            #[doc(hidden)]
            pub fn take_changeable(&mut self, requested: &Self) {
                $(if table::$setting.is_changeable() {
                    self.$field.clone_from(&requested.$field);
                })*
                $(if table::$tls_setting.is_changeable() {
                    self.$side.$tls_field.clone_from(&requested.$side.$tls_field);
                })*
                $(if table::$derived_setting.is_changeable() {
                    self.$($derived).+.clone_from(&requested.$($derived).+);
                })*
            }
        }
    };
}

settings::with_config_fields!(conversions);

/// An empty list means the default, as in etcd.
fn urls(values: &Values, setting: &Setting<Urls>) -> Vec<Url> {
    match values.non_empty(setting).unwrap_or(setting.default) {
        "" => Vec::new(),
        text => Url::parse_list(text).expect("checked when it was read"),
    }
}
