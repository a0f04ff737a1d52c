// Usage: sarama default|VERSION BOOTSTRAP TOPIC produce KEY[=VALUE]... | consume LAST_OFFSET
package main

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/Shopify/sarama"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func produce(client sarama.Client, topic string, records []string) {
	producer := must(sarama.NewSyncProducerFromClient(client))
	for _, record := range records {
		key, value, hasValue := strings.Cut(record, "=")
		message := sarama.ProducerMessage{Topic: topic, Key: sarama.StringEncoder(key)}
		if hasValue {
			message.Value = sarama.StringEncoder(value)
		}
		_, _, err := producer.SendMessage(&message)
		check(err)
	}
	check(producer.Close())
}

func show(messages <-chan *sarama.ConsumerMessage, last string, mark func(int64)) {
	for message := range messages {
		fmt.Printf("%d %x %x\n", message.Offset, message.Key, message.Value)
		mark(message.Offset + 1)
		if fmt.Sprint(message.Offset) == last {
			return
		}
	}
}

// The default version has committed offsets, but no group members.
func consumeAlone(client sarama.Client, topic, last string) {
	manager := must(sarama.NewOffsetManagerFromClient(topic, client))
	offsets := must(manager.ManagePartition(topic, 0))
	next, _ := offsets.NextOffset()
	consumer := must(must(sarama.NewConsumerFromClient(client)).ConsumePartition(topic, 0, next))
	show(consumer.Messages(), last, func(next int64) { offsets.MarkOffset(next, "") })
	check(consumer.Close())
	check(manager.Close())
}

type member struct{ last string }

func (member) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (m member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	show(claim.Messages(), m.last, func(next int64) { session.MarkOffset(claim.Topic(), 0, next, "") })
	return nil
}

func main() {
	version, bootstrap, topic, action, rest := os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5:]
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true // A synchronous producer requires it.
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	if version != "default" {
		config.Version = must(sarama.ParseKafkaVersion(version))
	}
	client := must(sarama.NewClient(strings.Split(bootstrap, ","), config))
	switch {
	case action == "produce":
		produce(client, topic, rest)
	case version == "default":
		consumeAlone(client, topic, rest[0])
	default:
		group := must(sarama.NewConsumerGroupFromClient(topic, client))
		check(group.Consume(context.Background(), []string{topic}, member{rest[0]}))
		check(group.Close())
	}
}
