//! Substitutes command-line values into suggested commands.

use cobra::Input;
use shell::Placeholders;

use super::{db_path, path_flag};
use crate::database;

/// Fills in `STORE` for a command of `backup`, and otherwise `FILE`, which is the database.
pub(super) fn complete(input: &Input, advice: &str) -> String {
    let mut known = Placeholders::default();
    if let Some(argument) = input.args.first() {
        known = if input.has("identity") {
            known.with("STORE", store(input, &String::from_utf8_lossy(argument)))
        } else {
            known.with("FILE", shell::path(&db_path(input)))
        };
    } else if input.has("data-dir")
        && let Some(data_dir) = path_flag(input, "data-dir")
    {
        known = known.with("FILE", shell::path(&database::db_path(data_dir)));
    }
    known.fill(advice)
}

/// The name of the store, and the flags that open it.
fn store(input: &Input, name: &str) -> String {
    let mut words = vec![shell::path(name.as_ref())];
    words.extend(input.list("identity").iter().map(|it| format!("--identity={}", shell::word(it))));
    if input.changed("s3-endpoint") {
        words.push(format!("--s3-endpoint={}", shell::word(&input.text("s3-endpoint"))));
    }
    if input.bool("s3-role-credentials") {
        words.push("--s3-role-credentials".to_owned());
    }
    words.join(" ")
}
