// Command workers is the worker with nats.go for scripts/failover, which describes its roles and its output.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	. "gnatsd/clients/must"
)

const interval = 50 * time.Millisecond

func report(role string, err error) {
	if err != nil {
		fmt.Println(role, "error", err)
	}
}

func errorHandler(role string) jetstream.PullConsumeOpt {
	return jetstream.ConsumeErrHandler(func(_ jetstream.ConsumeContext, err error) { report(role, err) })
}

func work(role string, job jetstream.Msg) {
	fmt.Println(role, string(job.Data()))
	report(role, job.Ack())
}

// repeat calls a function for ever, and prints its errors.
func repeat(role string, call func(number int) error) {
	for number := 1; ; number++ {
		report(role, call(number))
		time.Sleep(interval)
	}
}

func main() {
	ctx := context.Background()
	connection := Must(nats.Connect(strings.Join(os.Args[1:], ","), nats.DontRandomize(),
		nats.DisconnectErrHandler(func(*nats.Conn, error) { fmt.Println("connection down") }),
		nats.ReconnectHandler(func(*nats.Conn) { fmt.Println("connection up") }),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { report("connection", err) })))
	js := Must(jetstream.New(connection))
	bucket := Must(js.KeyValue(ctx, "KEYS"))

	consumed := Must(js.Consumer(ctx, "JOBS", "go-consume"))
	Must(consumed.Consume(func(job jetstream.Msg) { work("consume", job) }, errorHandler("consume")))

	fetched := Must(js.Consumer(ctx, "JOBS", "go-fetch"))
	go repeat("fetch", func(int) error {
		batch, err := fetched.Fetch(10)
		if err != nil {
			return err
		}
		for job := range batch.Messages() {
			work("fetch", job)
		}
		return batch.Error()
	})

	ordered := Must(js.OrderedConsumer(ctx, "KV_KEYS", jetstream.OrderedConsumerConfig{}))
	Must(ordered.Consume(func(it jetstream.Msg) { fmt.Println("ordered", string(it.Data())) }, errorHandler("ordered")))

	watcher := Must(bucket.WatchAll(ctx))
	go func() {
		for entry := range watcher.Updates() {
			if entry != nil {
				fmt.Println("watch", string(entry.Value()))
			}
		}
		fmt.Println("watch error the watcher has ended")
	}()

	go repeat("get", func(number int) error {
		_, err := bucket.Get(ctx, "0")
		if err == nil {
			fmt.Println("get", number)
		}
		return err
	})
	repeat("publish", func(number int) error {
		_, err := js.Publish(ctx, "RESULTS", nil)
		if err == nil {
			fmt.Println("publish", number)
		}
		return err
	})
}
