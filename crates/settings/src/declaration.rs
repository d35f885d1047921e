//! The declaration of a setting: one row of the table.

use std::marker::PhantomData;
use std::ops::Deref;

use crate::Values;
use crate::types::Type;

/// A setting with the type of its value, so that the compiler checks each use of it.
#[derive(Debug)]
pub struct Setting<T> {
    pub(crate) declaration: Declaration,
    pub(crate) value_type: PhantomData<fn() -> T>,
}

impl<T: Type> Setting<T> {
    /// The value that the setting has unless another one is given.
    #[must_use]
    pub fn default_value(&self) -> T::Value {
        Values::default().get(self)
    }
}

impl<T> Deref for Setting<T> {
    type Target = Declaration;

    fn deref(&self) -> &Declaration {
        &self.declaration
    }
}

/// A setting, for code that treats all of them alike.
#[derive(Debug)]
pub struct Declaration {
    /// The flag's unique name, without leading dashes.
    pub name: &'static str,
    /// The strings that are valid values.
    pub kind: Kind,
    /// The default, as it is written on a command line.
    pub default: &'static str,
    /// The heading under which the help lists the setting.
    pub heading: &'static str,
    /// The description in the help.
    pub help: &'static str,
    /// Where the value goes.
    pub destination: Destination,
    /// Where the setting can be given.
    pub sources: Sources,
    /// The section of the configuration file that has the setting, and its key there.
    pub section_key: Option<(FileSection, &'static str)>,
    /// The field of etcd's Go struct that serves as the file key, for a setting that has no other
    /// key.
    pub go_field: Option<&'static str>,
    /// The warning that is logged if the setting is given.
    pub deprecation: Option<&'static str>,
    /// Whether etcd has the setting, too.
    pub is_in_etcd: bool,
    /// Whether the row declares the setting [critical](Self::is_critical).
    pub(crate) is_declared_critical: bool,
    /// The position in `etcdctl settings list`; `None` if a change needs a restart.
    pub(crate) changeable_position: Option<u32>,
}

/// The strings that are valid values of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Any string.
    Text,
    /// `true` or `false`; without a value on the command line, it means `true`.
    Bool,
    /// A signed number.
    Int,
    /// An unsigned number.
    Uint,
    /// An unsigned number of 32 bits.
    Uint32,
    /// A duration in Go's form, `1h2m3.5s`; in a configuration file also a whole number of
    /// nanoseconds.
    Duration,
    /// Comma-separated strings.
    List,
    /// Comma-separated names in certificates. In a configuration file, a name may contain a comma.
    Names,
    /// Comma-separated URLs.
    Urls,
    /// One of these words.
    Choice(&'static [&'static str]),
}

/// Where the value of a setting goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    /// To this field of `server::Config`, as it is.
    Config(&'static str),
    /// To these fields of `server::Config`, after a conversion or together with other settings.
    Derived(&'static str),
    /// To [`ExtraSettings`](crate::ExtraSettings), where the method of this name returns it.
    Extra(&'static str),
    /// To this part of the binary `etcd`.
    Program(&'static str),
    /// Nowhere. A warning gives this reason.
    Nowhere(&'static str),
    /// Nowhere, as in etcd, which accepts the flag so that old scripts keep working. The help
    /// leaves it out.
    Ignored,
}

/// Where a setting can be given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sources {
    /// As a flag, as a variable, and in the configuration file.
    All,
    /// Not in the file. etcd does not read it there, so the file may have a value that would keep a
    /// member from starting.
    NotInFile,
    /// Only in the file. The name is the one that a flag would have.
    FileOnly,
}

/// A section of the configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSection {
    /// TLS for clients.
    ClientTls,
    /// TLS between members.
    PeerTls,
    /// The options of listening sockets.
    Sockets,
    /// The discovery service.
    Discovery,
    /// TLS for the discovery service.
    DiscoveryTls,
    /// Credentials for the discovery service.
    DiscoveryLogin,
}

impl FileSection {
    /// All sections.
    pub const ALL: [Self; 6] = [
        Self::ClientTls,
        Self::PeerTls,
        Self::Sockets,
        Self::Discovery,
        Self::DiscoveryTls,
        Self::DiscoveryLogin,
    ];

    /// The section with this [`path`](Self::path).
    #[must_use]
    pub fn find(path: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|section| section.path() == path)
    }

    /// The keys that lead to the section, separated by dots.
    #[must_use]
    pub fn path(self) -> &'static str {
        match self {
            Self::ClientTls => "client-transport-security",
            Self::PeerTls => "peer-transport-security",
            Self::Sockets => "socket-options",
            Self::Discovery => "discovery-config",
            Self::DiscoveryTls => "discovery-config.secure",
            Self::DiscoveryLogin => "discovery-config.auth",
        }
    }

    /// The setting that a key of this section gives.
    #[must_use]
    pub fn setting(self, key: &str) -> Option<&'static Declaration> {
        crate::all().find(|setting| setting.section_key == Some((self, key)))
    }

    /// Whether the settings of the section are accepted only there, as in etcd.
    fn is_required(self) -> bool {
        !matches!(self, Self::PeerTls | Self::Sockets)
    }
}

impl PartialEq for Declaration {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Declaration {}

impl Declaration {
    /// Whether this is the same setting as `other`, which may be an item of the table.
    #[must_use]
    pub fn is(&self, other: &Self) -> bool {
        self == other
    }

    /// Whether the setting can change at runtime.
    #[must_use]
    pub fn is_changeable(&self) -> bool {
        self.changeable_position.is_some()
    }

    /// Whether this is a setting of TLS, authentication or access, or the location of the data. A
    /// member reports each value of these that it ignores.
    #[must_use]
    pub fn is_critical(&self) -> bool {
        let section = self.section_key.map(|(section, _)| section);
        self.is_declared_critical
            || matches!(self.heading, "Security" | "Auth")
            || matches!(section, Some(FileSection::DiscoveryTls | FileSection::DiscoveryLogin))
    }

    /// Whether the flag is accepted and ignored.
    #[must_use]
    pub fn is_ignored(&self) -> bool {
        self.destination == Destination::Ignored
    }

    /// Whether the value is a size in bytes, for which a file and `etcdctl settings` accept units.
    #[must_use]
    pub fn is_size(&self) -> bool {
        self.name.ends_with("-bytes")
    }

    /// Whether the name is a key at the top level of the configuration file.
    #[must_use]
    pub fn is_top_level_key(&self) -> bool {
        let needs_section = self.section_key.is_some_and(|(section, _)| section.is_required());
        self.sources == Sources::All && !needs_section
    }

    /// The setting's key in a configuration file, as a dotted path.
    #[must_use]
    pub fn file_key(&self) -> Option<String> {
        match (self.section_key, self.go_field) {
            (Some((section, key)), _) => Some(format!("{}.{key}", section.path())),
            (None, Some(field)) => Some(field.to_owned()),
            (None, None) if self.is_top_level_key() => Some(self.name.to_owned()),
            (None, None) => None,
        }
    }

    /// The environment variable for the flag.
    #[must_use]
    pub fn variable(&self) -> String {
        format!("ETCD_{}", self.name.replace('-', "_").to_ascii_uppercase())
    }

    /// Describes the valid values, for error messages.
    #[must_use]
    pub fn expected(&self) -> String {
        match self.kind {
            Kind::Text => "a text".to_owned(),
            Kind::List | Kind::Names => "a list of strings".to_owned(),
            Kind::Bool => "true or false".to_owned(),
            Kind::Int => "a whole number".to_owned(),
            Kind::Uint => "a whole number of 0 or more".to_owned(),
            Kind::Uint32 => format!("a whole number from 0 to {}", u32::MAX),
            Kind::Duration => "a duration like 100ms or 1h30m".to_owned(),
            Kind::Urls => "URLs like http://127.0.0.1:2379".to_owned(),
            Kind::Choice(choices) => format!("one of {}", choices.join(", ")),
        }
    }

    /// The help, followed by the reason if the setting has no effect.
    #[must_use]
    pub fn description(&self) -> String {
        match self.destination {
            Destination::Nowhere(reason) => format!("{} Without effect: {reason}.", self.help),
            _ => self.help.to_owned(),
        }
    }
}

/// Builder methods for the rows of the table.
impl Declaration {
    pub(crate) const fn new(
        heading: &'static str,
        name: &'static str,
        kind: Kind,
        default: &'static str,
        help: &'static str,
        destination: Destination,
    ) -> Self {
        Self {
            name,
            kind,
            default,
            heading,
            help,
            destination,
            sources: Sources::All,
            section_key: None,
            go_field: None,
            deprecation: None,
            is_in_etcd: true,
            is_declared_critical: false,
            changeable_position: None,
        }
    }

    pub(crate) const fn ignored(name: &'static str) -> Self {
        Self::new("", name, Kind::Text, "", "", Destination::Ignored).not_in_file()
    }

    /// The setting can change at runtime. `etcdctl settings list` sorts by `position`.
    pub(crate) const fn changeable(self, position: u32) -> Self {
        Self { changeable_position: Some(position), ..self }
    }

    /// The setting is [critical](Self::is_critical), although its heading does not say so.
    pub(crate) const fn critical(self) -> Self {
        Self { is_declared_critical: true, ..self }
    }

    /// Only these strings are valid.
    pub(crate) const fn one_of(self, choices: &'static [&'static str]) -> Self {
        assert!(matches!(self.kind, Kind::Text), "only a text can be a choice");
        Self { kind: Kind::Choice(choices), ..self }
    }

    pub(crate) const fn in_section(self, section: FileSection, key: &'static str) -> Self {
        Self { section_key: Some((section, key)), ..self }
    }

    pub(crate) const fn go_field(self, field: &'static str) -> Self {
        Self { go_field: Some(field), ..self }
    }

    pub(crate) const fn not_in_file(self) -> Self {
        Self { sources: Sources::NotInFile, ..self }
    }

    pub(crate) const fn file_only(self) -> Self {
        Self { sources: Sources::FileOnly, ..self }
    }

    pub(crate) const fn deprecated(self, warning: &'static str) -> Self {
        Self { deprecation: Some(warning), ..self }
    }

    pub(crate) const fn not_in_etcd(self) -> Self {
        Self { is_in_etcd: false, ..self }
    }
}
