//! The service for the command line's requests about this machine's balancer:
//! `LocalBalancer` of balancer.proto.

use std::time::Duration;

use swarmlet_proto::v1;
use swarmlet_proto::v1::local_balancer_server::LocalBalancer;
use tonic::{Request, Response, Status};

use crate::balancer::Balancer;
use crate::view::Views;

pub(crate) struct LocalBalancerService {
    pub(crate) views: Views,
}

impl LocalBalancerService {
    fn balancer(&self) -> Result<Balancer, Status> {
        let phase = self.views.now();
        let active = phase.active().ok_or_else(|| {
            Status::failed_precondition(
                "This node is not part of a swarm, so it has no balancer. Use \"swarmlet init\" or \
                 \"swarmlet join\", or query a stand-alone balancer with --control.",
            )
        })?;
        Ok(active.balancer.clone())
    }
}

#[tonic::async_trait]
impl LocalBalancer for LocalBalancerService {
    async fn balancer_status(
        &self,
        _: Request<v1::BalancerStatusRequest>,
    ) -> Result<Response<v1::BalancerStatusResponse>, Status> {
        let generations = self.balancer()?.status().await;
        if generations.is_empty() {
            return Err(Status::unavailable(
                "the balancer is not running: check its log (lb.log in the data directory) and the daemon's log \
                 (journalctl -u swarmlet, or daemon.log)",
            ));
        }
        let texts: Result<Vec<_>, _> = generations.iter().map(serde_json::to_string).collect();
        let generations = texts.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(v1::BalancerStatusResponse { generations }))
    }

    async fn balancer_restart(
        &self,
        request: Request<v1::BalancerRestartRequest>,
    ) -> Result<Response<v1::BalancerRestartResponse>, Status> {
        let patience = Some(Duration::from_millis(request.into_inner().patience_ms));
        let restarted = self
            .balancer()?
            .restart(patience.filter(|patience| !patience.is_zero()))
            .await
            .map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(Response::new(v1::BalancerRestartResponse {
            before: restarted.before,
            after: restarted.after,
        }))
    }
}
