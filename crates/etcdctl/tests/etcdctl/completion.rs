//! Tests the scripts of `etcdctl completion` in their shells: the candidates for unfinished command
//! lines.

use std::path::Path;
use std::process::Command;

use testkit::{PATIENCE, must, process};

/// Unfinished command lines, and some of their expected candidates; an empty list means that there
/// must be none.
const LINES: [(&str, &[&str]); 9] = [
    ("etcdctl ", &["get", "put", "lease", "make-mirror", "completion"]),
    ("etcdctl lease k", &["keep-alive"]),
    ("etcdctl me", &["member"]),
    ("etcdctl get --or", &["--order"]),
    ("etcdctl get --order A", &["ASCEND"]),
    ("etcdctl -w j", &["json"]),
    ("etcdctl completion ", &["bash", "fish", "powershell", "zsh"]),
    ("etcdctl check perf --load ", &["large", "medium", "small", "xLarge"]),
    ("etcdctl lease nope", &[]),
];

/// Makes a command for a shell that finds this crate's binary as `etcdctl`.
fn shell(name: &str) -> Command {
    let bin = Path::new(env!("CARGO_BIN_EXE_etcdctl")).parent().expect("a folder");
    let path = std::env::var("PATH").unwrap_or_default();
    let mut command = Command::new(name);
    command.env("PATH", format!("{}:{path}", bin.display())).env("TERM", "dumb");
    command
}

/// The output of a shell; `None` if it is not installed.
fn run(name: &str, arguments: &[&str]) -> Option<String> {
    match process::run(shell(name).args(arguments), b"", PATIENCE) {
        Ok(output) => Some(must(output.success(name))),
        Err(error) if error.starts_with("cannot run") => {
            testkit::skip(&format!("completion in {name}: {error}"));
            None
        }
        Err(error) => panic!("{error}"),
    }
}

fn check(shell: &str, line: &str, candidates: &[String], expected: &[&str]) {
    let has = |word: &&str| candidates.iter().any(|candidate| candidate == word);
    assert!(expected.iter().all(has), "{shell}: {line:?} offers {candidates:?}");
    assert!(
        !expected.is_empty() || candidates.is_empty(),
        "{shell}: {line:?} offers {candidates:?}"
    );
}

#[test]
fn bash_offers_matching_candidates() {
    let registered = "source <(etcdctl completion bash); complete -p etcdctl";
    let Some(registration) = run("bash", &["--norc", "-c", registered]) else { return };
    let args: Vec<&str> = registration.split_whitespace().collect();
    let ["complete", options @ .., "-F", function, "etcdctl"] = args.as_slice() else {
        panic!("not registered: {registration}");
    };
    assert!(options.is_empty(), "{registration}");
    for (line, expected) in LINES {
        // Calls the function in the same way as readline.
        let script = format!(
            "source <(etcdctl completion bash)
            COMP_LINE='{line}'; COMP_POINT=${{#COMP_LINE}}; COMP_TYPE=9; COMP_KEY=9
            read -ra COMP_WORDS <<<\"$COMP_LINE\"
            if [[ $COMP_LINE == *' ' ]]; then COMP_WORDS+=(''); fi
            COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
            {function} etcdctl \"${{COMP_WORDS[COMP_CWORD]}}\" \"${{COMP_WORDS[COMP_CWORD-1]}}\"
            printf '%s\\n' \"${{COMPREPLY[@]}}\""
        );
        let printed = run("bash", &["--norc", "-c", &script]).expect("it was there a moment ago");
        let candidates: Vec<String> =
            printed.lines().filter(|word| !word.is_empty()).map(str::to_owned).collect();
        check("bash", line, &candidates, expected);
    }
    // Bash splits words at `=`, and replaces only the part after it.
    let split = format!(
        "source <(etcdctl completion bash); COMP_LINE='etcdctl get --order=D'; COMP_POINT=21
        COMP_WORDS=(etcdctl get --order = D); COMP_CWORD=4; {function} etcdctl D =
        echo \"${{COMPREPLY[@]}}\""
    );
    let printed = run("bash", &["--norc", "-c", &split]).expect("it was there a moment ago");
    assert_eq!(printed.trim(), "DESCEND");
}

#[test]
fn fish_offers_matching_candidates() {
    for (line, expected) in LINES {
        let script = format!("etcdctl completion fish | source; complete -C '{line}'");
        let Some(printed) = run("fish", &["--no-config", "-c", &script]) else { return };
        let args = printed.lines().filter_map(|line| line.split('\t').next());
        check("fish", line, &args.map(str::to_owned).collect::<Vec<_>>(), expected);
    }
}

/// Presses the completion key in a terminal and runs the completed line, which is a valid command
/// only if the completion worked.
#[test]
fn zsh_completes_what_is_typed() {
    let script = "zmodload zsh/zpty || exit 1
        zpty shell 'zsh -f -i'
        zpty -w shell 'autoload -U compinit; compinit -u -D; source <(etcdctl completion zsh); echo rea''dy'
        zpty -r shell out '*ready*'
        zpty -n -w shell $'etcdctl completion po\\t\\n'
        zpty -r shell out '*PowerShell completion for etcdctl*'
        print -r -- $out
        zpty -d shell";
    let Some(printed) = run("zsh", &["-f", "-c", script]) else { return };
    assert!(printed.contains("etcdctl completion powershell"), "{printed}");
}

#[test]
fn powershell_offers_matching_candidates() {
    for (line, expected) in LINES {
        let script = format!(
            "etcdctl completion powershell | Out-String | Invoke-Expression
            (TabExpansion2 '{line}' {}).CompletionMatches.CompletionText",
            line.len()
        );
        let arguments = ["-NoProfile", "-NonInteractive", "-Command", &script];
        let Some(printed) = run("pwsh", &arguments) else { return };
        // If there are no candidates, PowerShell offers files.
        if !expected.is_empty() {
            check(
                "PowerShell",
                line,
                &printed.lines().map(str::to_owned).collect::<Vec<_>>(),
                expected,
            );
        }
    }
}
