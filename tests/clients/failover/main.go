// Command failover leads a work queue, an ordered consumer and a watcher of keys through ten changes
// of leader. It fails if one of them misses a message, and prints their pauses.
//
// Usage: failover SERVER [ARGUMENT...]
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	. "gnatsd/clients/must"
)

const (
	changes = 10
	// Names of the two streams.
	jobs, keys = "JOBS", "KV_K"
	// patience is the limit of each wait.
	patience = 90 * time.Second
)

// progress records the numbers, from 0, that a client has handled.
type progress struct {
	sync.Mutex
	name string
	// isOrdered tells whether each number must come once and in order.
	isOrdered bool
	seen      map[int]bool
	// next is the lowest number that is missing.
	next    int
	last    time.Time
	pause   time.Duration
	mistake error
}

func newProgress(name string, isOrdered bool) *progress {
	return &progress{name: name, isOrdered: isOrdered, seen: map[int]bool{}, last: time.Now()}
}

func (p *progress) add(payload []byte) {
	p.Lock()
	defer p.Unlock()
	number, err := strconv.Atoi(string(payload))
	if p.mistake == nil && (err != nil || p.isOrdered && number != p.next) {
		p.mistake = fmt.Errorf("%s got %q in place of %d", p.name, payload, p.next)
	}
	for p.seen[number] = true; p.seen[p.next]; {
		p.next++
	}
	p.pause, p.last = max(p.pause, time.Since(p.last)), time.Now()
}

// count returns the lowest number that is missing. It panics after a mistake.
func (p *progress) count() int {
	p.Lock()
	defer p.Unlock()
	Check(p.mistake)
	return p.next
}

// takePause returns the longest time between two numbers since its last call.
func (p *progress) takePause() (pause time.Duration) {
	p.Lock()
	defer p.Unlock()
	pause, p.pause = p.pause, 0
	return pause
}

// attempt runs a request with a short timeout, after a short pause.
func attempt(request func(context.Context) bool) bool {
	time.Sleep(20 * time.Millisecond)
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	return request(ctx)
}

// until repeats a request until it succeeds. It panics if that takes too long.
func until(what string, request func(context.Context) bool) {
	for end := time.Now().Add(patience); !attempt(request); {
		if time.Now().After(end) {
			panic("timeout: " + what)
		}
	}
}

// write stores each number once in both streams, until the program ends.
func write(js jetstream.JetStream, written *progress) {
	for number := 0; ; number++ {
		text := strconv.Itoa(number)
		for _, subject := range []string{jobs, "$KV.K." + text} {
			for !attempt(func(ctx context.Context) bool {
				_, err := js.Publish(ctx, subject, []byte(text), jetstream.WithMsgID(text))
				return err == nil
			}) {
			}
		}
		written.add([]byte(text))
	}
}

// startClients creates the streams, and returns the progress of the writer and the three readers.
func startClients(js jetstream.JetStream) []*progress {
	ctx := context.Background()
	written, worked := newProgress("writer", true), newProgress("worker", false)
	read, watched := newProgress("ordered", true), newProgress("watcher", true)
	until("the streams", func(ctx context.Context) bool {
		_, first := js.CreateStream(ctx, jetstream.StreamConfig{Name: jobs, Replicas: 3, Retention: jetstream.WorkQueuePolicy})
		_, second := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "K", Replicas: 3})
		return first == nil && second == nil
	})
	// The heartbeats of a pull come twice in this time.
	expiry := jetstream.PullExpiry(2 * time.Second)
	worker := Must(js.CreateConsumer(ctx, jobs, jetstream.ConsumerConfig{Durable: "worker", AckWait: 2 * time.Second}))
	Must(worker.Consume(func(job jetstream.Msg) {
		worked.add(job.Data())
		job.Ack()
	}, expiry))
	ordered := Must(js.OrderedConsumer(ctx, keys, jetstream.OrderedConsumerConfig{}))
	Must(ordered.Consume(func(message jetstream.Msg) { read.add(message.Data()) }, expiry))
	watcher := Must(Must(js.KeyValue(ctx, "K")).WatchAll(ctx))
	go func() {
		for entry := range watcher.Updates() {
			if entry != nil {
				watched.add(entry.Value())
			}
		}
	}()
	go write(js, written)
	return []*progress{written, worked, read, watched}
}

// report waits until all clients have all numbers so far and some new ones, and prints their pauses.
func report(event string, clients []*progress) {
	goal := clients[0].count() + 10
	fmt.Printf("%-9s", event)
	for _, client := range clients {
		until(client.name, func(context.Context) bool { return client.count() >= goal })
		fmt.Printf("  %s %5.2f s", client.name, client.takePause().Seconds())
	}
	fmt.Println()
}

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: failover SERVER [ARGUMENT...]")
	}
	members := newCluster(os.Args[1:])
	defer members.remove()
	for member := range memberCount {
		members.start(member)
	}
	connection := Must(nats.Connect(urls(members.clientPorts), nats.MaxReconnects(-1),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})))
	js := Must(jetstream.New(connection))
	clients := startClients(js)
	report("start", clients)
	for range changes / 2 {
		next := (leader(js, keys) + 1) % memberCount
		lead(js, keys, next)
		lead(js, jobs, next)
		report("stepdown", clients)
		members.kill(next)
		report("kill", clients)
		members.start(next)
	}
	fmt.Printf("failover: no client has missed a message in %d changes of leader\n", changes)
}
