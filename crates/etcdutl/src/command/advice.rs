//! Substitutes command-line values into suggested commands.

use cobra::Input;
use shell::Placeholders;

use super::{db_path, path_flag};
use crate::database;

/// Fills in `STORE` for a command of `backup`, and otherwise `FILE`, which is the database.
pub(super) fn complete(input: &Input, advice: &str) -> String {
    let mut placeholders = Placeholders::default();
    if let Some(argument) = input.args.first() {
        placeholders = if input.has("identity") {
            placeholders.with("STORE", store(input, &String::from_utf8_lossy(argument)))
        } else {
            placeholders.with("FILE", shell::path(&db_path(input)))
        };
    } else if input.has("data-dir")
        && let Some(data_dir) = path_flag(input, "data-dir")
    {
        placeholders = placeholders.with("FILE", shell::path(&database::db_path(data_dir)));
    }
    placeholders.fill(advice)
}

/// The name of the store, and the flags that open it.
fn store(input: &Input, name: &str) -> String {
    let mut args = vec![shell::path(name.as_ref())];
    args.extend(
        input.list("identity").iter().map(|path| format!("--identity={}", shell::word(path))),
    );
    if input.changed("s3-endpoint") {
        args.push(format!("--s3-endpoint={}", shell::word(&input.text("s3-endpoint"))));
    }
    if input.bool("s3-role-credentials") {
        args.push("--s3-role-credentials".to_owned());
    }
    args.join(" ")
}
