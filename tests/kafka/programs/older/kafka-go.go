// Usage: kafka-go BOOTSTRAP TOPIC produce KEY[=VALUE]... | consume LAST_OFFSET
package main

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/segmentio/kafka-go"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func produce(brokers []string, topic string, records []string) {
	var messages []kafka.Message
	for _, record := range records {
		key, value, hasValue := strings.Cut(record, "=")
		message := kafka.Message{Key: []byte(key)}
		if hasValue {
			message.Value = []byte(value)
		}
		messages = append(messages, message)
	}
	writer := kafka.NewWriter(kafka.WriterConfig{Brokers: brokers, Topic: topic})
	check(writer.WriteMessages(context.Background(), messages...))
	check(writer.Close())
}

func consume(brokers []string, topic, last string) {
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, Topic: topic, GroupID: topic})
	for {
		message, err := reader.ReadMessage(context.Background())
		check(err)
		fmt.Printf("%d %x %x\n", message.Offset, message.Key, message.Value)
		if fmt.Sprint(message.Offset) == last {
			break
		}
	}
	check(reader.Close())
}

func main() {
	brokers, topic, action, rest := strings.Split(os.Args[1], ","), os.Args[2], os.Args[3], os.Args[4:]
	if action == "produce" {
		produce(brokers, topic, rest)
	} else {
		consume(brokers, topic, rest[0])
	}
}
