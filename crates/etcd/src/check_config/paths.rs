//! The paths that a member must write to. The member may have other rights than the check, and its
//! supervisor may create directories for it.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use daemon::log::Output;
use platform::fs::{self, Writable};
use server::LaunchError;

use super::Problem;
use super::invocation::User;

/// A path that this process could not write to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Unwritable {
    path: PathBuf,
    cause: ErrorKind,
}

impl Unwritable {
    pub(super) fn of(error: &LaunchError) -> Option<Self> {
        match error {
            LaunchError::DataDir { path, source, .. }
            | LaunchError::AccessLog { path, source, .. } => Some(Self::new(path, source)),
            _ => None,
        }
    }

    fn new(path: &Path, error: &io::Error) -> Self {
        Self { path: path.to_owned(), cause: error.kind() }
    }
}

pub(super) fn check_log_output(output: &Output) -> Option<Problem> {
    let (path, kind) = match output {
        Output::File(path) => (path, Writable::File),
        Output::RotatedFile(path, _) => (path, Writable::FileAndParents),
        Output::Stderr | Output::Stdout => return None,
    };
    let error = fs::check_writable(path, kind).err()?;
    Some(Problem {
        advice: Some("set --log-outputs to a file that this user may write to".to_owned()),
        unwritable: Some(Unwritable::new(path, &error)),
        ..Problem::error(format!("cannot open the log: {}: {error}", path.display()))
    })
}

/// Corrects the problems that the member would not have. It gets `provided_dirs` from its
/// supervisor, and runs as `other_user` if that is not the user of this process.
pub(super) fn for_member(
    problems: Vec<Problem>,
    provided_dirs: &[PathBuf],
    other_user: Option<&User>,
) -> Vec<Problem> {
    let correct = |problem: Problem| {
        let Some(Unwritable { path, cause }) = &problem.unwritable else { return Some(problem) };
        let is_denied = *cause == ErrorKind::PermissionDenied;
        let is_provided = provided_dirs.iter().any(|dir| path.starts_with(dir));
        match other_user {
            _ if is_provided && (is_denied || *cause == ErrorKind::NotFound) => None,
            Some(User { name, .. }) if is_denied => Some(Problem {
                advice: Some(format!("run this check as root or as {name}")),
                ..Problem::warning(format!(
                    "it is unknown whether the user {name} may write to {}",
                    path.display()
                ))
            }),
            _ => Some(problem),
        }
    };
    problems.into_iter().filter_map(correct).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_stops_the_start_only_if_the_member_could_not_write_to_it_either() {
        let etcd = User { name: "etcd".to_owned(), ..User::default() };
        for (path, cause, other_user, stops_start) in [
            ("/log/etcd/a", ErrorKind::PermissionDenied, None, None),
            ("/log/etcd/a", ErrorKind::IsADirectory, None, Some(true)),
            ("/log/etcd2/a", ErrorKind::PermissionDenied, None, Some(true)),
            ("/log/etcd2/a", ErrorKind::PermissionDenied, Some(&etcd), Some(false)),
            ("/log/etcd2/a", ErrorKind::NotADirectory, Some(&etcd), Some(true)),
        ] {
            let unwritable = Some(Unwritable { path: path.into(), cause });
            let problem = Problem { unwritable, ..Problem::error("") };
            let problems = for_member(vec![problem], &["/log/etcd".into()], other_user);
            let actual = problems.first().map(|problem| problem.stops_start);
            assert_eq!(actual, stops_start, "{path}: {cause}");
        }
    }
}
