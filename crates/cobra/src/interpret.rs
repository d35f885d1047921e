//! Interprets a command line: finds its command, and checks the flags and arguments.

use crate::command::{Arguments, COMPLETE, Command, Node, NodeAction, Outcome, Program, Text};
use crate::find::{self, ResolvedCommand};
use crate::{complete, usage};

impl<A: Copy> Program<A> {
    /// Builds the tree with the command `help` and, only if this line calls it, the completion
    /// command.
    fn tree(&self, args: &[Vec<u8>]) -> Node<A> {
        let mut root = Node::new(&self.root);
        let help = Command {
            long: self.help_long,
            group: self.help_group,
            ..Command::new("help [command]", "Help about any command", NodeAction::Help)
        };
        root.children.push(Node { command: help, children: Vec::new() });
        let complete = Command {
            arguments: Arguments::Raw,
            bare_usage: true,
            hidden: true,
            long: "__complete is a special command that is used by the shell completion logic\n\
                   to request completion choices for the specified command-line.",
            ..Command::new(
                "__complete [command-line]",
                "Request shell completion choices for the specified command-line",
                NodeAction::Complete,
            )
        };
        root.children.push(Node { command: complete, children: Vec::new() });
        let calls_complete =
            |resolved: &ResolvedCommand<'_, A>| resolved.last().command.name() == COMPLETE;
        if !find::find(&root, args).is_ok_and(|resolved| calls_complete(&resolved)) {
            root.children.pop();
        }
        root
    }

    /// Interprets the words after the program's name.
    #[must_use]
    pub fn interpret(&self, args: &[Vec<u8>]) -> Outcome<A> {
        let root = self.tree(args);
        let resolved = match find::find(&root, args) {
            Ok(resolved) => resolved,
            Err(reason) => return Outcome::Print(Text::unknown_command(reason, self.root.name())),
        };
        if let Some(word) = find::unknown_subcommand(&resolved) {
            // DIFF(etcd): cobra prints the help, and succeeds.
            let command_path = usage::path_text(&resolved.path);
            let quoted = crate::go::quote(word);
            let suggestion = find::suggestion(&resolved.path, word);
            let reason = format!("unknown command {quoted} for \"{command_path}\"; {suggestion}");
            return Outcome::Print(Text::unknown_command(reason, &command_path));
        }
        self.outcome(&root, &resolved, args)
    }

    /// Whether the words name a command that is [extra](Command::extra()), or is below one.
    #[must_use]
    pub fn is_extra(&self, args: &[Vec<u8>]) -> bool {
        let root = self.tree(args);
        find::find(&root, args)
            .is_ok_and(|resolved| resolved.path.iter().any(|node| node.command.extra))
    }

    /// Reads the flags and arguments of the command that was found in `args`.
    fn outcome(
        &self,
        root: &Node<A>,
        resolved: &ResolvedCommand<'_, A>,
        args: &[Vec<u8>],
    ) -> Outcome<A> {
        let mut input = self.input(&resolved.path);
        let command = &resolved.last().command;
        let reject = |reason: &str| {
            let stderr = format!("Error: {reason}\n{}\n", usage::usage(self, &resolved.path));
            let code = command.refusal_code;
            Outcome::Print(Text { stderr, code, error: Some(reason.to_owned()), ..Text::default() })
        };
        if matches!(command.arguments, Arguments::Raw) {
            input.args.clone_from(&resolved.args);
        } else if let Err(reason) = input.parse(&resolved.args) {
            return reject(&reason.0);
        }
        let action = if input.bool("help") { None } else { command.action };
        let Some(node_action) = action else {
            let stdout = usage::help(self, &resolved.path);
            let names_subcommand = |word: &Vec<u8>| find::child(resolved.last(), word).is_some();
            let asks_for_work =
                !input.args.is_empty() || resolved.args.iter().any(names_subcommand);
            if !asks_for_work || input.bool("help") {
                return Outcome::Print(Text { stdout, ..Text::default() });
            }
            // DIFF(etcd): cobra succeeds, although a flag has taken the command for its value.
            let reason = format!("\"{}\" needs a subcommand", usage::path_text(&resolved.path));
            let stderr = format!("Error: {reason}\n");
            return Outcome::Print(Text { stdout, stderr, code: 1, error: None });
        };
        if matches!(command.arguments, Arguments::Exactly(0)) {
            input.absorb_surplus(0);
        }
        if let Err(reason) = check_args(command, &resolved.path, &input.args) {
            return reject(&reason);
        }
        let missing_required: Vec<&str> =
            input.missing_required().iter().map(|flag| flag.name).collect();
        if !missing_required.is_empty() {
            return reject(&format!(
                "required flag(s) \"{}\" not set",
                missing_required.join("\", \"")
            ));
        }
        match node_action {
            NodeAction::Action(action) => Outcome::Run(action, input),
            NodeAction::Help => Outcome::Print(self.help_topic(root, &input.args)),
            NodeAction::Complete => {
                let no_descriptions = find::omits_descriptions(args);
                Outcome::Print(complete::complete(self, root, &input.args, no_descriptions))
            }
        }
    }

    fn help_topic(&self, root: &Node<A>, args: &[Vec<u8>]) -> Text {
        match find::find(root, args) {
            Ok(resolved) => Text { stdout: usage::help(self, &resolved.path), ..Text::default() },
            Err(_) => {
                let topics: Vec<String> = args
                    .iter()
                    .map(|word| format!("`{}`", String::from_utf8_lossy(word)))
                    .collect();
                let usage = usage::usage(self, &[root]);
                let stderr = format!("Unknown help topic [{}]\n{usage}", topics.join(" "));
                Text { stderr, ..Text::default() }
            }
        }
    }
}

impl Text {
    /// The error for a word that is not a subcommand of `parent`.
    fn unknown_command(reason: String, parent: &str) -> Self {
        let stderr = format!("Error: {reason}\nRun '{parent} --help' for usage.\n");
        Self { stderr, code: 1, error: Some(reason), ..Self::default() }
    }
}

fn check_args<A: Copy>(
    command: &Command<NodeAction<A>>,
    path: &[&Node<A>],
    args: &[Vec<u8>],
) -> Result<(), String> {
    match command.arguments {
        Arguments::Raw if args.is_empty() => {
            Err("requires at least 1 arg(s), only received 0".to_owned())
        }
        Arguments::One | Arguments::OneOf(_) if args.len() != 1 => {
            Err(format!("accepts 1 arg(s), received {}", args.len()))
        }
        Arguments::Exactly(count) if args.len() != count => {
            Err(format!("accepts {count} arg(s), received {}", args.len()))
        }
        Arguments::AtLeast(min) if args.len() < min => {
            Err(format!("requires at least {min} arg(s), only received {}", args.len()))
        }
        Arguments::Between(min, max) if !(min..=max).contains(&args.len()) => {
            Err(format!("accepts between {min} and {max} arg(s), received {}", args.len()))
        }
        Arguments::OneOf(choices) => {
            let arg = &args[0];
            if choices.iter().any(|choice| choice.as_bytes() == arg.as_slice()) {
                return Ok(());
            }
            let path = usage::path_text(path);
            Err(format!("invalid argument {} for \"{path}\"", crate::go::quote(arg)))
        }
        _ => Ok(()),
    }
}
