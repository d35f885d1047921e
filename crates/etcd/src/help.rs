//! The output of `--help` and `--version`, and the usage that follows a command-line error.

use std::fmt::Write as _;

/// etcd's four lines, and one with quorate's own version.
pub(crate) fn version() -> String {
    let (system, architecture) = platform::go_target();
    format!(
        "etcd Version: {}\nGit SHA: {}\nGo Version: {}\nGo OS/Arch: {system}/{architecture}\nquorate Version: {}\n",
        server::ETCD_VERSION,
        env!("GIT_SHA"),
        server::GO_VERSION,
        env!("CARGO_PKG_VERSION"),
    )
}

/// The usage, as it is printed after an error.
pub(crate) fn usage() -> String {
    "Usage:\n\n  etcd [flags]\n    Start an etcd server.\n\n  etcd --version\n    Show the version of etcd.\n\n  etcd -h | --help\n    Show the help information about etcd.\n\n  etcd --config-file\n    Path to the server configuration file. Note that if a configuration file is provided, other command line flags and environment variables will be ignored.\n\n  etcd gateway\n    Run the stateless pass-through etcd TCP connection forwarding proxy.\n\n  etcd grpc-proxy\n    Run the stateless etcd v3 gRPC L7 reverse proxy.\n".to_owned()
}

/// The usage and all flags.
pub(crate) fn help() -> String {
    let mut text = usage() + "\n" + crate::check_config::USAGE;
    let mut heading = "";
    for flag in settings::flags().filter(|flag| !flag.is_ignored()) {
        if flag.heading != heading {
            heading = flag.heading;
            let _ = write!(text, "\n{heading}:\n");
        }
        let _ = writeln!(text, "  --{} '{}'\n    {}", flag.name, flag.default, flag.description());
    }
    text
}

#[cfg(test)]
mod tests;
