//! gRPC handlers for the `Subscriptions` service: subscriptions, their consumers and parked
//! messages.

use quorate_machine::command::{
    Action, CreateSub, Pause, Seek, Selector, SetSubOptions, SubOptions, Unpark, UpdateSub,
};
use quorate_machine::read::{ConsumerInfo, Obstacle, SubInfo};
use quorate_machine::reply::Unparked;
use quorate_proto::v1;
use quorate_proto::v1::subscriptions_server::Subscriptions;
use tonic::{Request, Response, Status};

use super::credentials::credentials;
use super::queues::stat_out;
use super::status::Failure;
use super::{Api, settings};

#[tonic::async_trait]
impl Subscriptions for Api {
    async fn create(
        &self,
        request: Request<v1::CreateSubscriptionRequest>,
    ) -> Result<Response<v1::CreateSubscriptionResponse>, Status> {
        let caller = credentials(&request);
        let v1::CreateSubscriptionRequest {
            namespace,
            queue,
            name,
            settings,
            start,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let (settings, filter, forward) = settings::settings_in(settings)?;
        let start = settings::start_in(start);
        let shown = (filter.clone(), forward.clone());
        let command = CreateSub {
            queue,
            name,
            settings,
            filter,
            start,
            forward,
            ..CreateSub::default()
        };
        let done = self
            .0
            .create_sub(&context, command)
            .await
            .map_err(Failure::from)?;
        let settings = Some(settings::settings_out(&done.settings, shown.0, shown.1));
        Ok(Response::new(v1::CreateSubscriptionResponse {
            settings,
            created: done.created,
        }))
    }

    async fn list(
        &self,
        request: Request<v1::ListSubscriptionsRequest>,
    ) -> Result<Response<v1::ListSubscriptionsResponse>, Status> {
        let caller = credentials(&request);
        let v1::ListSubscriptionsRequest { namespace, queue } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let (subs, applied_index) = self.0.subs(&context, &queue).await.map_err(Failure::from)?;
        let subscriptions = subs.into_iter().map(sub_out).collect();
        self.budgeted_response(
            &context,
            v1::ListSubscriptionsResponse {
                subscriptions,
                applied_index,
            },
        )
    }

    async fn update(
        &self,
        request: Request<v1::UpdateSubscriptionRequest>,
    ) -> Result<Response<v1::UpdateSubscriptionResponse>, Status> {
        let caller = credentials(&request);
        let v1::UpdateSubscriptionRequest {
            namespace,
            queue,
            name,
            settings,
            revision,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let (settings, filter, forward) = settings::settings_in(settings)?;
        let command = UpdateSub {
            queue,
            name,
            settings,
            filter,
            revision,
            forward,
            ..UpdateSub::default()
        };
        let revision = self
            .0
            .update_sub(&context, command)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::UpdateSubscriptionResponse { revision }))
    }

    async fn set_options(
        &self,
        request: Request<v1::SetOptionsRequest>,
    ) -> Result<Response<v1::SetOptionsResponse>, Status> {
        let caller = credentials(&request);
        let v1::SetOptionsRequest {
            namespace,
            queue,
            name,
            options,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let v1::SubscriptionOptions {
            keep_status_ms,
            rate,
            rate_period_ms,
            burst,
            max_concurrency,
            limit_per,
        } = options.unwrap_or_default();
        let options = SubOptions {
            keep_status_ms,
            rate,
            rate_period_ms,
            burst,
            max_concurrency,
            limit_per,
        };
        let command = SetSubOptions {
            queue,
            name,
            options,
            ..SetSubOptions::default()
        };
        self.0
            .set_sub_options(&context, command)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::SetOptionsResponse {}))
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteSubscriptionRequest>,
    ) -> Result<Response<v1::DeleteSubscriptionResponse>, Status> {
        let caller = credentials(&request);
        let v1::DeleteSubscriptionRequest {
            namespace,
            queue,
            name,
        } = request.into_inner();
        let context = self.admit_removal(&caller, namespace).await?;
        self.0
            .delete_sub(&context, queue, name)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::DeleteSubscriptionResponse {}))
    }

    async fn pause(
        &self,
        request: Request<v1::PauseSubscriptionRequest>,
    ) -> Result<Response<v1::PauseSubscriptionResponse>, Status> {
        let caller = credentials(&request);
        let v1::PauseSubscriptionRequest {
            namespace,
            queue,
            name,
            paused,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let command = Pause {
            queue,
            name,
            paused,
            ..Pause::default()
        };
        self.0
            .pause_sub(&context, command)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::PauseSubscriptionResponse {}))
    }

    async fn seek(
        &self,
        request: Request<v1::SeekRequest>,
    ) -> Result<Response<v1::SeekResponse>, Status> {
        let caller = credentials(&request);
        let v1::SeekRequest {
            namespace,
            queue,
            name,
            to,
        } = request.into_inner();
        let context = self.admit_removal(&caller, namespace).await?;
        let command = Seek {
            queue,
            name,
            to: settings::start_in(to),
            ..Seek::default()
        };
        let position = self
            .0
            .seek_sub(&context, command)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::SeekResponse { position }))
    }

    async fn explain(
        &self,
        request: Request<v1::ExplainRequest>,
    ) -> Result<Response<v1::ExplainResponse>, Status> {
        let caller = credentials(&request);
        let v1::ExplainRequest {
            namespace,
            queue,
            subscription,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let found = self
            .0
            .explain(&context, &queue, &subscription)
            .await
            .map_err(Failure::from)?;
        let (obstacles, applied_index) = found;
        let obstacles = obstacles.into_iter().map(obstacle_out).collect();
        self.budgeted_response(
            &context,
            v1::ExplainResponse {
                obstacles,
                applied_index,
            },
        )
    }

    async fn consumers(
        &self,
        request: Request<v1::ConsumersRequest>,
    ) -> Result<Response<v1::ConsumersResponse>, Status> {
        let caller = credentials(&request);
        let v1::ConsumersRequest {
            namespace,
            queue,
            subscription,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let found = self
            .0
            .consumers(&context, &queue, &subscription)
            .await
            .map_err(Failure::from)?;
        let (consumers, applied_index) = found;
        let consumers = consumers.into_iter().map(consumer_out).collect();
        self.budgeted_response(
            &context,
            v1::ConsumersResponse {
                consumers,
                applied_index,
            },
        )
    }

    async fn unpark(
        &self,
        request: Request<v1::UnparkRequest>,
    ) -> Result<Response<v1::UnparkResponse>, Status> {
        let caller = credentials(&request);
        let request = request.into_inner();
        let context = self.admit_removal(&caller, request.namespace).await?;
        let action = match v1::UnparkAction::try_from(request.action) {
            Ok(v1::UnparkAction::Redrive) => Action::Redrive,
            Ok(v1::UnparkAction::Discard) => Action::Discard,
            // Pass an unknown action on, for the state machine to reject.
            Ok(v1::UnparkAction::Unspecified) | Err(_) => Action::Unspecified,
        };
        let v1::Selector {
            from_position,
            to_position,
            key,
            filter,
        } = request.selector.unwrap_or_default();
        let selector = Selector {
            from_position,
            to_position,
            key,
            filter: filter.map(settings::filter_in),
        };
        let command = Unpark {
            queue: request.queue,
            subscription: request.subscription,
            action: action.into(),
            selector,
            per_second: request.per_second,
            ..Unpark::default()
        };
        let done = self
            .0
            .unpark(&context, command)
            .await
            .map_err(Failure::from)?;
        let Unparked { messages, job } = done;
        Ok(Response::new(v1::UnparkResponse { messages, job }))
    }
}

fn sub_out(sub: SubInfo) -> v1::Subscription {
    let SubInfo {
        name,
        settings,
        filter,
        options,
        forward,
        revision,
        paused,
        stat,
    } = sub;
    let SubOptions {
        keep_status_ms,
        rate,
        rate_period_ms,
        burst,
        max_concurrency,
        limit_per,
    } = options;
    let options = v1::SubscriptionOptions {
        keep_status_ms,
        rate,
        rate_period_ms,
        burst,
        max_concurrency,
        limit_per,
    };
    let settings = Some(settings::settings_out(&settings, filter, forward));
    v1::Subscription {
        name,
        settings,
        revision,
        paused,
        stat: Some(stat_out(&stat, 0)),
        options: Some(options),
    }
}

fn consumer_out(consumer: ConsumerInfo) -> v1::ConsumerStat {
    v1::ConsumerStat {
        name: consumer.label,
        connected: !consumer.is_away,
        leased: consumer.outstanding,
        leased_bytes: consumer.outstanding_bytes,
        credit: consumer.credit,
        credit_bytes: consumer.credit_bytes,
        session_timeout_ms: consumer.session_timeout_ms,
    }
}

fn obstacle_out(obstacle: Obstacle) -> v1::Obstacle {
    let (kind, count) = obstacle_kind_and_count(&obstacle);
    let mut out = v1::Obstacle {
        kind: kind.into(),
        count,
        ..v1::Obstacle::default()
    };
    match obstacle {
        Obstacle::Paused { since_ms } | Obstacle::NoConsumer { since_ms } => {
            out.since_ms = since_ms;
        }
        Obstacle::Partitioning { position } => out.position = position,
        Obstacle::Away { consumer, .. } | Obstacle::Active { consumer, .. } => {
            out.consumer = consumer;
        }
        Obstacle::RateLimit {
            header,
            tenant,
            until_ms,
            ..
        } => (out.header, out.key, out.until_ms) = (header, tenant, until_ms),
        Obstacle::ConcurrencyLimit {
            header,
            tenant,
            limit,
            ..
        } => (out.header, out.key, out.limit) = (header, tenant, limit),
        Obstacle::FanIn {
            name,
            of,
            missing,
            until_ms,
            ..
        } => (out.name, out.of, out.missing, out.until_ms) = (name, of, missing, until_ms),
        Obstacle::StepRejected { name, reason, .. } => (out.name, out.reason) = (name, reason),
        Obstacle::Alone { position, .. } => out.position = position,
        Obstacle::Retrying {
            position,
            key,
            until_ms,
            ..
        } => (out.position, out.key, out.until_ms) = (position, key, until_ms),
        Obstacle::Blocked { position, key, .. } => (out.position, out.key) = (position, key),
        Obstacle::KeyParked { key, .. } => out.key = key,
        Obstacle::Held {
            key,
            position,
            consumer,
            until_ms,
            ..
        } => {
            (out.key, out.position) = (key, position);
            (out.consumer, out.until_ms) = (consumer, until_ms);
        }
        Obstacle::Leased {
            consumer,
            position,
            until_ms,
            ..
        } => (out.consumer, out.position, out.until_ms) = (consumer, position, until_ms),
        Obstacle::NoCredit { .. }
        | Obstacle::Empty
        | Obstacle::Looking { .. }
        | Obstacle::Delayed { .. }
        | Obstacle::Failed { .. }
        | Obstacle::Parked { .. } => {}
    }
    out
}

fn obstacle_kind_and_count(obstacle: &Obstacle) -> (v1::ObstacleKind, u64) {
    use v1::ObstacleKind as Kind;
    match *obstacle {
        Obstacle::Paused { .. } => (Kind::Paused, 0),
        Obstacle::Partitioning { .. } => (Kind::Partitioning, 0),
        Obstacle::NoConsumer { .. } => (Kind::NoConsumer, 0),
        Obstacle::Away { messages, .. } => (Kind::Away, messages),
        Obstacle::Active { messages, .. } => (Kind::Active, messages),
        Obstacle::NoCredit { consumers } => (Kind::NoCredit, consumers.into()),
        Obstacle::RateLimit { messages, .. } => (Kind::RateLimit, messages),
        Obstacle::ConcurrencyLimit { messages, .. } => (Kind::ConcurrencyLimit, messages),
        Obstacle::FanIn { done, .. } => (Kind::FanIn, done.into()),
        Obstacle::StepRejected { steps, .. } => (Kind::StepRejected, steps),
        Obstacle::Empty => (Kind::Empty, 0),
        Obstacle::Looking { positions } => (Kind::Looking, positions),
        Obstacle::Delayed { messages } => (Kind::Delayed, messages),
        Obstacle::Alone { messages, .. } => (Kind::Alone, messages),
        Obstacle::Retrying { behind, .. } => (Kind::Retrying, behind),
        Obstacle::Blocked { behind, .. } => (Kind::Blocked, behind),
        Obstacle::KeyParked { messages, .. } => (Kind::KeyParked, messages),
        Obstacle::Held { behind, .. } => (Kind::Held, behind),
        Obstacle::Failed { messages } => (Kind::Failed, messages),
        Obstacle::Parked { messages } => (Kind::Parked, messages),
        Obstacle::Leased { messages, .. } => (Kind::Leased, messages),
    }
}
