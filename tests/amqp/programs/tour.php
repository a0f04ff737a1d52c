<?php
// A work queue, topics, RPC and dead letters with php-amqplib, which logs in with AMQPLAIN.
error_reporting(E_ALL & ~E_DEPRECATED); // the library is older than the interpreter
require 'PhpAmqpLib/autoload.php';

use PhpAmqpLib\Connection\AMQPStreamConnection;
use PhpAmqpLib\Message\AMQPMessage;
use PhpAmqpLib\Wire\AMQPTable;

$connection = new AMQPStreamConnection(
    '127.0.0.1', $argv[1], 'guest', 'guest', connection_timeout: 60, read_write_timeout: 60,
);
$channel = $connection->channel();
$channel->confirm_select();
$channel->basic_qos(0, 1, false);
$temporary = fn () => $channel->queue_declare(exclusive: true)[0];
$consume = function ($queue, $count, $handle) use ($channel) {
    $tag = $channel->basic_consume($queue, callback: function ($message) use (&$count, $handle) {
        $handle($message);
        $message->ack();
        $count--;
    });
    while ($count > 0) {
        $channel->wait();
    }
    $channel->basic_cancel($tag);
};

$channel->exchange_declare('failed', 'fanout');
$arguments = new AMQPTable(['x-dead-letter-exchange' => 'failed']);
$channel->queue_declare('jobs', durable: true, auto_delete: false, arguments: $arguments);
foreach (['a', 'b', 'c'] as $job) {
    $channel->basic_publish(new AMQPMessage($job, ['delivery_mode' => 2]), '', 'jobs');
}
$consume('jobs', 3, fn ($job) => print("work $job->body\n"));

$channel->exchange_declare('events', 'topic');
$channel->queue_bind($events = $temporary(), 'events', 'eu.#');
foreach (['us.order.paid', 'eu.order.paid'] as $key) {
    $channel->basic_publish(new AMQPMessage($key), 'events', $key);
}
$consume($events, 1, fn ($event) => print("topic $event->body\n"));

$request = new AMQPMessage('ping', ['reply_to' => $replies = $temporary(), 'correlation_id' => '7']);
$channel->basic_publish($request, '', 'jobs');
$consume('jobs', 1, function ($call) use ($channel) {
    $reply = new AMQPMessage(strtoupper($call->body), ['correlation_id' => $call->get('correlation_id')]);
    $channel->basic_publish($reply, '', $call->get('reply_to'));
});
$consume($replies, 1, fn ($reply) => print("reply {$reply->get('correlation_id')} $reply->body\n"));

$channel->queue_bind($dead = $temporary(), 'failed');
$channel->basic_publish(new AMQPMessage('poison'), '', 'jobs');
$channel->wait_for_pending_acks();
$channel->basic_get('jobs')->reject(false);
$consume($dead, 1, function ($message) {
    [$death] = $message->get('application_headers')->getNativeData()['x-death'];
    echo "dead $message->body $death[reason] $death[queue] $death[count]\n";
});
$connection->close();
