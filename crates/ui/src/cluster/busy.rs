//! Collects the hot spots of all members that respond.

use futures_util::future::join_all;
use serde_json::{Value, json};

use super::overview::{Member, Overview};
use crate::store::Store;

/// The maximum number of characters shown of a member's error response.
const ERROR_CHARS_MAX: usize = 300;

pub(crate) async fn busy(store: &Store, overview: &Overview) -> Value {
    let members = overview.members.iter().map(|member| async move {
        let result = fetch_hot_spots(store, member).await;
        let supported = !matches!(result, Ok(None));
        let hot_spots = result.as_ref().ok();
        let error = result.as_ref().err();
        json!({ "id": member.id, "name": member.name, "busy": hot_spots, "supported": supported, "error": error })
    });
    json!({ "members": join_all(members).await })
}

/// Returns the member's hot spots; `None` if it has no such endpoint.
async fn fetch_hot_spots(store: &Store, member: &Member) -> Result<Option<Value>, String> {
    let status = member.status.as_ref().ok_or_else(|| member.error.clone().unwrap_or_default())?;
    let response = Box::pin(store.client.http(&status.endpoint, "/debug/busy", None)).await;
    let response = response.map_err(|error| format!("The member does not answer ({error})."))?;
    let text = String::from_utf8_lossy(&response.body);
    match response.status {
        200 => serde_json::from_slice(&response.body)
            .map(Some)
            .map_err(|error| format!("The member's answer is not JSON ({error}).")),
        404 => Ok(None),
        403 if !text.contains("permission denied") => {
            let reason: String = text.trim().chars().take(ERROR_CHARS_MAX).collect();
            Err(format!("The member refuses to show hot spots: {reason}."))
        }
        401 | 403 => Err("Only users with the role root may see hot spots.".to_owned()),
        status => Err(format!("The member answers with the HTTP status {status}.")),
    }
}
