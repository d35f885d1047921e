//! The names of the objects in a store. They hold revisions and times, so a listing shows what can
//! be restored.

use std::fmt::{self, Display, Formatter};

use crate::Mark;

/// The object that names the backup process which may write to the store.
pub(crate) const OWNER: &str = "owner";

/// Identifies a timeline. It is displayed as the name of the timeline's directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimelineId {
    /// Counts the timelines of a store, from 1.
    pub number: u64,
    /// The ID of the cluster.
    pub cluster: u64,
}

impl TimelineId {
    pub(crate) fn parse(dir: &str) -> Option<Self> {
        let (number, cluster) = dir.strip_prefix("timeline-")?.split_once('-')?;
        let id =
            Self { number: number.parse().ok()?, cluster: u64::from_str_radix(cluster, 16).ok()? };
        (id.to_string() == dir).then_some(id)
    }

    /// The timeline in the full name of an object.
    pub(crate) fn of_path(path: &str) -> Option<Self> {
        Self::parse(path.split_once('/')?.0)
    }

    /// The full name of one of the timeline's objects.
    pub(crate) fn path(self, name: Name) -> String {
        format!("{self}/{name}")
    }

    /// Reverses [`Self::path`]; `None` for an object of another timeline.
    pub(crate) fn name_in(self, path: &str) -> Option<Name> {
        let (dir, name) = path.split_once('/')?;
        if Self::parse(dir) == Some(self) { Name::parse(name) } else { None }
    }
}

impl Display for TimelineId {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "timeline-{:06}-{:x}", self.number, self.cluster)
    }
}

/// The revisions in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Extent {
    pub(crate) first: i64,
    pub(crate) last: Mark,
}

impl Extent {
    /// Whether this segment has all revisions of another.
    pub(crate) fn covers(self, other: Self) -> bool {
        self.first <= other.first && other.last.revision <= self.last.revision
    }
}

/// An object of a timeline. Pruning deletes in the order of the variants: each object goes before
/// those it refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Name {
    Head,
    Base(Mark),
    Part(Mark, u64),
    Segment(Extent),
    /// Holds the reason why the base with this mark is known to be bad.
    Rejected(Mark),
    /// Holds the marks of bases up to this one, which the head no longer lists.
    BaseList(Mark),
    /// In the first format, holds the revision up to which segments were removed on purpose.
    Pruned,
    /// Encodes that revision in its name. The highest one wins, so a slow prune cannot undo
    /// another's marker.
    PrunedTo(i64),
}

/// The objects of which a timeline has many.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Base,
    Part,
    Segment,
    Rejected,
    BaseList,
    PrunedTo,
}

impl Kind {
    /// What precedes the revision in a name.
    pub(crate) fn prefix(self) -> &'static str {
        match self {
            Self::Base => "base-",
            Self::Part => "part-",
            Self::Segment => "segment-",
            Self::Rejected => "rejected-",
            Self::BaseList => "list-",
            Self::PrunedTo => "pruned-",
        }
    }

    /// The lowest name that begins with a revision.
    pub(crate) fn first_name(self, revision: i64) -> Name {
        let mark = Mark { revision, ..Mark::default() };
        match self {
            Self::Base => Name::Base(mark),
            Self::Part => Name::Part(mark, 0),
            Self::Segment => Name::Segment(Extent { first: revision, last: mark }),
            Self::Rejected => Name::Rejected(mark),
            Self::BaseList => Name::BaseList(mark),
            Self::PrunedTo => Name::PrunedTo(revision),
        }
    }
}

impl Name {
    pub(crate) fn kind(self) -> Option<Kind> {
        match self {
            Self::Head | Self::Pruned => None,
            Self::Base(_) => Some(Kind::Base),
            Self::Part(..) => Some(Kind::Part),
            Self::Segment(_) => Some(Kind::Segment),
            Self::Rejected(_) => Some(Kind::Rejected),
            Self::BaseList(_) => Some(Kind::BaseList),
            Self::PrunedTo(_) => Some(Kind::PrunedTo),
        }
    }

    /// The mark in the name, with zeros for what it lacks.
    pub(crate) fn mark(self) -> Mark {
        match self {
            Self::Head | Self::Pruned => Mark::default(),
            Self::Base(mark)
            | Self::Part(mark, _)
            | Self::Rejected(mark)
            | Self::BaseList(mark) => mark,
            Self::Segment(extent) => extent.last,
            Self::PrunedTo(revision) => Mark { revision, ..Mark::default() },
        }
    }

    /// The revision with which the name begins.
    pub(crate) fn revision(self) -> i64 {
        if let Self::Segment(extent) = self { extent.first } else { self.mark().revision }
    }

    /// A form with a fixed size, for scratch files.
    pub(crate) fn to_numbers(self) -> [i64; 5] {
        let (variant, extra) = match self {
            Self::Head => (1, 0),
            Self::Base(_) => (2, 0),
            Self::Part(_, index) => (3, index.cast_signed()),
            Self::Segment(extent) => (4, extent.first),
            Self::Rejected(_) => (5, 0),
            Self::BaseList(_) => (6, 0),
            Self::Pruned => (7, 0),
            Self::PrunedTo(_) => (8, 0),
        };
        let Mark { revision, reached, until } = self.mark();
        [variant, extra, revision, reached, until]
    }

    pub(crate) fn from_numbers(
        [variant, extra, revision, reached, until]: [i64; 5],
    ) -> Option<Self> {
        let mark = Mark { revision, reached, until };
        Some(match variant {
            1 => Self::Head,
            2 => Self::Base(mark),
            3 => Self::Part(mark, extra.cast_unsigned()),
            4 => Self::Segment(Extent { first: extra, last: mark }),
            5 => Self::Rejected(mark),
            6 => Self::BaseList(mark),
            7 => Self::Pruned,
            8 => Self::PrunedTo(revision),
            _ => return None,
        })
    }

    /// Parses the full name of an object.
    pub(crate) fn of_path(path: &str) -> Option<Self> {
        Self::parse(path.split_once('/')?.1)
    }

    /// Whether this object only records pruning progress.
    pub(crate) fn is_marker(self) -> bool {
        matches!(self, Self::Pruned | Self::PrunedTo(_))
    }

    /// Returns `None` for unrelated files.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split('-');
        let kind = fields.next()?;
        // Readers add 1 to revisions.
        let number = |field: &str| field.parse().ok().filter(|number| *number < i64::MAX);
        let numbers: Vec<i64> = fields.map(number).collect::<Option<_>>()?;
        let name = match (kind, numbers.as_slice()) {
            ("head", []) => Self::Head,
            ("pruned", []) => Self::Pruned,
            ("pruned", &[revision]) => Self::PrunedTo(revision),
            ("rejected", &[revision, reached, until]) => {
                Self::Rejected(Mark { revision, reached, until })
            }
            ("list", &[revision, reached, until]) => {
                Self::BaseList(Mark { revision, reached, until })
            }
            ("base", &[revision, reached, until]) => Self::Base(Mark { revision, reached, until }),
            ("part", &[revision, reached, until, index]) => {
                Self::Part(Mark { revision, reached, until }, index.unsigned_abs())
            }
            ("segment", &[first, revision, reached, until]) if first <= revision => {
                Self::Segment(Extent { first, last: Mark { revision, reached, until } })
            }
            _ => return None,
        };
        (name.to_string() == text).then_some(name)
    }
}

impl Display for Name {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let text = |mark: &Mark| format!("{:012}-{}-{}", mark.revision, mark.reached, mark.until);
        match self {
            Self::Head => f.write_str("head"),
            Self::Pruned => f.write_str("pruned"),
            Self::PrunedTo(revision) => write!(f, "pruned-{revision:012}"),
            Self::Rejected(mark) => write!(f, "rejected-{}", text(mark)),
            Self::BaseList(mark) => write!(f, "list-{}", text(mark)),
            Self::Base(mark) => write!(f, "base-{}", text(mark)),
            Self::Part(mark, index) => write!(f, "part-{}-{index:06}", text(mark)),
            Self::Segment(Extent { first, last }) => {
                write!(f, "segment-{first:012}-{}", text(last))
            }
        }
    }
}
