//! The names of the objects in a store. They hold revisions and times, so a listing shows what can
//! be restored.

use std::fmt::{self, Display, Formatter};

use crate::RestorePoint;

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
        let is_canonical = id.to_string() == dir;
        if is_canonical { Some(id) } else { None }
    }

    /// The timeline in the full name of an object.
    pub(crate) fn of_path(path: &str) -> Option<Self> {
        Self::parse(path.split_once('/')?.0)
    }

    /// The full name of one of the timeline's objects.
    pub(crate) fn path(self, name: ObjectName) -> String {
        format!("{self}/{name}")
    }

    /// Reverses [`Self::path`]; `None` for an object of another timeline.
    pub(crate) fn name_in(self, path: &str) -> Option<ObjectName> {
        let (dir, name) = path.split_once('/')?;
        if Self::parse(dir) == Some(self) { ObjectName::parse(name) } else { None }
    }
}

impl Display for TimelineId {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "timeline-{:06}-{:x}", self.number, self.cluster)
    }
}

/// The revisions in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SegmentRange {
    pub(crate) first: i64,
    pub(crate) last: RestorePoint,
}

impl SegmentRange {
    /// Whether this segment has all revisions of another.
    pub(crate) fn covers(self, other: Self) -> bool {
        self.first <= other.first && other.last.revision <= self.last.revision
    }
}

/// An object of a timeline. Pruning deletes in the order of the variants: each object goes before
/// those it refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ObjectName {
    Head,
    BaseSnapshot(RestorePoint),
    Part(RestorePoint, u64),
    Segment(SegmentRange),
    /// Holds the reason why the base with this restore point is known to be bad.
    Rejected(RestorePoint),
    /// Holds the restore points of bases up to this one, which the head no longer lists.
    BaseList(RestorePoint),
    /// In the first format, holds the revision up to which segments were removed on purpose.
    Pruned,
    /// Encodes that revision in its name. The highest one wins, so a slow prune cannot undo
    /// another's marker.
    PrunedTo(i64),
}

/// The objects of which a timeline has many.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ObjectKind {
    BaseSnapshot,
    Part,
    Segment,
    Rejected,
    BaseList,
    PrunedTo,
}

impl ObjectKind {
    /// What precedes the revision in a name.
    pub(crate) fn prefix(self) -> &'static str {
        match self {
            Self::BaseSnapshot => "base-",
            Self::Part => "part-",
            Self::Segment => "segment-",
            Self::Rejected => "rejected-",
            Self::BaseList => "list-",
            Self::PrunedTo => "pruned-",
        }
    }

    /// The lowest name that begins with a revision.
    pub(crate) fn first_name(self, revision: i64) -> ObjectName {
        let point = RestorePoint { revision, ..RestorePoint::default() };
        match self {
            Self::BaseSnapshot => ObjectName::BaseSnapshot(point),
            Self::Part => ObjectName::Part(point, 0),
            Self::Segment => ObjectName::Segment(SegmentRange { first: revision, last: point }),
            Self::Rejected => ObjectName::Rejected(point),
            Self::BaseList => ObjectName::BaseList(point),
            Self::PrunedTo => ObjectName::PrunedTo(revision),
        }
    }
}

impl ObjectName {
    pub(crate) fn kind(self) -> Option<ObjectKind> {
        match self {
            Self::Head | Self::Pruned => None,
            Self::BaseSnapshot(_) => Some(ObjectKind::BaseSnapshot),
            Self::Part(..) => Some(ObjectKind::Part),
            Self::Segment(_) => Some(ObjectKind::Segment),
            Self::Rejected(_) => Some(ObjectKind::Rejected),
            Self::BaseList(_) => Some(ObjectKind::BaseList),
            Self::PrunedTo(_) => Some(ObjectKind::PrunedTo),
        }
    }

    /// The restore point in the name, with zeros for what it lacks.
    pub(crate) fn restore_point(self) -> RestorePoint {
        match self {
            Self::Head | Self::Pruned => RestorePoint::default(),
            Self::BaseSnapshot(point)
            | Self::Part(point, _)
            | Self::Rejected(point)
            | Self::BaseList(point) => point,
            Self::Segment(segment_range) => segment_range.last,
            Self::PrunedTo(revision) => RestorePoint { revision, ..RestorePoint::default() },
        }
    }

    /// The revision with which the name begins.
    pub(crate) fn revision(self) -> i64 {
        if let Self::Segment(segment_range) = self {
            segment_range.first
        } else {
            self.restore_point().revision
        }
    }

    /// A form with a fixed size, for scratch files.
    pub(crate) fn to_numbers(self) -> [i64; 5] {
        let (variant, index_or_first_revision) = match self {
            Self::Head => (1, 0),
            Self::BaseSnapshot(_) => (2, 0),
            Self::Part(_, index) => (3, index.cast_signed()),
            Self::Segment(segment_range) => (4, segment_range.first),
            Self::Rejected(_) => (5, 0),
            Self::BaseList(_) => (6, 0),
            Self::Pruned => (7, 0),
            Self::PrunedTo(_) => (8, 0),
        };
        let RestorePoint { revision, first_seen_at, current_until } = self.restore_point();
        [variant, index_or_first_revision, revision, first_seen_at, current_until]
    }

    pub(crate) fn from_numbers(
        [variant, index_or_first_revision, revision, first_seen_at, current_until]: [i64; 5],
    ) -> Option<Self> {
        let point = RestorePoint { revision, first_seen_at, current_until };
        Some(match variant {
            1 => Self::Head,
            2 => Self::BaseSnapshot(point),
            3 => Self::Part(point, index_or_first_revision.cast_unsigned()),
            4 => Self::Segment(SegmentRange { first: index_or_first_revision, last: point }),
            5 => Self::Rejected(point),
            6 => Self::BaseList(point),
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
            ("rejected", &[revision, first_seen_at, current_until]) => {
                Self::Rejected(RestorePoint { revision, first_seen_at, current_until })
            }
            ("list", &[revision, first_seen_at, current_until]) => {
                Self::BaseList(RestorePoint { revision, first_seen_at, current_until })
            }
            ("base", &[revision, first_seen_at, current_until]) => {
                Self::BaseSnapshot(RestorePoint { revision, first_seen_at, current_until })
            }
            ("part", &[revision, first_seen_at, current_until, index]) => Self::Part(
                RestorePoint { revision, first_seen_at, current_until },
                index.unsigned_abs(),
            ),
            ("segment", &[first, revision, first_seen_at, current_until]) if first <= revision => {
                Self::Segment(SegmentRange {
                    first,
                    last: RestorePoint { revision, first_seen_at, current_until },
                })
            }
            _ => return None,
        };
        let is_canonical = name.to_string() == text;
        if is_canonical { Some(name) } else { None }
    }
}

impl Display for ObjectName {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let text = |point: &RestorePoint| {
            format!("{:012}-{}-{}", point.revision, point.first_seen_at, point.current_until)
        };
        match self {
            Self::Head => f.write_str("head"),
            Self::Pruned => f.write_str("pruned"),
            Self::PrunedTo(revision) => write!(f, "pruned-{revision:012}"),
            Self::Rejected(point) => write!(f, "rejected-{}", text(point)),
            Self::BaseList(point) => write!(f, "list-{}", text(point)),
            Self::BaseSnapshot(point) => write!(f, "base-{}", text(point)),
            Self::Part(point, index) => write!(f, "part-{}-{index:06}", text(point)),
            Self::Segment(SegmentRange { first, last }) => {
                write!(f, "segment-{first:012}-{}", text(last))
            }
        }
    }
}
