//! Quotes command-line values for suggested commands.

use cobra::Input;

use super::{db_path, path, path_flag};
use crate::database;
use crate::failure::Words;

/// The store for a command of `backup`, and otherwise the database.
pub(crate) fn words(input: &Input) -> Words {
    let mut words = Words::default();
    if let Some(argument) = input.args.first() {
        match input.has("identity") {
            true => words.store = store(input, argument),
            false => words.file = shell::path(&db_path(input)),
        }
    } else if input.has("data-dir")
        && let Some(data_dir) = path_flag(input, "data-dir")
    {
        words.file = shell::path(&database::data_dir(data_dir).database_path());
    }
    words
}

/// The name of the store, and the flags that open it.
fn store(input: &Input, name: &[u8]) -> String {
    let mut args = vec![shell::path(path(name))];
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
