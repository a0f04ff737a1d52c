//! gRPC handlers for the `Schedules` service: messages published on a cron schedule.

use quorate_proto::v1;
use quorate_proto::v1::schedules_server::Schedules;
use quorate_service::schedules::Schedule;
use tonic::{Request, Response, Status};

use super::Api;
use super::credentials::credentials;
use super::status::Failure;

#[tonic::async_trait]
impl Schedules for Api {
    async fn put(
        &self,
        request: Request<v1::PutScheduleRequest>,
    ) -> Result<Response<v1::PutScheduleResponse>, Status> {
        let caller = credentials(&request);
        let v1::PutScheduleRequest {
            namespace,
            schedule,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let schedule = schedule_in(schedule.unwrap_or_default());
        let put = self
            .0
            .put_schedule(&context, schedule)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::PutScheduleResponse {
            schedule: Some(schedule_out(put)),
        }))
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteScheduleRequest>,
    ) -> Result<Response<v1::DeleteScheduleResponse>, Status> {
        let caller = credentials(&request);
        let v1::DeleteScheduleRequest { namespace, name } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        self.0
            .delete_schedule(&context, &name)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::DeleteScheduleResponse {}))
    }

    async fn list(
        &self,
        request: Request<v1::ListSchedulesRequest>,
    ) -> Result<Response<v1::ListSchedulesResponse>, Status> {
        let caller = credentials(&request);
        let v1::ListSchedulesRequest { namespace, after } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let (found, more) = self
            .0
            .schedules(&context, &after)
            .await
            .map_err(Failure::from)?;
        let schedules = found.into_iter().map(schedule_out).collect();
        self.budgeted_response(&context, v1::ListSchedulesResponse { schedules, more })
    }
}

fn schedule_in(schedule: v1::Schedule) -> Schedule {
    let v1::Schedule {
        name,
        cron,
        time_zone,
        queue,
        message,
        skip_missed,
        ..
    } = schedule;
    Schedule {
        name,
        cron,
        time_zone,
        queue,
        message,
        skip_missed,
        ..Schedule::default()
    }
}

fn schedule_out(schedule: Schedule) -> v1::Schedule {
    let Schedule {
        name,
        cron,
        time_zone,
        queue,
        message,
        skip_missed,
        next_ms,
        last_ms,
        problem,
        paused: _,
    } = schedule;
    v1::Schedule {
        name,
        cron,
        time_zone,
        queue,
        message,
        skip_missed,
        next_ms,
        last_ms,
        problem,
    }
}
