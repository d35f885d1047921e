//! The routes of the API: each reads its request, and calls the module that handles it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::Request;
use hyper::body::{Body as _, Incoming};
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::sync::{Semaphore, watch};

use super::guard::Guard;
use crate::Options;
use crate::cluster::{self, Doctor, OverviewReceiver, Traffic};
use crate::error::{Code, Result};
use crate::folder::{self, Export, Plan, Plans};
use crate::keys::{self, Depth};
use crate::reply::{self, Response, Sink};
use crate::store::Store;
use crate::usage;
use crate::wire::Base64;

const BODY_BYTES_MAX: usize = 16 << 20;
const IMPORT_BYTES_MAX: usize = 256 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(120);
const STREAMS_MAX: usize = 32;
/// The routes that need `--write`.
const WRITE_ROUTES: [&str; 9] = [
    "put",
    "delete",
    "restore",
    "apply",
    "revoke",
    "compact",
    "defragment",
    "disarm",
    "change-auth",
];

/// State shared by all requests.
pub(crate) struct App {
    pub(super) guard: Guard,
    pub(crate) plans: Plans,
    pub(crate) doctor: Doctor,
    pub(crate) store: Store,
    overviews: OverviewReceiver,
    traffic: watch::Receiver<Traffic>,
    write: bool,
    manage_users: bool,
    stream_permits: Arc<Semaphore>,
    /// Admits one import file at a time, which bounds the memory that they take.
    upload_permits: Arc<Semaphore>,
}

impl App {
    pub(crate) fn new(
        guard: Guard,
        store: Store,
        overviews: OverviewReceiver,
        traffic: watch::Receiver<Traffic>,
        options: &Options,
    ) -> Self {
        Self {
            guard,
            plans: Plans::new(options.report),
            doctor: Doctor::new(options.anonymous.clone(), overviews.clone()),
            store,
            overviews,
            traffic,
            write: options.write,
            manage_users: options.write && options.manage_users,
            stream_permits: Arc::new(Semaphore::new(STREAMS_MAX)),
            upload_permits: Arc::new(Semaphore::new(1)),
        }
    }

    fn check_write(&self) -> Result<()> {
        let message = "This page is read-only. Start etcdctl ui with --write to make changes.";
        if self.write { Ok(()) } else { Err(Code::ReadOnly.with_message(message)) }
    }

    fn check_manage_users(&self) -> Result<()> {
        let message = "Start etcdctl ui with --write and --manage-users to change users and roles.";
        if self.manage_users { Ok(()) } else { Err(Code::ReadOnly.with_message(message)) }
    }

    fn stream(&self, content_type: &'static str) -> Result<(Sink, Response)> {
        let permit = Arc::clone(&self.stream_permits).try_acquire_owned().map_err(|_| {
            Code::Busy.with_message("Too many streams are open. Close some tabs of this page.")
        })?;
        Ok(reply::streamed(content_type, permit))
    }
}

pub(super) async fn dispatch(
    app: Arc<App>,
    route: &str,
    request: Request<Incoming>,
) -> Result<Response> {
    if route == "preview-import" {
        return preview_import(app, request).await;
    }
    let body = read(request.into_body(), BODY_BYTES_MAX).await?;
    if WRITE_ROUTES.contains(&route) {
        app.check_write()?;
    }
    let store = &app.store;
    let result = match route {
        "session" => json!({
            "write": app.write, "manage_users": app.manage_users,
            "endpoints": store.client.endpoints(), "user": store.user,
        }),
        "list" => keys::list(store, parse(&body)?, Depth::OneLevel).await?,
        "search" => keys::list(store, parse(&body)?, Depth::All).await?,
        "count" => keys::count(store, parse(&body)?).await?,
        "value" => keys::value(store, parse(&body)?).await?,
        "render" => keys::render(&parse(&body)?),
        "imported" => app.plans.imported(&parse(&body)?)?,
        "deleted" => keys::deleted(store, parse(&body)?).await?,
        "history" => keys::history(store, parse(&body)?).await?,
        "recent" => keys::recent(store).await?,
        "put" => keys::put(store, parse(&body)?).await?,
        "delete" => keys::delete(store, parse(&body)?).await?,
        "restore" => keys::restore(store, parse(&body)?).await?,
        "cancel" => app.plans.cancel(&parse(&body)?),
        "cluster" => json!(*cluster::latest(&app.overviews).await?),
        "traffic" => json!(*app.traffic.borrow()),
        "compact" => cluster::compact(store, parse(&body)?).await?,
        "defragment" => cluster::defragment(store, &app.overviews, parse(&body)?).await?,
        "disarm" => cluster::disarm(store, parse(&body)?).await?,
        "health" => app.doctor.health(),
        "doctor" => app.doctor.examine_fully(store).await?,
        "busy" => cluster::busy(store, &*cluster::latest(&app.overviews).await?).await,
        "leases" => cluster::leases(store, parse(&body)?).await?,
        "lease" => cluster::lease(store, parse(&body)?).await?,
        "revoke" => cluster::revoke(store, parse(&body)?).await?,
        "auth" => cluster::auth(store).await?,
        "change-auth" => {
            app.check_manage_users()?;
            cluster::change_auth(store, parse(&body)?).await?
        }
        "download" => {
            return Ok(reply::buffered(
                reply::BINARY,
                keys::read(store, parse(&body)?).await?.value,
            ));
        }
        "events" => return events(app, parse(&body)?),
        "usage" => return usage(app, parse(&body)?),
        "export" => return export(app, parse(&body)?).await,
        "preview" => return preview(app, Plan::for_folder(parse(&body)?)?),
        "apply" => return apply(app, &parse(&body)?),
        _ => return Err(Code::NotFound.with_message("There is no such route.")),
    };
    Ok(reply::json(&result))
}

fn events(app: Arc<App>, request: keys::EventsRequest) -> Result<Response> {
    let (sink, response) = app.stream(reply::JSON_LINES)?;
    tokio::spawn(async move {
        sink.run(keys::events(&app.store, &app.overviews, request, &sink)).await;
    });
    Ok(response)
}

fn usage(app: Arc<App>, request: usage::UsageRequest) -> Result<Response> {
    let (sink, response) = app.stream(reply::JSON_LINES)?;
    tokio::spawn(async move {
        sink.run(Box::pin(usage::stream(&app.store, request, &sink))).await;
    });
    Ok(response)
}

async fn export(app: Arc<App>, request: folder::ExportRequest) -> Result<Response> {
    let (sink, mut response) = app.stream(reply::JSON)?;
    let export = Export::start(&app.store, request).await?;
    response.headers_mut().insert("x-keys", export.keys.into());
    response.headers_mut().insert("x-revision", export.revision.into());
    tokio::spawn(async move { sink.run_download(export.write(&app.store, &sink)).await });
    Ok(response)
}

fn preview(app: Arc<App>, plan: Plan) -> Result<Response> {
    let (sink, response) = app.stream(reply::JSON_LINES)?;
    tokio::spawn(async move {
        sink.run(Box::pin(folder::preview(&app.store, &app.plans, plan, &sink))).await;
    });
    Ok(response)
}

async fn preview_import(app: Arc<App>, request: Request<Incoming>) -> Result<Response> {
    let target = request.headers().get("x-target").map(|target| {
        Base64::try_from(String::from_utf8_lossy(target.as_bytes()).into_owned())
            .map_err(|error| Code::Invalid.with_message(format!("X-Target has {error}.")))
    });
    let target = target.transpose()?.map(|target| target.0);
    let upload_permit = Arc::clone(&app.upload_permits).acquire_owned().await;
    let file = read(request.into_body(), IMPORT_BYTES_MAX).await?;
    let parsing = tokio::task::spawn_blocking(move || Plan::for_import(&file, target));
    let plan =
        parsing.await.map_err(|_| Code::Unavailable.with_message("etcdctl ui is stopping."))??;
    let (sink, response) = app.stream(reply::JSON_LINES)?;
    tokio::spawn(async move {
        sink.run(Box::pin(folder::preview(&app.store, &app.plans, plan, &sink))).await;
        drop(upload_permit);
    });
    Ok(response)
}

fn apply(app: Arc<App>, request: &folder::ApplyRequest) -> Result<Response> {
    let (sink, response) = app.stream(reply::JSON_LINES)?;
    let job = app.plans.start(request)?;
    // The job watches the sink itself, because it must not be dropped in the middle of a
    // transaction.
    tokio::spawn(async move {
        let outcome = Box::pin(job.run(&app.store, &sink)).await;
        sink.line(outcome).await;
    });
    Ok(response)
}

async fn read(body: Incoming, bytes_max: usize) -> Result<Bytes> {
    let too_large = || {
        Code::TooLarge.with_message(format!("The request is larger than {} MiB.", bytes_max >> 20))
    };
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(too_large());
    }
    match tokio::time::timeout(BODY_TIMEOUT, Limited::new(body, bytes_max).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(too_large()),
        _ => {
            Err(Code::Invalid.with_message("The request did not arrive completely. Send it again."))
        }
    }
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    serde_json::from_slice(if body.is_empty() { b"{}" } else { body })
        .map_err(|error| Code::Invalid.with_message(format!("The request is invalid: {error}.")))
}
