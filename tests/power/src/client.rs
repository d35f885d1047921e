//! A blocking gRPC client that never retries an RPC.

use harness::grpc::Channel;
use prost::Message;
use tokio::runtime::Runtime;

use crate::{Result, TIMEOUT};

pub(crate) struct Client {
    channel: Channel,
    runtime: Runtime,
}

impl Client {
    pub(crate) fn connect(endpoint: &str) -> Result<Self> {
        let runtime = harness::runtime()?;
        let channel = runtime.block_on(Channel::connect(endpoint));
        Ok(Self { channel: channel.map_err(|e| format!("{endpoint}: {e}"))?, runtime })
    }

    /// Calls a method such as `KV/Put`. The response type `()` ignores all fields.
    pub(crate) fn call<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<A> {
        let path = format!("/etcdserverpb.{method}");
        let call =
            async { tokio::time::timeout(TIMEOUT, self.channel.unary(&path, request)).await };
        let response = self.runtime.block_on(call).map_err(|e| format!("{method}: {e}"))?;
        Ok(response.map_err(|e| format!("{method}: {e}"))?)
    }
}
