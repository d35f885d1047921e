//! A program that hands the contents of its pipes over to its next run.

use std::path::PathBuf;

use server::tls::Options;

methods! { Options {
    piped_files: fn(&Self) -> Vec<(PathBuf, Vec<u8>)>;
    add_piped_file: fn(&mut Self, PathBuf, Vec<u8>);
} }

#[test]
fn a_pipe_is_not_read_again() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let pipe = folder.path().join("pipe");
    let mut options = Options::default();
    options.add_piped_file(pipe.clone(), b"contents".to_vec());
    assert_eq!(options.read_file(&pipe)?, b"contents");
    assert_eq!(options.piped_files(), [(pipe, b"contents".to_vec())]);
    Ok(())
}
