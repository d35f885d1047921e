//! Size-based log rotation, compatible with lumberjack, which etcd uses.
//!
//! A full `etcd.log` is renamed to `etcd-2026-11-21T11-35-00.123.log`. These backups are compressed
//! and removed on a background thread, so that logging never waits.

use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, SyncSender};
use std::thread;

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use platform::fs::{self, File, Metadata, OpenOptions, Stat as _};

/// The format of the time in the name of a backup.
const TIME_FORMAT: &str = "%Y-%m-%dT%H-%M-%S%.3f";
const GZIP_SUFFIX: &str = ".gz";
/// The permissions of a file that has no predecessor, and of new directories.
pub(super) const FILE_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o755;

/// When a log file is rotated, and how long its backups are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rotation {
    /// The largest size of a file, in MiB; 0 means 100.
    pub max_megabytes: u64,
    /// The number of days after which a backup is removed; 0 means never.
    pub max_days: u64,
    /// How many backups are kept; 0 means all.
    pub max_backups: u64,
    /// Whether the times in file names are local instead of UTC.
    pub is_local_time: bool,
    /// Whether backups are compressed with gzip.
    pub compresses: bool,
}

/// The file to which lines are written.
#[derive(Debug)]
pub struct RotatedFile {
    path: PathBuf,
    file: File,
    len: u64,
    max_bytes: u64,
    zone: TimeZone,
    /// Wakes the thread that compresses and removes backups.
    wake_cleaner: SyncSender<()>,
}

impl RotatedFile {
    /// Opens the file. Creates it and its directory if they are missing.
    ///
    /// # Errors
    /// If the file can't be opened, or no thread can be started.
    pub fn open(path: &Path, rotation: &Rotation) -> io::Result<Self> {
        let megabytes = if rotation.max_megabytes == 0 { 100 } else { rotation.max_megabytes };
        Self::with_max_bytes(path, rotation, megabytes.saturating_mul(1 << 20))
    }

    fn with_max_bytes(path: &Path, rotation: &Rotation, max_bytes: u64) -> io::Result<Self> {
        let file = open_to_append(path, FILE_MODE)?;
        let len = file.stat()?.len();
        let zone = if rotation.is_local_time { TimeZone::system() } else { TimeZone::UTC };
        // One waiting signal is enough, because the thread looks at all files.
        let (wake_cleaner, wakeups) = mpsc::sync_channel(1);
        let cleaner =
            Cleaner { path: path.to_owned(), rotation: rotation.clone(), zone: zone.clone() };
        thread::Builder::new().name("log-files".to_owned()).spawn(move || {
            // An earlier process may have left backups.
            cleaner.clean_up();
            while wakeups.recv().is_ok() {
                cleaner.clean_up();
            }
        })?;
        Ok(Self { path: path.to_owned(), file, len, max_bytes, zone, wake_cleaner })
    }

    /// Writes whole lines, or nothing. Rotates the file first if they do not fit.
    ///
    /// # Errors
    /// If the lines were not written.
    pub fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        let is_full = self.len > 0 && self.len + lines.len() as u64 > self.max_bytes;
        if is_full && let Err(err) = self.rotate() {
            // A file that can't be rotated keeps growing, which is better than losing lines. A
            // removed one would only fill the disk.
            if self.file.stat()?.nlink() == 0 {
                return Err(err);
            }
        }
        let mut rest = lines;
        while !rest.is_empty() {
            match self.file.write(rest) {
                Ok(written @ 1..) => rest = &rest[written..],
                Err(err) if err.kind() == io::ErrorKind::Interrupted => {}
                failed => {
                    // A full disk may have left a partial line, which would corrupt the next one.
                    let written = (lines.len() - rest.len()) as u64;
                    let len = self.file.stat()?.len();
                    let _ = self.file.set_len(len.saturating_sub(written));
                    return failed.and(Err(io::ErrorKind::WriteZero.into()));
                }
            }
        }
        self.len += lines.len() as u64;
        Ok(())
    }

    /// Starts a new file. The path may have been removed or given to another file since it was
    /// opened.
    fn rotate(&mut self) -> io::Result<()> {
        match fs::metadata(&self.path) {
            Ok(old) if may_rename(&self.path, &old) => {
                fs::rename(&self.path, self.unused_backup_path())?;
                self.file = open_to_append(&self.path, old.permissions().mode())?;
                // Only root may change the owner of a file.
                let _ = platform::keep_file_owner(&self.file, &old);
            }
            // Opening a pipe again would block if it has no reader.
            Ok(old) if is_same_file(&old, &self.file.stat()?) => {}
            _ => self.file = open_to_append(&self.path, FILE_MODE)?,
        }
        self.len = 0;
        let _ = self.wake_cleaner.try_send(());
        Ok(())
    }

    fn unused_backup_path(&self) -> PathBuf {
        let mut now = Timestamp::now();
        let mut backup = backup_path(&self.path, &self.zone, now);
        // Two rotations may happen within a millisecond.
        while backup.is_present() {
            now += SignedDuration::from_millis(1);
            backup = backup_path(&self.path, &self.zone, now);
        }
        backup
    }
}

/// Opens a file. Creates it with the permissions `mode`, and its directory, if they are missing.
fn open_to_append(path: &Path, mode: u32) -> io::Result<File> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all_with_mode(dir, DIR_MODE)?;
    }
    OpenOptions::new().create(true).append(true).mode(mode).open(path)
}

/// Whether `path`, which leads to `target`, is a regular file or a link to one. A link is renamed
/// itself.
///
/// DIFF(etcd): lumberjack also renames devices, pipes and `/dev/stdout`, which other programs need
/// under their names.
fn may_rename(path: &Path, target: &Metadata) -> bool {
    let is_standard_stream = || {
        [io::stdout().as_fd(), io::stderr().as_fd()].into_iter().any(|stream| {
            let metadata = stream.try_clone_to_owned().and_then(|fd| File::from(fd).stat());
            match metadata {
                Ok(metadata) => is_same_file(&metadata, target),
                // It may be this stream, so the link is not renamed.
                Err(_) => true,
            }
        })
    };
    let is_link = fs::symlink_metadata(path).is_ok_and(|file| file.is_symlink());
    target.is_file() && !(is_link && is_standard_stream())
}

fn is_same_file(a: &Metadata, b: &Metadata) -> bool {
    (a.dev(), a.ino()) == (b.dev(), b.ino())
}

/// The text around the timestamp in a backup's name.
struct BackupNameParts {
    prefix: String,
    suffix: String,
}

fn backup_name_parts(path: &Path) -> BackupNameParts {
    let text = |part: Option<&std::ffi::OsStr>| {
        part.map(|part| part.to_string_lossy().into_owned()).unwrap_or_default()
    };
    match path.extension() {
        Some(extension) => BackupNameParts {
            prefix: text(path.file_stem()) + "-",
            suffix: format!(".{}", text(Some(extension))),
        },
        None => BackupNameParts { prefix: text(path.file_name()) + "-", suffix: String::new() },
    }
}

fn backup_path(path: &Path, zone: &TimeZone, now: Timestamp) -> PathBuf {
    let BackupNameParts { prefix, suffix } = backup_name_parts(path);
    let time = zone.to_datetime(now).strftime(TIME_FORMAT).to_string();
    path.with_file_name(format!("{prefix}{time}{suffix}"))
}

/// Compresses and removes backups.
struct Cleaner {
    path: PathBuf,
    rotation: Rotation,
    zone: TimeZone,
}

impl Cleaner {
    /// Compresses and removes backups. Failures are retried after the next rotation.
    fn clean_up(&self) {
        let Ok(mut backups) = self.backups() else { return };
        // The newest first.
        backups.sort_by(|(a, _), (b, _)| b.cmp(a));
        let max_backups = match self.rotation.max_backups {
            0 => usize::MAX,
            max => usize::try_from(max).unwrap_or(usize::MAX),
        };
        let now = Timestamp::now();
        let mut times = Vec::new();
        for (time, path) in backups {
            // A file and its compressed form count as one.
            if times.last() != Some(&time) {
                times.push(time);
            }
            let is_old =
                self.rotation.max_days > 0 && self.age_in_days(now, time) > self.rotation.max_days;
            if times.len() > max_backups || is_old {
                let _ = fs::remove_file(path);
            } else if self.rotation.compresses && !path.to_string_lossy().ends_with(GZIP_SUFFIX) {
                let _ = compress(&path);
            }
        }
    }

    /// The age of a file in days, rounded up. `time` is in the time zone of the file names.
    fn age_in_days(&self, now: Timestamp, time: DateTime) -> u64 {
        const DAY: i64 = 24 * 60 * 60;
        let Ok(time) = self.zone.to_timestamp(time) else { return 0 };
        let seconds = now.as_second().saturating_sub(time.as_second());
        u64::try_from(seconds).unwrap_or(0).div_ceil(DAY.unsigned_abs())
    }

    /// The backups, with the times in their names.
    fn backups(&self) -> io::Result<Vec<(DateTime, PathBuf)>> {
        let BackupNameParts { prefix, suffix } = backup_name_parts(&self.path);
        let dir = match self.path.parent() {
            Some(dir) if !dir.as_os_str().is_empty() => dir,
            _ => Path::new("."),
        };
        let mut backups = Vec::new();
        for entry in fs::read_dir(dir)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            let time = name.strip_suffix(GZIP_SUFFIX).unwrap_or(&name);
            let time = time.strip_prefix(&prefix).and_then(|rest| rest.strip_suffix(&suffix));
            let time = time.and_then(|time| DateTime::strptime("%Y-%m-%dT%H-%M-%S%.f", time).ok());
            if let Some(time) = time {
                backups.push((time, dir.join(name)));
            }
        }
        Ok(backups)
    }
}

/// Replaces a file by its compressed form. Remains of an earlier attempt are overwritten.
fn compress(path: &Path) -> io::Result<()> {
    let mut source = File::open(path)?;
    let mut target = path.as_os_str().to_owned();
    target.push(GZIP_SUFFIX);
    let mode = source.stat()?.permissions().mode();
    let file =
        OpenOptions::new().create(true).write(true).truncate(true).mode(mode).open(&target)?;
    let mut encoder = GzEncoder::new(file, Compression::default());
    let copied = io::copy(&mut source, &mut encoder).and_then(|_| encoder.finish());
    if let Err(err) = copied {
        let _ = fs::remove_file(&target);
        return Err(err);
    }
    fs::remove_file(path)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::os::unix::fs::symlink;

    use flate2::read::GzDecoder;

    use super::*;

    /// A directory that is deleted at the end of the test.
    struct TestDir(PathBuf);

    impl TestDir {
        fn new(name: &str) -> Self {
            let path = std::env::temp_dir().join(format!("log-{name}-{}", std::process::id()));
            fs::create_dir_all(&path).expect("a directory");
            Self(path)
        }

        fn names(&self) -> Vec<String> {
            let entries = fs::read_dir(&self.0).expect("a directory");
            let mut names: Vec<String> = entries
                .map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned())
                .collect();
            names.sort();
            names
        }

        /// The contents of the files, in the order of their names.
        fn texts(&self) -> Vec<String> {
            let read = |name| fs::read_to_string(self.0.join(name)).expect("a text");
            self.names().into_iter().map(read).collect()
        }
    }

    impl Drop for TestDir {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    fn cleaner(dir: &TestDir, rotation: Rotation) -> Cleaner {
        Cleaner { path: dir.0.join("etcd.log"), rotation, zone: TimeZone::UTC }
    }

    #[test]
    fn rotated_file_names_match_lumberjack() {
        let now: Timestamp = "2026-11-21T11:35:00.0074Z".parse().expect("a time");
        let berlin = TimeZone::get("Europe/Berlin").expect("a zone");
        for (path, zone, expected) in [
            ("/var/log/etcd.log", TimeZone::UTC, "/var/log/etcd-2026-11-21T11-35-00.007.log"),
            ("a.b.log", TimeZone::UTC, "a.b-2026-11-21T11-35-00.007.log"),
            ("etcd", berlin, "etcd-2026-11-21T12-35-00.007"),
        ] {
            assert_eq!(backup_path(Path::new(path), &zone, now), Path::new(expected));
        }
    }

    #[test]
    fn a_full_file_is_rotated_and_no_line_is_lost() {
        let dir = TestDir::new("full");
        let path = dir.0.join("new/etcd.log");
        let rotation = Rotation::default();
        let mut file = RotatedFile::with_max_bytes(&path, &rotation, 10).expect("a file");
        for line in ["one\n", "two\n", "three\n", "longer than a file\n", "four\n"] {
            file.write(line.as_bytes()).expect("written");
        }
        let dir = TestDir(dir.0.join("new"));
        let names = dir.names();
        // The current file has the last line. Its name has no time, and is sorted after the others.
        let texts = dir.texts();
        assert_eq!(texts, ["one\ntwo\n", "three\n", "longer than a file\n", "four\n"], "{names:?}");
        // Reopening the file appends to it.
        drop(file);
        let mut file = RotatedFile::with_max_bytes(&path, &rotation, 10).expect("a file");
        file.write(b"five\n").expect("written");
        assert_eq!(fs::read_to_string(&path).expect("a text"), "four\nfive\n");
        fs::remove_dir_all(dir.0.parent().expect("a parent")).expect("removed");
    }

    /// Opens a file with room for two lines, and writes the first.
    fn open_with_one_line(path: &Path) -> RotatedFile {
        let mut file = RotatedFile::with_max_bytes(path, &Rotation::default(), 4).expect("a file");
        write(&mut file, "1");
        file
    }

    /// Writes each character as a line.
    fn write(file: &mut RotatedFile, lines: &str) {
        for line in lines.chars() {
            file.write(format!("{line}\n").as_bytes()).expect("written");
        }
    }

    #[test]
    fn rotation_goes_on_whatever_has_happened_to_the_path() {
        type Change = fn(&Path, &Path, &Path) -> io::Result<()>;
        let lost: &[&str] = &["3\n4\n", "5\n"];
        let changes: [(&str, Change, &[&str]); 6] = [
            ("removed", |file, _, _| fs::remove_file(file), lost),
            ("moved", |file, _, away| fs::rename(file, away), lost),
            ("dir removed", |_, dir, _| fs::remove_dir_all(dir), lost),
            ("dir moved", |_, dir, away| fs::rename(dir, away), lost),
            (
                "replaced",
                |file, _, away| fs::rename(file, away).and_then(|()| fs::write(file, "other")),
                &["other", "3\n4\n", "5\n"],
            ),
            (
                "replaced by a link to a missing file",
                |file, _, away| fs::remove_file(file).and_then(|()| symlink(away, file)),
                lost,
            ),
        ];
        for (name, change, expected) in changes {
            let outer = TestDir::new("changed");
            let dir = TestDir(outer.0.join("logs"));
            let path = dir.0.join("etcd.log");
            let mut file = open_with_one_line(&path);
            change(&path, &dir.0, &outer.0.join("away")).expect(name);
            write(&mut file, "2345");
            assert_eq!(dir.texts(), expected, "{name}");
        }
    }

    #[test]
    fn a_removed_file_does_not_grow_while_no_new_one_can_be_created() {
        let outer = TestDir::new("blocked");
        let dir = TestDir(outer.0.join("logs"));
        let mut file = open_with_one_line(&dir.0.join("etcd.log"));
        fs::remove_dir_all(&dir.0).expect("removed");
        fs::write(&dir.0, "").expect("a file in the dir's place");
        write(&mut file, "2");
        assert!(file.write(b"3\n").is_err());
        fs::remove_file(&dir.0).expect("removed");
        write(&mut file, "4");
        assert_eq!(dir.texts(), ["4\n"]);
    }

    #[test]
    fn a_link_is_renamed_and_the_new_file_has_the_permissions_of_its_target() {
        let dir = TestDir::new("link");
        let path = dir.0.join("etcd.log");
        let target = dir.0.join("target");
        fs::write(&target, "").expect("a file");
        fs::set_permissions(&target, fs::Permissions::from_mode(0o700)).expect("permissions");
        symlink(&target, &path).expect("a link");
        write(&mut open_with_one_line(&path), "23");
        assert_eq!(dir.texts(), ["1\n2\n", "3\n", "1\n2\n"]);
        assert!(dir.0.join(&dir.names()[0]).is_symlink() && !path.is_symlink());
        assert_eq!(fs::metadata(&path).expect("a file").mode() & 0o777, 0o700);
    }

    #[test]
    fn a_link_to_a_device_keeps_its_name() {
        let dir = TestDir::new("device");
        let path = dir.0.join("etcd.log");
        symlink("/dev/null", &path).expect("a link");
        write(&mut open_with_one_line(&path), "2345");
        assert!(dir.names() == ["etcd.log"] && path.is_symlink());
    }

    #[test]
    fn old_and_excess_backups_are_removed_and_other_files_stay() {
        let dir = TestDir::new("old");
        let all = [
            "etcd-2020-01-01T00-00-00.000.log",
            "etcd-2020-01-02T00-00-00.000.log.gz",
            "etcd-2020-01-03T00-00-00.000.log",
            "etcd-2020-01-03T00-00-00.000.log.gz",
            "etcd-backup.log",
            "etcd.log",
            "other-2020-01-01T00-00-00.000.log",
        ];
        for name in all {
            fs::write(dir.0.join(name), "x").expect("a file");
        }
        cleaner(&dir, Rotation::default()).clean_up();
        assert_eq!(dir.names(), all);
        cleaner(&dir, Rotation { max_backups: 2, ..Rotation::default() }).clean_up();
        assert_eq!(dir.names(), all[1..]);
        cleaner(&dir, Rotation { max_days: 1, ..Rotation::default() }).clean_up();
        assert_eq!(dir.names(), all[4..]);
    }

    #[test]
    fn full_files_are_compressed() {
        let dir = TestDir::new("compress");
        let name = "etcd-2020-01-01T00-00-00.000.log";
        fs::write(dir.0.join(name), "a line\n").expect("a file");
        // Left over from an attempt that was interrupted.
        fs::write(dir.0.join(format!("{name}.gz")), "half").expect("a file");
        cleaner(&dir, Rotation { compresses: true, ..Rotation::default() }).clean_up();
        assert_eq!(dir.names(), [format!("{name}.gz")]);
        let file = File::open(dir.0.join(format!("{name}.gz"))).expect("a file");
        let mut text = String::new();
        GzDecoder::new(file).read_to_string(&mut text).expect("gzip");
        assert_eq!(text, "a line\n");
    }
}
