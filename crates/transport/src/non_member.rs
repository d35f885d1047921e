//! The peer protocol for a process that has no member ID yet, and therefore no
//! [`Transport`](crate::Transport).

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::http::PeerEndpoint;
use cluster::Version;
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;

use crate::accept::open_socket;
use crate::event::Caller;
use crate::headers::{self, CLUSTER_ID, MIN_CLUSTER_VERSION, RAFT_TO, SERVER_FROM, SERVER_VERSION};
use crate::io::WriteTimeoutIo;
use crate::response::{HttpResponse, into_response};
use crate::{Call, DEFAULT_IO_TIMEOUT, Donor, PeerUrl, Socket, Tls, hex, repair_source, response};

/// Marks the responses of [`decline_or_donate`], which a proxy's errors would otherwise resemble.
pub const STARTING_HEADER: &str = "x-quorate-starting";

impl Call {
    /// A request that delivers one Raft message. The receiver responds with status 204 if it
    /// accepts the message.
    #[must_use]
    pub fn raft(url: PeerUrl, cluster_id: u64, message: &raft::Message, timeout: Duration) -> Self {
        let headers = [
            (SERVER_FROM, hex(message.from)),
            (SERVER_VERSION, api::ETCD_VERSION.to_owned()),
            (MIN_CLUSTER_VERSION, Version::PEER_MIN.to_string()),
            (CLUSTER_ID, hex(cluster_id)),
        ];
        let value = |text| HeaderValue::try_from(text).expect("ids and versions are ASCII");
        Self {
            method: Method::POST,
            headers: headers.map(|(name, text)| (name, value(text))).into(),
            content: Some(("application/protobuf", message.encode_to_vec().into())),
            ..Self::get(url, "/raft", timeout)
        }
    }
}

/// A request that was rejected with the status 503, as its headers describe it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Declined {
    /// The peer URLs of the sender, if it names any.
    pub peer_urls: Option<Vec<String>>,
    /// The ID of the sender, and that of the member to which it wanted to open a stream.
    pub ids: Option<(u64, u64)>,
    /// The release of the sender, if it names a valid one.
    pub release: Option<Version>,
}

/// Responds to one request on the peer port with the status 503 and `text`. Members treat this like
/// a peer that is down. `tls` is set if the other side speaks TLS. With a `donor`, requests for
/// key-value pairs are served, so that corrupted members can repair each other.
pub async fn decline_or_donate(
    socket: Socket,
    tls: Option<&Tls>,
    text: &'static str,
    donor: Option<Arc<dyn Donor>>,
) -> Declined {
    let declined = OnceLock::new();
    let handler = |head: Parts, mut body: Incoming, caller: Caller| {
        let id = |name| headers::parse_id(headers::text(&head.headers, &name));
        declined.get_or_init(|| Declined {
            peer_urls: headers::peer_urls(&head.headers),
            ids: match (id(SERVER_FROM), id(RAFT_TO)) {
                (Some(from), Some(to)) => Some((from, to)),
                _ => None,
            },
            release: Version::parse(headers::text(&head.headers, &SERVER_VERSION)),
        });
        let donor =
            if head.uri.path() == PeerEndpoint::Records.path() { donor.clone() } else { None };
        async move {
            match donor {
                None => starting(text),
                donor => {
                    let endpoint = PeerEndpoint::Records;
                    into_response(
                        repair_source::serve(donor, endpoint, &head, &caller, &mut body).await,
                    )
                }
            }
        }
    };
    serve_one(socket, tls, handler).await;
    declined.into_inner().unwrap_or_default()
}

/// The response of a process that does not run Raft yet.
pub(crate) fn starting(text: &str) -> HttpResponse {
    let mut response = response::error(StatusCode::SERVICE_UNAVAILABLE, text);
    response.headers_mut().insert(STARTING_HEADER, HeaderValue::from_static("true"));
    response
}

/// Responds to one request. `handler` gets none that comes from a web page.
pub(crate) async fn serve_one<F: Future<Output = HttpResponse>>(
    socket: Socket,
    tls: Option<&Tls>,
    handler: impl Fn(Parts, Incoming, Caller) -> F,
) {
    let serve = async {
        let (connection, caller) = open_socket(tls, socket, tls.is_some()).await?;
        let io = TokioIo::new(WriteTimeoutIo::new(connection, DEFAULT_IO_TIMEOUT));
        let service = service_fn(|request: http::Request<Incoming>| {
            let (head, body) = request.into_parts();
            let handling =
                response::reject_page(&head).map(|()| handler(head, body, caller.clone()));
            async move {
                Ok::<_, Infallible>(match handling {
                    Ok(response) => response.await,
                    Err(rejection) => *rejection,
                })
            }
        });
        http1::Builder::new().keep_alive(false).serve_connection(io, service).await.ok()
    };
    // If this fails, the other side retries.
    let _ = tokio::time::timeout(DEFAULT_IO_TIMEOUT, serve).await;
}
