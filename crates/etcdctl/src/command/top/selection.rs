//! The screen and the sort order, which flags and keys choose.

use cobra::Input;

use crate::exit::Exit;
use crate::terminal::{Colorizer, Style};

/// What `top` shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Screen {
    Overview,
    Keys,
    Prefixes,
    Clients,
    Slowest,
    Watchers,
    Leases,
}

impl Screen {
    pub(super) const ALL: &[Self] = &[
        Self::Overview,
        Self::Keys,
        Self::Prefixes,
        Self::Clients,
        Self::Slowest,
        Self::Watchers,
        Self::Leases,
    ];
    /// The values of `--screen`, in the order of the variants. The first letter of each is its key.
    pub(super) const NAMES: &[&str] =
        &["overview", "keys", "prefixes", "clients", "slowest", "watchers", "leases"];

    pub(super) fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    /// Whether the sort order applies to this screen.
    pub(super) fn is_sortable(self) -> bool {
        matches!(self, Self::Keys | Self::Prefixes | Self::Clients)
    }
}

/// The order of keys, prefixes and clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sort {
    Requests,
    Bytes,
    Time,
}

impl Sort {
    const ALL: &[Self] = &[Self::Requests, Self::Bytes, Self::Time];
    /// The values of `--sort`, in the order of the variants. The first letter of each is its key.
    pub(super) const NAMES: &[&str] = &["requests", "bytes", "time"];

    pub(super) fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}

/// What the user has chosen to see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Selection {
    pub(super) screen: Screen,
    pub(super) sort: Sort,
}

impl Selection {
    /// Reads `--screen` and `--sort`.
    pub(super) fn read(input: &Input) -> Result<Self, Exit> {
        let screen = Screen::ALL[position(input, "screen", Screen::NAMES)?];
        let sort = Sort::ALL[position(input, "sort", Sort::NAMES)?];
        if input.changed("sort") && !screen.is_sortable() {
            return Err(Exit::arguments("--sort needs --screen keys, prefixes or clients"));
        }
        Ok(Self { screen, sort })
    }

    /// Handles a key press.
    pub(super) fn press(&mut self, key: u8) {
        let find = |names: &[&str]| names.iter().position(|name| name.starts_with(char::from(key)));
        if let Some(at) = find(Screen::NAMES) {
            self.screen = Screen::ALL[at];
        } else if let Some(at) = find(Sort::NAMES)
            && self.screen.is_sortable()
        {
            self.sort = Sort::ALL[at];
        }
    }

    /// Two lines that name the keys. The current choices are bold.
    pub(super) fn help(self, colorizer: Colorizer) -> String {
        let list = |names: &[&str], current: &str| {
            let item = |name: &&str| {
                let style = if *name == current { Style::Bold } else { Style::Plain };
                colorizer.on(style, &format!("{} {name}", &name[..1]))
            };
            names.iter().map(item).collect::<Vec<_>>().join("  ")
        };
        let screens = list(Screen::NAMES, self.screen.name());
        match self.screen.is_sortable() {
            true => format!("{screens}\nq quits  sort by: {}", list(Sort::NAMES, self.sort.name())),
            false => format!("{screens}\nq quits"),
        }
    }
}

/// The position of a flag's value among its choices.
fn position(input: &Input, flag: &str, names: &[&str]) -> Result<usize, Exit> {
    let value = input.text(flag);
    names.iter().position(|name| *name == value).ok_or_else(|| {
        Exit::arguments(format!("--{flag} is {value:?}, but must be one of {}", names.join(", ")))
    })
}

#[cfg(test)]
mod tests {
    use super::{Screen, Selection, Sort};
    use crate::terminal::Colorizer;

    #[test]
    fn keys_switch_the_screen_and_the_order() {
        let mut selection = Selection { screen: Screen::Overview, sort: Sort::Requests };
        for (keys, screen, sort) in [
            ("b", Screen::Overview, Sort::Requests),
            ("kb", Screen::Keys, Sort::Bytes),
            ("p", Screen::Prefixes, Sort::Bytes),
            ("ct", Screen::Clients, Sort::Time),
            // Arrow keys and Page Up.
            ("\x1b[A\x1b[B\x1b[C\x1b[5~", Screen::Clients, Sort::Time),
            ("rs", Screen::Slowest, Sort::Requests),
            ("w", Screen::Watchers, Sort::Requests),
            ("l", Screen::Leases, Sort::Requests),
            ("o", Screen::Overview, Sort::Requests),
        ] {
            keys.bytes().for_each(|key| selection.press(key));
            assert_eq!(selection, Selection { screen, sort }, "{keys:?}");
        }
    }

    #[test]
    fn the_help_names_the_keys() {
        assert_eq!(
            Selection { screen: Screen::Keys, sort: Sort::Time }.help(Colorizer::NONE),
            "o overview  k keys  p prefixes  c clients  s slowest  w watchers  l leases\n\
             q quits  sort by: r requests  b bytes  t time"
        );
    }
}
