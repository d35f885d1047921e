//! The files of the web UI, embedded by the build script.

use bytes::Bytes;

use crate::error::{Code, Result};
use crate::reply::{self, Response};

const ASSETS: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/assets.rs"));

pub(super) fn serve(path: &str) -> Result<Response> {
    let name = if path == "/" { "index.html" } else { path.strip_prefix('/').unwrap_or(path) };
    let asset = ASSETS.iter().find(|(asset_name, _)| *asset_name == name);
    let (_, content) =
        asset.ok_or_else(|| Code::NotFound.with_message("There is no such file."))?;
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js" | "mjs") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("png") => "image/png",
        _ => reply::BINARY,
    };
    Ok(reply::buffered(content_type, Bytes::from_static(content)))
}
