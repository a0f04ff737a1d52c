//! Exchanges, bindings and queue options in a definitions file.

use std::collections::BTreeMap;

use quorate_client::{DeadLetter, ExchangeKind, QueueOptions, ReadyLimit};

use super::values::{Span, non_default, section};
use crate::Failure;

type Labels = BTreeMap<String, String>;

section! {
    Exchange {
        r#type: String,
        auto_delete: bool,
        internal: bool,
        alternate: String,
        delays: bool,
        labels: Labels,
    }
}

section! {
    Binding {
        source: String,
        target: String,
        to_exchange: bool,
        key: String,
        headers: BTreeMap<String, Option<String>>,
        match_any: bool,
        labels: Labels,
    }
}

section! {
    Options {
        labels: Labels,
        auto_delete: bool,
        expires: Option<Span>,
        max_priority: u8,
        normal_priority: u8,
        key_header: Option<String>,
        id_header: Option<String>,
        dead_letter_exchange: Option<String>,
        dead_letter_routing_key: Option<String>,
        single_active: bool,
        ready_limit: bool,
        zero_length: bool,
        zero_bytes: bool,
    }
}

impl Exchange {
    pub(super) fn of(found: quorate_client::Exchange) -> Self {
        let quorate_client::Exchange {
            kind,
            auto_delete,
            internal,
            alternate,
            delays,
            labels,
            ..
        } = found;
        let r#type = kind.as_str().into();
        let alternate = alternate.unwrap_or_default();
        Self {
            r#type,
            auto_delete,
            internal,
            alternate,
            delays,
            labels,
        }
    }

    pub(super) fn to_client_exchange(
        &self,
        name: &str,
    ) -> Result<quorate_client::Exchange, Failure> {
        let kind = non_default(self.r#type.as_str()).map_or(Ok(ExchangeKind::Direct), str::parse);
        let mut new = quorate_client::Exchange::new(
            name,
            kind.map_err(|why| Failure::usage(why, "correct it"))?,
        );
        new.auto_delete = self.auto_delete;
        new.internal = self.internal;
        new.delays = self.delays;
        new.alternate = non_default(self.alternate.clone());
        new.labels = self.labels.clone();
        Ok(new)
    }
}

impl From<quorate_client::Binding> for Binding {
    fn from(found: quorate_client::Binding) -> Self {
        let quorate_client::Binding {
            source,
            target,
            to_exchange,
            key,
            headers,
            match_any,
            labels,
            ..
        } = found;
        Self {
            source,
            target,
            to_exchange,
            key,
            headers,
            match_any,
            labels,
        }
    }
}

impl From<Binding> for quorate_client::Binding {
    fn from(written: Binding) -> Self {
        let mut new = Self::new(written.source, written.target, written.key);
        new.to_exchange = written.to_exchange;
        new.match_any = written.match_any;
        new.headers = written.headers;
        new.labels = written.labels;
        new
    }
}

impl From<QueueOptions> for Options {
    fn from(found: QueueOptions) -> Self {
        let (exchange, key) = found
            .dead_letter
            .map(|to| (to.exchange, to.routing_key))
            .unzip();
        let limit = found.ready_limit.unwrap_or_default();
        Self {
            labels: found.labels,
            auto_delete: found.auto_delete,
            expires: found.expires.map(Span),
            max_priority: found.max_priority,
            normal_priority: found.normal_priority,
            key_header: found.key_header,
            id_header: found.id_header,
            dead_letter_exchange: exchange,
            dead_letter_routing_key: key.flatten(),
            single_active: found.single_active,
            ready_limit: found.ready_limit.is_some(),
            zero_length: limit.zero_length,
            zero_bytes: limit.zero_bytes,
        }
    }
}

impl From<Options> for QueueOptions {
    fn from(written: Options) -> Self {
        let mut new = Self::default();
        let mut limit = ReadyLimit::default();
        limit.zero_length = written.zero_length;
        limit.zero_bytes = written.zero_bytes;
        new.ready_limit = written
            .ready_limit
            .then_some(limit)
            .or_else(|| non_default(limit));
        new.labels = written.labels;
        new.auto_delete = written.auto_delete;
        new.expires = written.expires.and_then(|it| non_default(it.0));
        new.single_active = written.single_active;
        new.max_priority = written.max_priority;
        new.normal_priority = written.normal_priority;
        new.key_header = written.key_header;
        new.id_header = written.id_header;
        let exchange = written.dead_letter_exchange;
        let routing_key = written.dead_letter_routing_key;
        new.dead_letter = (exchange.is_some() || routing_key.is_some()).then(|| DeadLetter {
            exchange: exchange.unwrap_or_default(),
            routing_key,
        });
        new
    }
}
