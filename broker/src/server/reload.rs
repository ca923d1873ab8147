//! Polls the TLS stores of the listeners and of the outbound connections.

use std::sync::Arc;
use std::time::Duration;

use crate::state::BrokerState;

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Applies changed key stores and trust stores to new connections, for as long as it is polled.
pub(crate) async fn reload_stores(state: Arc<BrokerState>) {
    let servers: Vec<_> = state.listeners.iter().filter_map(|it| it.tls.as_ref()).collect();
    let outbound = state.cluster().into_iter().flat_map(|it| it.outbound());
    let clients: Vec<_> = outbound.filter_map(|it| it.tls.as_ref()).collect();
    while !servers.is_empty() || !clients.is_empty() {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let dynamic = state.cluster().map(|it| it.dynamic_configs()).unwrap_or_default();
        tokio::task::block_in_place(|| {
            for it in &servers {
                it.reload(&dynamic);
            }
            for it in &clients {
                it.reload(&dynamic);
            }
        });
    }
}
