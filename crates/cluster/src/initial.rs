//! The initial members of a cluster, as given by `--initial-cluster`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use urls::{InitialError, Url};

use crate::names::{self, Names};

/// Names and peer URLs of the initial members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InitialCluster {
    /// URLs by name, sorted.
    pub members: BTreeMap<String, Vec<String>>,
}

impl InitialCluster {
    /// Reads `name=url,name=url,...`; a name may occur more than once. Spaces around a name are
    /// ignored, because lists that are written over several lines have them.
    ///
    /// # Errors
    /// If a URL is not acceptable.
    pub fn parse(text: &str) -> Result<Self, InitialError> {
        let invalid = |reason: String| {
            InitialError::Url(format!("error setting up initial cluster: {reason}"))
        };
        let mut lists: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for pair in text.split(',').filter(|pair| !pair.trim().is_empty()) {
            let (name, url) = pair
                .split_once('=')
                .ok_or_else(|| invalid(format!("{pair:?} does not have the form \"name=URL\"")))?;
            lists.entry(name.trim()).or_default().push(url);
        }
        let mut members = BTreeMap::new();
        for (name, urls) in lists {
            let urls = parse_urls(&urls).map_err(|err| invalid(err.to_string()))?;
            members.insert(name.to_owned(), urls);
        }
        Ok(Self { members })
    }

    /// All URLs, sorted.
    pub fn urls(&self) -> Vec<String> {
        let mut urls: Vec<String> = self.members.values().flatten().cloned().collect();
        urls.sort_unstable();
        urls
    }

    /// Returns the names that must be resolved before [`InitialCluster::verify_bootstrap`]: each
    /// `host:port` whose host is a name, if the two lists of URLs are not already the same.
    #[must_use]
    pub fn names_to_resolve(&self, name: &str, advertised: &[String]) -> BTreeSet<String> {
        let initial = self.members.get(name).map_or(&[][..], Vec::as_slice);
        if initial.len() != advertised.len() || names::are_same_urls(advertised, initial) {
            return BTreeSet::new();
        }
        names::hostnames_to_resolve(advertised.iter().chain(initial))
    }

    /// Checks the list for bootstrapping a new cluster.
    ///
    /// # Errors
    /// See [`InitialError`].
    pub fn verify_bootstrap(
        &self,
        name: &str,
        advertised: &[String],
        names: &Names,
    ) -> Result<(), InitialError> {
        self.verify_name(name)?;
        self.verify_advertised(name, advertised, names)?;
        self.verify_unique()
    }

    /// Checks the list for a member that joins a running cluster.
    ///
    /// # Errors
    /// See [`InitialError`].
    pub fn verify_join(&self, name: &str) -> Result<(), InitialError> {
        self.verify_name(name)?;
        self.verify_unique()
    }

    fn verify_name(&self, name: &str) -> Result<(), InitialError> {
        if self.members.contains_key(name) {
            Ok(())
        } else {
            Err(InitialError::LocalName(name.to_owned()))
        }
    }

    fn verify_unique(&self) -> Result<(), InitialError> {
        let mut seen = BTreeSet::new();
        if self.members.values().flatten().all(|url| seen.insert(url)) {
            Ok(())
        } else {
            Err(InitialError::DuplicateUrl(self.to_string()))
        }
    }

    fn verify_advertised(
        &self,
        name: &str,
        advertised: &[String],
        names: &Names,
    ) -> Result<(), InitialError> {
        let initial: BTreeSet<_> = self.members.get(name).into_iter().flatten().collect();
        let advertised_set: BTreeSet<_> = advertised.iter().collect();
        let mut advertised_urls: Vec<_> = advertised.to_vec();
        let mut initial_urls: Vec<_> = self.members.get(name).cloned().unwrap_or_default();
        advertised_urls.sort_unstable();
        initial_urls.sort_unstable();
        let Err(reason) = names.compare(&advertised_urls, &initial_urls) else { return Ok(()) };
        let with_name = |urls: &[String]| {
            urls.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>().join(",")
        };
        let missing: Vec<String> =
            initial.difference(&advertised_set).map(|&url| url.clone()).collect();
        if !missing.is_empty() {
            let missing = with_name(&missing);
            return Err(InitialError::NotAdvertised {
                missing,
                advertised: advertised_urls.join(","),
                reason,
            });
        }
        let missing: Vec<String> =
            advertised_set.difference(&initial).map(|&url| url.clone()).collect();
        if !missing.is_empty() {
            let missing = missing.join(",");
            return Err(InitialError::NotInCluster {
                missing,
                initial: with_name(&advertised_urls),
            });
        }
        Err(InitialError::Unresolved {
            advertised: advertised_urls.join(","),
            initial: with_name(&advertised_urls),
            reason,
        })
    }
}

impl fmt::Display for InitialCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut pairs: Vec<String> = Vec::new();
        for (name, urls) in &self.members {
            pairs.extend(urls.iter().map(|url| format!("{name}={url}")));
        }
        pairs.sort_unstable();
        f.write_str(&pairs.join(","))
    }
}

/// Checks URLs of peers or clients, and sorts them.
///
/// # Errors
/// See [`InitialError`].
pub fn parse_urls<S: AsRef<str>>(texts: &[S]) -> Result<Vec<String>, InitialError> {
    Ok(Url::parse_all(texts)?.iter().map(Url::to_string).collect())
}
