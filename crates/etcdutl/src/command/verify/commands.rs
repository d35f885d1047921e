//! The commands that `verify` prints to repair a file.

use std::path::{Path, PathBuf};

use backend::Bucket;
use bolt::salvage::{Salvage, State};
use cobra::Input;

use crate::command::path_flag;
use crate::database;

const OTHER_REPAIRS: &str = "If the other members have --self-heal, start this one with it, too. If you have a backup store, run `etcdutl backup repair`.\n\
    If the other members are sound, you can replace this one: `etcdctl member remove`, `etcdctl member add`, and a start with an empty data directory.\n\
    Otherwise restore a backup, with `etcdutl snapshot restore`.";
const IDENTITY: &str = "Unless you only want to read the keys, add the member's --name, --initial-cluster and --initial-advertise-peer-urls to the restore.";
const AFTERWARDS: &str =
    "See \"Save the only copy\" in docs/tasks/checksums.md for what to do afterwards.";

/// The advice for a damaged database.
pub(super) fn salvage(input: &Input, db: &Path, salvage: &Salvage<'_>) -> String {
    let is_lossless = salvage.is_lossless();
    if !is_lossless && !salvage.has_rows() {
        return format!("No row of this file can be kept.\n{OTHER_REPAIRS}");
    }
    let data_dir = data_dir(db);
    let beside = data_dir.map_or(db.to_owned(), |data_dir| data_dir.join("db"));
    let [copy, old, restored] =
        [".salvaged", ".damaged", ".restored"].map(|end| word(&unused(&beside, end)));
    let file = word(db);
    let mut lines = match is_lossless {
        true => vec!["These commands repair it, and lose no row:".to_owned()],
        false => vec![
            OTHER_REPAIRS.to_owned(),
            "If this is the only copy, these commands keep the most. They lose what the lines above name:".to_owned(),
        ],
    };
    lines.push(format!("  etcdutl bbolt surgery salvage {file} --output {copy}"));
    if let Some(data_dir) = data_dir.filter(|_| fits_log(salvage)) {
        let wal_dir = path_flag(input, "wal-dir").map(|path| format!(" --wal-dir {}", word(path)));
        lines.push(format!("  ln {file} {old} && mv {copy} {file}"));
        lines.push(format!("  etcdutl verify {}{}", word(data_dir), wal_dir.unwrap_or_default()));
        lines.push("Then start the member. It gets the newest writes from its log.".to_owned());
    } else {
        let bump = if is_lossless { "" } else { " --bump-revision 1000000000 --mark-compacted" };
        lines.push(format!(
            "  etcdutl snapshot restore {copy} --skip-hash-check --data-dir {restored}{bump}"
        ));
        lines.push(IDENTITY.to_owned());
        lines.extend(data_dir.map(|_| {
            "The new cluster lacks the writes that only this member's log has.".to_owned()
        }));
    }
    lines.extend((!is_lossless).then(|| AFTERWARDS.to_owned()));
    lines.join("\n")
}

/// The advice for a database with misshapen pages.
pub(super) fn reshape(db: &Path) -> String {
    let (how, command) = match data_dir(db) {
        Some(data_dir) => ("at its next start", format!("defrag --data-dir {}", word(data_dir))),
        None => (
            "when it restores the file",
            format!("bbolt compact {} --output {}", word(db), word(&unused(db, ".reshaped"))),
        ),
    };
    format!(
        "No row is lost. quorate reshapes these pages {how}. Before etcd or its tools get the file, run:\n  etcdutl {command}"
    )
}

/// Whether the member's log can go on from the salvaged file. For that, the file must still say what it has applied, and who the
/// members are.
fn fits_log(salvage: &Salvage<'_>) -> bool {
    let needed =
        [Bucket::Meta, Bucket::Cluster, Bucket::Members, Bucket::MembersRemoved].map(Bucket::name);
    salvage.state != State::Unknown
        && salvage
            .losses()
            .all(|loss| loss.bucket.first().is_some_and(|name| !needed.contains(&&name[..])))
}

/// The data directory that has this database.
fn data_dir(db: &Path) -> Option<&Path> {
    let inner = database::db_path(Path::new(""));
    let outer = db.ancestors().nth(inner.iter().count()).filter(|_| db.ends_with(&inner))?;
    Some(if outer.as_os_str().is_empty() { Path::new(".") } else { outer })
}

/// A name that begins with `path` and `suffix`, and that no file has.
fn unused(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.to_owned();
    name.as_mut_os_string().push(suffix);
    let stem = name.clone();
    for number in 2.. {
        if name.symlink_metadata().is_err() {
            break;
        }
        name.clone_from(&stem);
        name.as_mut_os_string().push(format!(".{number}"));
    }
    name
}

/// A path as one word for a shell, which no command takes for a flag.
fn word(path: &Path) -> String {
    let text = path.to_string_lossy();
    stdio::words::shell_word(&format!("{}{text}", if text.starts_with('-') { "./" } else { "" }))
}
