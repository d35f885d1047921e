//! Reads the file of `auth apply`, and the passwords that it names.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use client::auth::{Permission, PermissionType};
use serde::Deserialize;
use stdio::encoding;

/// The name of the user and of the role that may do everything.
pub(super) const ROOT: &str = "root";
/// The largest file that is read.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The desired users and roles, by name.
pub(super) struct DesiredState {
    pub(super) users: BTreeMap<String, User>,
    pub(super) roles: BTreeMap<String, Vec<Permission>>,
}

pub(super) struct User {
    pub(super) password: Option<String>,
    pub(super) roles: Vec<String>,
}

pub(super) fn has_same_range(one: &Permission, other: &Permission) -> bool {
    one.key == other.key && one.range_end == other.range_end
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default)]
    users: BTreeMap<String, UserEntry>,
    #[serde(default)]
    roles: BTreeMap<String, Vec<PermissionEntry>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct UserEntry {
    password_file: Option<PathBuf>,
    #[serde(default)]
    roles: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PermissionEntry {
    access: Access,
    key: Option<String>,
    prefix: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Access {
    Read,
    Write,
    ReadWrite,
}

impl DesiredState {
    /// Reads the file. The paths of passwords are relative to its directory.
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let dir = path.parent().unwrap_or(Path::new(""));
        Self::parse(&read_text(path)?, dir)
            .map_err(|reason| format!("{}: {reason}", path.display()))
    }

    fn parse(text: &str, dir: &Path) -> Result<Self, String> {
        let document: Document =
            serde_json::from_str(text).map_err(|error| match error.is_syntax() {
                true => format!("the file must be JSON: {error}"),
                false => error.to_string(),
            })?;
        let mut desired = Self { users: BTreeMap::new(), roles: BTreeMap::new() };
        for (name, UserEntry { password_file, mut roles }) in document.users {
            if name == ROOT {
                roles.push(ROOT.to_owned());
            }
            roles.sort_unstable();
            roles.dedup();
            let password = password_file.map(|file| read_password(&dir.join(file))).transpose()?;
            desired.users.insert(name, User { password, roles });
        }
        for (name, entries) in document.roles {
            let permissions =
                permissions(entries).map_err(|reason| format!("role {name:?}: {reason}"))?;
            desired.roles.insert(name, permissions);
        }
        Ok(desired)
    }
}

fn permissions(entries: Vec<PermissionEntry>) -> Result<Vec<Permission>, &'static str> {
    let mut permissions: Vec<Permission> = Vec::new();
    for entry in entries {
        let (key, end) = match (entry.key, entry.prefix) {
            (Some(key), None) if !key.is_empty() => (key.into_bytes(), Vec::new()),
            (None, Some(prefix)) if prefix.is_empty() => (vec![0], vec![0]),
            (None, Some(prefix)) => {
                let end = client::prefix_end(prefix.as_bytes()).to_vec();
                (prefix.into_bytes(), end)
            }
            _ => return Err("each permission needs either a key that is not empty, or a prefix"),
        };
        let access = match entry.access {
            Access::Read => PermissionType::Read,
            Access::Write => PermissionType::Write,
            Access::ReadWrite => PermissionType::Readwrite,
        };
        let permission =
            Permission { perm_type: access.into(), key: key.into(), range_end: end.into() };
        if permissions.iter().any(|other| has_same_range(other, &permission)) {
            return Err("two permissions have the same keys; use one with the access readwrite");
        }
        permissions.push(permission);
    }
    Ok(permissions)
}

/// Reads a password, without the line break that editors add.
fn read_password(path: &Path) -> Result<String, String> {
    match read_text(path)?.trim_end_matches(['\r', '\n']) {
        "" => Err(format!("the password in {} is empty", path.display())),
        password => {
            crate::password::check(password);
            Ok(password.to_owned())
        }
    }
}

fn read_text(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 > FILE_BYTES_MAX => {
            Err(format!("{} is larger than 1 MiB", path.display()))
        }
        Ok(_) => encoding::decode(&bytes)
            .map(String::from)
            .map_err(|reason| format!("{}: {reason}", path.display())),
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<DesiredState, String> {
        DesiredState::parse(text, Path::new("no-such-folder"))
    }

    #[test]
    fn keys_and_prefixes_become_ranges_and_root_keeps_its_role() {
        let text = r#"{"users": {"root": {}}, "roles": {"r": [
            {"access": "read", "key": "a"}, {"access": "write", "prefix": "a"}, {"access": "readwrite", "prefix": ""}]}}"#;
        let desired = parse(text).expect("a valid file");
        let ranges: Vec<_> = desired.roles["r"]
            .iter()
            .map(|perm| [&perm.key[..], &perm.range_end[..]].join(&b' '))
            .collect();
        assert_eq!(ranges, [&b"a "[..], b"a b", b"\0 \0"]);
        assert_eq!(desired.users[ROOT].roles, [ROOT]);
    }

    #[test]
    fn the_file_and_its_passwords_may_be_utf8_or_utf16() {
        let scratch = testkit::Scratch::new("auth-apply");
        let encodings: [fn(&str) -> Vec<u8>; 3] = [
            |text| text.into(),
            |text| format!("\u{feff}{text}").into(),
            |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ];
        for encode in encodings {
            for (name, text) in
                [("users", r#"{"users": {"a": {"passwordFile": "secret"}}}"#), ("secret", "süß")]
            {
                let bytes = encode(&format!("{text}\r\n"));
                std::fs::write(scratch.join(name), bytes).expect("written");
            }
            let desired = DesiredState::read(&scratch.join("users")).expect("valid files");
            assert_eq!(desired.users["a"].password.as_deref(), Some("süß"));
        }
    }

    #[test]
    fn invalid_files_report_the_reason() {
        for (text, reason) in [
            (r#"{"users": {"a": {"password": "x"}}}"#, "unknown field `password`"),
            (r#"{"users": {"a": {"passwordFile": "x"}}}"#, "cannot read no-such-folder"),
            (r#"{"roles": {"r": [{"access": "all", "key": "a"}]}}"#, "unknown variant `all`"),
            (r#"{"roles": {"r": [{"access": "read"}]}}"#, "either a key"),
            (
                r#"{"roles": {"r": [{"access": "read", "key": "a"}, {"access": "write", "key": "a"}]}}"#,
                "the same keys",
            ),
        ] {
            let error = parse(text).err().expect("a mistake");
            assert!(error.contains(reason), "{error}");
        }
    }
}
