//! Part `zoo`: tests the real server and ours with programs that use the gRPC libraries of other
//! languages: grpcio in Python, @grpc/grpc-js in JavaScript, and grpc-java in Java. Each has its
//! own implementation of HTTP/2. On top of them, the etcd clients etcd3 and etcd3gw, etcd3, and
//! jetcd are tested.
//!
//! Libraries are installed by name into `target/conformance/zoo`, again only if their list or the
//! version of the language changes. What is not available on this machine is skipped, with a
//! message.

mod secure;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use harness::process::{self, Output};
use harness::{Outcome, Port, run_both};

use super::Setup;

const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);
const INSTALL_ATTEMPTS: usize = 3;
const CHECK_TIMEOUT: Duration = Duration::from_secs(300);

/// The directories of one check.
struct Dirs {
    /// The check's sources.
    source: PathBuf,
    /// What is installed and compiled for the check. It is kept between runs.
    cache: PathBuf,
    /// etcd's .proto files.
    proto: PathBuf,
}

/// How to install, compile and run the check of a language.
struct Language {
    name: &'static str,
    /// The directory of the sources, and of what is installed. Checks may share it.
    dir: &'static str,
    /// Commands that print a version, which must work on this machine.
    version_commands: &'static [&'static [&'static str]],
    /// The file in `source` that names the libraries.
    list: &'static str,
    /// Installs the libraries into the cache directory, which is empty.
    install: fn(&Dirs) -> Result<(), String>,
    /// Compiles the check, in each run.
    compile: fn(&Dirs) -> Result<(), String>,
    /// The command that runs one of the scripts, or of the compiled programs.
    command: fn(&Dirs, &str) -> Command,
    /// The check of a server, which it starts itself, and that of a server with TLS and users.
    checks: [&'static str; 2],
    /// The last argument of both: a description of etcd's API, if they need one.
    api: fn(&Dirs) -> Option<PathBuf>,
}

impl Language {
    /// The check of a server. `dir` is for its data, and `port` the first of two.
    fn check(&self, dirs: &Dirs, server: &Path, dir: &Path, port: u16) -> Command {
        let mut check = (self.command)(dirs, self.checks[0]);
        check.arg(server).arg(dir).arg(port.to_string()).args((self.api)(dirs));
        check
    }

    /// The check of a running server with TLS and users.
    fn secure(&self, dirs: &Dirs, port: u16, certificates: &Path) -> Command {
        let mut check = (self.command)(dirs, self.checks[1]);
        check.arg(port.to_string()).arg(certificates).args((self.api)(dirs));
        check
    }
}

const PIP: &[&[&str]] = &[&["python3", "-m", "pip", "--version"]];

const LANGUAGES: [Language; 4] = [
    Language {
        name: "python",
        dir: "python",
        version_commands: PIP,
        list: "requirements.txt",
        install: install_python,
        compile: compile_python,
        command: python_script,
        checks: ["check.py", "secure.py"],
        api: |dirs| Some(dirs.cache.join("stubs")),
    },
    Language {
        name: "python-etcd3",
        dir: "python",
        version_commands: PIP,
        list: "requirements.txt",
        install: install_python,
        compile: |_| Ok(()),
        command: |dirs, script| {
            let mut python = python_script(dirs, script);
            // The messages of this client were generated for a protobuf older than version 4.
            python.env("PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION", "python");
            python
        },
        checks: ["etcd3_check.py", "etcd3_secure.py"],
        api: |_| None,
    },
    Language {
        name: "node",
        dir: "node",
        version_commands: &[&["node", "--version"], &["npm", "--version"]],
        list: "package-lock.json",
        install: install_node,
        compile: |_| Ok(()),
        command: node,
        checks: ["check.js", "secure.js"],
        api: |dirs| Some(dirs.proto.clone()),
    },
    Language {
        name: "java",
        dir: "java",
        version_commands: &[&["java", "-version"], &["javac", "-version"], &["mvn", "-version"]],
        list: "pom.xml",
        install: install_java,
        compile: compile_java,
        command: java,
        checks: ["Check", "Secure"],
        api: |_| None,
    },
];

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, quorate, work, .. } = *setup;
    let root = harness::root();
    let servers = [&tools.bin("etcd"), quorate];
    let pair = secure::Pair::start(tools, servers, &work.join("secure"));
    for language in &LANGUAGES {
        let dirs = Dirs {
            source: tools.source.join("zoo").join(language.dir),
            cache: root.join("target/conformance/zoo").join(language.dir),
            proto: root.join("crates/api/proto"),
        };
        if let Err(reason) = prepare(language, &dirs) {
            outcome.skipped.push(format!("zoo, {}: {reason}", language.name));
            continue;
        }
        if let Err(reason) = (language.compile)(&dirs) {
            outcome.case(&format!("zoo, {}", language.name), Err(reason));
            continue;
        }
        if "plain".starts_with(&tools.only) {
            compare(language, &dirs, servers, work, outcome)?;
        }
        if "tls".starts_with(&tools.only)
            && let Ok(pair) = &pair
        {
            pair.check(language, &dirs, outcome)?;
        }
    }
    outcome.case("zoo, servers that speak TLS and know users", pair.map(drop));
    Ok(())
}

/// Installs the libraries listed in `requirements.txt` in `source` into `cache`, and returns their
/// directory.
///
/// # Errors
/// What is missing on this machine.
pub(super) fn python_modules(source: PathBuf, cache: PathBuf) -> Result<PathBuf, String> {
    let modules = cache.join("lib");
    let [python, ..] = &LANGUAGES;
    prepare(python, &Dirs { source, cache, proto: PathBuf::new() })?;
    Ok(modules)
}

/// Installs the libraries listed in `package-lock.json` in `source` into `cache`, and returns their
/// directory.
///
/// # Errors
/// What is missing on this machine.
pub(super) fn node_modules(source: PathBuf, cache: PathBuf) -> Result<PathBuf, String> {
    let modules = cache.join("node_modules");
    let [_, _, node, _] = &LANGUAGES;
    prepare(node, &Dirs { source, cache, proto: PathBuf::new() })?;
    Ok(modules)
}

/// Checks that the language is available, and installs its libraries if necessary.
///
/// # Errors
/// What is missing on this machine.
fn prepare(language: &Language, dirs: &Dirs) -> Result<(), String> {
    let mut stamp = String::new();
    for args in language.version_commands {
        let mut command = Command::new(args[0]);
        let output = process::run(command.args(&args[1..]), b"", Duration::from_secs(60))?;
        stamp.push_str(&String::from_utf8_lossy(&output.stderr));
        stamp.push_str(&output.success(&args.join(" "))?);
    }
    let list = dirs.source.join(language.list);
    stamp.push_str(&fs::read_to_string(&list).map_err(|e| format!("{}: {e}", list.display()))?);
    let stamp_path = dirs.cache.join("stamp");
    if fs::read_to_string(&stamp_path).is_ok_and(|last| last == stamp) {
        return Ok(());
    }
    let started_at = Instant::now();
    eprintln!("conformance: install what {} lists", list.display());
    install(language, dirs)?;
    eprintln!("conformance: installed in {:.1} s", started_at.elapsed().as_secs_f64());
    fs::write(&stamp_path, stamp).map_err(|e| format!("{}: {e}", stamp_path.display()))
}

/// Installs the libraries into an empty directory. Tries again if that fails, since a registry may
/// not answer.
fn install(language: &Language, dirs: &Dirs) -> Result<(), String> {
    let mut attempts = 1..=INSTALL_ATTEMPTS;
    loop {
        let last = attempts.next() == Some(INSTALL_ATTEMPTS);
        let _ = fs::remove_dir_all(&dirs.cache);
        fs::create_dir_all(&dirs.cache).map_err(|e| format!("{}: {e}", dirs.cache.display()))?;
        match (language.install)(dirs) {
            Err(reason) if !last => eprintln!("conformance: once more: {reason}"),
            result => return result,
        }
    }
}

/// Runs the check with the real server and with ours, in the order of `servers`.
fn compare(
    language: &Language,
    dirs: &Dirs,
    servers: [&Path; 2],
    work: &Path,
    outcome: &mut Outcome,
) -> Result<(), String> {
    let dir = work.join(language.name);
    let check = |server: &Path, name: &str| {
        let ports = Port::reserve_pair();
        let mut command = language.check(dirs, server, &dir.join(name), ports[0].number());
        process::run(&mut command, b"", CHECK_TIMEOUT)
    };
    let title = format!("zoo, {}", language.name);
    check_both(&title, || check(servers[0], "real"), || check(servers[1], "ours"), outcome)
}

/// Runs the same check with the real server and with ours, both at the same time, since it waits a
/// lot. Both must run the same cases.
pub(super) fn check_both(
    title: &str,
    check_etcd: impl FnOnce() -> Result<Output, String> + Send,
    check_quorate: impl FnOnce() -> Result<Output, String>,
    outcome: &mut Outcome,
) -> Result<(), String> {
    let (reference, quorate) = run_both(check_etcd, check_quorate);
    let reference = reference?;
    let quorate = quorate?;
    outcome.lines(&format!("{title}, real server"), &reference);
    outcome.lines(&format!("{title}, ours"), &quorate);
    if let Err(reason) = same_cases(&reference, &quorate) {
        outcome.case(title, Err(reason));
    }
    Ok(())
}

fn same_cases(reference: &Output, actual: &Output) -> Result<(), String> {
    let reference = reference.text();
    let actual = actual.text();
    let reference = cases(&reference);
    let actual = cases(&actual);
    let difference: Vec<_> = reference.symmetric_difference(&actual).copied().collect();
    if !difference.is_empty() {
        return Err(format!("ran against one server alone: {}", difference.join(", ")));
    }
    Ok(())
}

/// The names of the cases in the report of a check.
fn cases(report: &str) -> BTreeSet<&str> {
    let name = |line| {
        let rest = ["ok ", "FAIL "].iter().find_map(|word| str::strip_prefix(line, word));
        rest.map(|rest| rest.split(": ").next().unwrap_or(rest))
    };
    report.lines().filter_map(name).collect()
}

/// Runs one step of an installation.
fn step(command: &mut Command, what: &str) -> Result<(), String> {
    process::run(command, b"", INSTALL_TIMEOUT)?.success(what).map(drop)
}

fn install_python(dirs: &Dirs) -> Result<(), String> {
    let mut pip = Command::new("python3");
    pip.args(["-m", "pip", "install", "--quiet", "--no-deps", "--disable-pip-version-check"]);
    pip.arg("--target").arg(dirs.cache.join("lib"));
    step(pip.arg("-r").arg(dirs.source.join("requirements.txt")), "pip install")
}

fn python(dirs: &Dirs) -> Command {
    let mut python = Command::new("python3");
    python.env("PYTHONPATH", dirs.cache.join("lib")).env("PYTHONDONTWRITEBYTECODE", "1");
    python
}

fn compile_python(dirs: &Dirs) -> Result<(), String> {
    let stubs = dirs.cache.join("stubs");
    fs::create_dir_all(&stubs).map_err(|e| format!("{}: {e}", stubs.display()))?;
    let files = fs::read_dir(&dirs.proto).map_err(|e| format!("{}: {e}", dirs.proto.display()))?;
    let mut protoc = python(dirs);
    protoc.args(["-m", "grpc_tools.protoc", "-I"]).arg(&dirs.proto);
    protoc.arg("--python_out").arg(&stubs).arg("--grpc_python_out").arg(&stubs);
    let paths = files.filter_map(Result::ok).map(|file| file.path());
    protoc
        .args(paths.filter(|path| path.extension().is_some_and(|extension| extension == "proto")));
    protoc.arg(dirs.proto.join("google/api/annotations.proto"));
    step(&mut protoc, "protoc")
}

fn python_script(dirs: &Dirs, script: &str) -> Command {
    let mut python = python(dirs);
    python.arg(dirs.source.join(script));
    python
}

fn install_node(dirs: &Dirs) -> Result<(), String> {
    for file in ["package.json", "package-lock.json"] {
        let from = dirs.source.join(file);
        let to = dirs.cache.join(file);
        fs::copy(&from, to).map_err(|e| format!("{}: {e}", from.display()))?;
    }
    let mut npm = Command::new("npm");
    npm.current_dir(&dirs.cache).args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]);
    step(&mut npm, "npm ci")
}

fn node(dirs: &Dirs, script: &str) -> Command {
    let mut node = Command::new("node");
    node.env("NODE_PATH", dirs.cache.join("node_modules")).arg(dirs.source.join(script));
    node
}

fn install_java(dirs: &Dirs) -> Result<(), String> {
    let mut maven = Command::new("mvn");
    maven.args(["--batch-mode", "--quiet", "--file"]).arg(dirs.source.join("pom.xml"));
    maven
        .args(["validate", "dependency:copy-dependencies"])
        .arg(output_directory(&dirs.cache.join("lib")));
    step(&mut maven, "mvn dependency:copy-dependencies")
}

fn output_directory(path: &Path) -> String {
    format!("-DoutputDirectory={}", path.display())
}

fn compile_java(dirs: &Dirs) -> Result<(), String> {
    let mut javac = Command::new("javac");
    // The libraries name optional classes and archives that are not installed.
    javac.args(["--release", "25", "-Xlint:all,-classfile,-path", "-Werror"]);
    javac.arg("-d").arg(dirs.cache.join("classes")).arg("-cp").arg(dirs.cache.join("lib/*"));
    javac.args(
        ["Server.java", "Jetcd.java", "Check.java", "Secure.java"]
            .map(|file| dirs.source.join(file)),
    );
    step(&mut javac, "javac")
}

fn java(dirs: &Dirs, class: &str) -> Command {
    let classes = dirs.cache.join("classes");
    let libraries = dirs.cache.join("lib/*");
    let mut java = Command::new("java");
    java.arg("-cp").arg(format!("{}:{}", classes.display(), libraries.display())).arg(class);
    java
}

#[cfg(test)]
mod tests {
    use super::{Output, same_cases};

    #[test]
    fn both_servers_must_have_seen_the_same_cases() {
        let output = |text: &str| Output { stdout: text.as_bytes().to_vec(), ..Output::default() };
        let etcd = output("ok put get\nok lock\n2 passed, 0 failed\n");
        assert_eq!(same_cases(&etcd, &output("FAIL put get: no\nok lock\n")), Ok(()));
        let short = output("ok put get\n1 passed, 0 failed\n");
        let reason = "ran against one server alone: lock";
        assert_eq!(same_cases(&etcd, &short), Err(reason.to_owned()));
    }
}
