//! `/debug/backup`: takes the reports of backup processes, and shows them to the doctor.

use std::time::Instant;

use http::{Method, Request, StatusCode};
use metrics::backups::BackupReport;
use tokio::time::timeout;

use super::settings::read_body;
use super::{HttpResponse, RequestBody, Shared, admin, error, method_not_allowed};
use crate::transport::Remote;

// DIFF(etcd): etcd has no such endpoint.
pub(super) async fn handle(
    shared: &Shared,
    request: Request<RequestBody>,
    remote: Remote,
) -> HttpResponse {
    let (head, body) = request.into_parts();
    if let Some(rejection) = admin::reject_request(shared, &head, &remote) {
        return rejection;
    }
    if !matches!(head.method, Method::GET | Method::POST) {
        return method_not_allowed("GET, POST");
    }
    if let Err(reason) = admin::check(shared, &head.headers, &remote).await.result {
        return admin::auth_error_response(reason);
    }
    let reports = &shared.state.backup_reports;
    if head.method == Method::POST {
        let Some(report) = read_report(shared, body).await else {
            return error(StatusCode::BAD_REQUEST, "the body is not a backup process's report");
        };
        if report.cluster_id != cluster::hex(shared.state.cluster_id) {
            return error(StatusCode::CONFLICT, "this is the backup of another cluster");
        }
        reports.add(report, Instant::now());
    }
    admin::json_response(&reports.list(Instant::now()))
}

async fn read_report(shared: &Shared, body: RequestBody) -> Option<BackupReport> {
    let body = timeout(shared.limits.request_timeout(), read_body(body)).await.ok()?.ok()?;
    serde_json::from_slice(&body).ok()
}
