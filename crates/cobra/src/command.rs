//! Commands as data, and the tree that they form.

use crate::flag::{Flag, HELP, Input, Origin};

/// The arguments that cobra accepts for a command.
#[derive(Clone, Copy, Debug)]
pub enum Arguments {
    /// Any; the command checks them itself.
    Any,
    /// Exactly one argument.
    One,
    /// Exactly one argument, which is one of these words.
    OneOf(&'static [&'static str]),
    /// Exactly this many arguments.
    Exactly(usize),
    /// This many arguments, or more.
    AtLeast(usize),
    /// A number of arguments in this inclusive range.
    Between(usize, usize),
    /// At least one argument; flags are not parsed, but treated as arguments.
    Raw,
}

/// A command. `A` identifies its action.
#[derive(Clone, Copy, Debug)]
pub struct Command<A: 'static> {
    /// The name, followed by the arguments as shown in the usage.
    pub usage: &'static str,
    /// A one-line description.
    pub short: &'static str,
    /// The beginning of the help text; if empty, `short` is used.
    pub long: &'static str,
    /// The lines under "Examples:".
    pub example: &'static str,
    /// The title under which the parent command lists it.
    pub group: &'static str,
    /// Flags of this command alone.
    pub flags: &'static [Flag],
    /// Flags of this command and its subcommands.
    pub persistent: &'static [Flag],
    /// The subcommands, in the order in which suggestions list them.
    pub subcommands: &'static [Self],
    /// Subcommands that users look for here, each with the command line of the program that has it.
    pub moved: &'static [(&'static str, &'static str)],
    /// The accepted arguments.
    pub arguments: Arguments,
    /// Whether the usage omits `[flags]`.
    pub bare_usage: bool,
    /// Whether the command is omitted from lists and suggestions.
    pub hidden: bool,
    /// Whether this command is an extension, which etcd's tool lacks. It is then listed separately
    /// and found only by its full name, so that abbreviations mean the same as in etcd's tool.
    pub extra: bool,
    /// Whether long flags may also have one dash, as in Go's `flag`.
    pub single_dash: bool,
    /// The exit code of a usage error: its flags or arguments are rejected.
    pub refusal_code: u8,
    /// The action; `None` if the command only has subcommands.
    pub action: Option<A>,
}

impl<A: Copy> Command<A> {
    /// Makes a command with an action.
    #[must_use]
    pub const fn new(usage: &'static str, short: &'static str, action: A) -> Self {
        Self { action: Some(action), ..Self::parent(usage, short, &[]) }
    }

    /// Makes the command `completion`, whose argument names a [`Shell`](crate::Shell).
    #[must_use]
    pub const fn completion(action: A) -> Self {
        Self {
            arguments: Arguments::OneOf(&["bash", "zsh", "fish", "powershell"]),
            bare_usage: true,
            ..Self::new(
                "completion [bash|zsh|fish|powershell]",
                "Generate completion script",
                action,
            )
        }
    }

    /// Makes a command that only has subcommands.
    #[must_use]
    pub const fn parent(
        usage: &'static str,
        short: &'static str,
        subcommands: &'static [Self],
    ) -> Self {
        Self {
            usage,
            short,
            long: "",
            example: "",
            group: "",
            flags: &[],
            persistent: &[],
            subcommands,
            moved: &[],
            arguments: Arguments::Any,
            bare_usage: false,
            hidden: false,
            extra: false,
            single_dash: false,
            refusal_code: 1,
            action: None,
        }
    }

    /// Sets a longer text for the help.
    #[must_use]
    pub const fn long(self, long: &'static str) -> Self {
        Self { long, ..self }
    }

    /// Sets the examples.
    #[must_use]
    pub const fn example(self, example: &'static str) -> Self {
        Self { example, ..self }
    }

    /// Sets the group.
    #[must_use]
    pub const fn group(self, group: &'static str) -> Self {
        Self { group, ..self }
    }

    /// Marks a command that etcd's tool does not have.
    #[must_use]
    pub const fn extra(self) -> Self {
        Self { extra: true, ..self }
    }

    /// Sets the exit code for rejected flags or arguments, for a command that gives cobra's 1
    /// another meaning.
    #[must_use]
    pub const fn refusal_code(self, refusal_code: u8) -> Self {
        Self { refusal_code, ..self }
    }

    /// Sets the subcommands that another program has.
    #[must_use]
    pub const fn moved(self, moved: &'static [(&'static str, &'static str)]) -> Self {
        Self { moved, ..self }
    }

    /// Sets the accepted arguments.
    #[must_use]
    pub const fn arguments(self, arguments: Arguments) -> Self {
        Self { arguments, ..self }
    }

    /// Sets the command's own flags.
    #[must_use]
    pub const fn flags(self, flags: &'static [Flag]) -> Self {
        Self { flags, ..self }
    }

    /// Sets flags that subcommands inherit.
    #[must_use]
    pub const fn persistent(self, persistent: &'static [Flag]) -> Self {
        Self { persistent, ..self }
    }

    /// The command's name.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.usage.split(' ').next().unwrap_or_default()
    }
}

/// A program with all its commands.
#[derive(Clone, Copy, Debug)]
pub struct Program<A: 'static> {
    /// The root command.
    pub root: Command<A>,
    /// The titles of the groups, in the order of the help text.
    pub groups: &'static [&'static str],
    /// The group of the command `help`.
    pub help_group: &'static str,
    /// The beginning of the help text for the command `help`.
    pub help_long: &'static str,
    /// A line at the end of every help text.
    pub footer: &'static str,
    /// Whether the help text of the root omits `--help`.
    pub hides_help: bool,
    /// Whether help texts are only the usage, without the description of the command.
    pub hides_descriptions: bool,
}

/// Output and exit code.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Text {
    /// Text for standard output.
    pub stdout: String,
    /// Text for standard error.
    pub stderr: String,
    /// The exit code.
    pub code: u8,
    /// The reason, if the command line was rejected. It is also part of `stderr`.
    pub error: Option<String>,
}

/// The result of interpreting a command line.
#[derive(Clone, Debug)]
pub enum Outcome<A> {
    /// Run this action with the given flags and arguments.
    Run(A, Input),
    /// Print a help text, an error, or candidates for completion.
    Print(Text),
}

/// A command in the tree, which also has the commands that cobra adds.
#[derive(Debug)]
pub(crate) struct Node<A: 'static> {
    pub(crate) command: Command<NodeAction<A>>,
    pub(crate) children: Vec<Self>,
}

/// The action of a command: the program's, or one of cobra's own.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NodeAction<A> {
    Action(A),
    Help,
    Complete,
}

pub(crate) const COMPLETE: &str = "__complete";
pub(crate) const COMPLETE_NO_DESC: &str = "__completeNoDesc";

impl<A: Copy> Node<A> {
    pub(crate) fn new(command: &Command<A>) -> Self {
        let children = command.subcommands.iter().map(Self::new).collect();
        Self {
            command: Command {
                usage: command.usage,
                short: command.short,
                long: command.long,
                example: command.example,
                group: command.group,
                flags: command.flags,
                persistent: command.persistent,
                subcommands: &[],
                moved: command.moved,
                arguments: command.arguments,
                bare_usage: command.bare_usage,
                hidden: command.hidden,
                extra: command.extra,
                single_dash: command.single_dash,
                refusal_code: command.refusal_code,
                action: command.action.map(NodeAction::Action),
            },
            children,
        }
    }

    pub(crate) fn is_help(&self) -> bool {
        matches!(self.command.action, Some(NodeAction::Help))
    }

    /// Whether the command is offered to users: it is not hidden, and it or a subcommand has an
    /// action. False for `help`.
    pub(crate) fn is_available(&self) -> bool {
        let is_runnable =
            self.command.action.is_some() || self.children.iter().any(Self::is_available);
        !self.command.hidden && !self.is_help() && is_runnable
    }

    /// The subcommands, sorted by name.
    pub(crate) fn sorted(&self) -> Vec<&Self> {
        let mut children: Vec<_> = self.children.iter().collect();
        children.sort_unstable_by_key(|child| child.command.name());
        children
    }
}

impl<A: Copy> Program<A> {
    /// A program without groups, and with plain help texts.
    #[must_use]
    pub const fn new(root: Command<A>) -> Self {
        Self {
            root,
            groups: &[],
            help_group: "",
            help_long: "",
            footer: "",
            hides_help: false,
            hides_descriptions: false,
        }
    }

    /// Parses words as the flags and arguments of one command, for programs that read commands from
    /// their input.
    ///
    /// # Errors
    /// Returns pflag's error message.
    pub fn parse(&self, command: &Command<A>, args: &[Vec<u8>]) -> Result<Input, crate::FlagError> {
        let local_flags = command.flags.iter().map(|flag| (*flag, Origin::Local));
        let mut input = Input::new(local_flags);
        input.parse(args).map(|()| input)
    }

    /// The flags of the last command in the path, at their defaults.
    pub(crate) fn input(&self, path: &[&Node<A>]) -> Input {
        let single_dash = path.last().is_some_and(|node| node.command.single_dash);
        Input { single_dash, ..Input::new(self.flags(path)) }
    }

    pub(crate) fn flags(&self, path: &[&Node<A>]) -> Vec<(Flag, Origin)> {
        let (last, ancestors) = path.split_last().expect("a path has its root");
        let local_flags = last.command.flags.iter().chain(last.command.persistent);
        let mut flags: Vec<_> = local_flags.map(|flag| (*flag, Origin::Local)).collect();
        let hidden = ancestors.is_empty() && self.hides_help;
        flags.push((Flag { hidden, ..HELP }, Origin::Local));
        for node in ancestors.iter().rev() {
            flags.extend(node.command.persistent.iter().map(|flag| (*flag, Origin::Inherited)));
        }
        flags
    }
}
