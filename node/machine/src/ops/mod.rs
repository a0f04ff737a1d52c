//! Operation handlers, one file each. A handler gets a validated operation, and checks everything
//! else before it writes, so that a refused command changes nothing.

mod bounds;
mod cluster;
mod consume;
pub(crate) mod deferred;
mod joins;
mod partitioned;
pub(crate) mod produce;
mod put;
mod queues;
mod require;
mod routing;
mod tick;
mod transact;
mod workflows;

pub(crate) use cluster::begin_epoch::begin_epoch;
pub(crate) use cluster::catalogue::{close_placement, place_namespace, put_layout};
pub(crate) use cluster::give_node_ids::give_node_ids;
pub(crate) use cluster::put_namespace::put_namespace;
pub(crate) use cluster::put_user::put_user;
pub(crate) use cluster::raise_version::raise_version;
pub(crate) use cluster::sync_catalogue::sync_catalogue;
pub(crate) use consume::attach::{
    attach, clear_single_poll_credit, credit_bytes, session_timeout_ms,
};
pub(crate) use consume::credit::credit;
pub(crate) use consume::detach::detach;
pub(crate) use consume::ranges::Range;
pub(crate) use consume::reschedule::reschedule;
pub(crate) use consume::settle::settle;
pub(crate) use consume::unpark::unpark;
pub(crate) use partitioned::cut::awaited_message;
pub(crate) use partitioned::partition_queue::partition_queue;
pub(crate) use partitioned::relay::relay;
pub(crate) use partitioned::rotation::avoid_partitions;
pub(crate) use produce::close_producer::close_producer;
pub(crate) use produce::log_append::{append as append_batch, mark};
pub(crate) use produce::open_producer::{open_producer, ttl_ms};
pub(crate) use produce::publish::publish;
pub(crate) use queues::create_queue::create_queue;
pub(crate) use queues::create_sub::create_sub;
pub(crate) use queues::delete_queue::{delete_queue, remove_queue};
pub(crate) use queues::delete_sub::delete_sub;
pub(crate) use queues::exchange::{bind, declare_exchange, remove_exchange};
pub(crate) use queues::lifetime::{declare_queue, renew_queue};
pub(crate) use queues::log_queue::{create_log, log_settings, trim_log, update_log};
pub(crate) use queues::seek::{purge, seek};
pub(crate) use queues::sub_options::set_sub_options;
pub(crate) use queues::update_queue::update_queue;
pub(crate) use queues::update_sub::{pause, update_sub};
pub(crate) use routing::fan_out::read_backlog;
pub(crate) use routing::forward::forward;
pub(crate) use tick::tick;
pub(crate) use transact::transact;
