//! The routes for keys: listings, values, history, writes and live changes.

mod deleted;
mod events;
mod history;
mod list;
mod pattern;
mod value;
mod write;

pub(crate) use deleted::deleted;
pub(crate) use events::{EventsRequest, events, recent};
pub(crate) use history::history;
pub(crate) use list::{Depth, count, list};
pub(crate) use value::{read, render, value};
pub(crate) use write::{delete, put, restore};
