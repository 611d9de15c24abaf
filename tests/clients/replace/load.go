package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"gnatsd/clients/process"
)

// pairCount is the number of senders, and the number of receivers. There is one of each for each
// order in which a client can try the members, so all runs have the same reconnects.
const pairCount = 2 * memberCount

// payloadBytes is the size of a message. It starts with the index of its sender and its number.
const payloadBytes = 128

// batchInterval is the time between two batches of a sender. A PING confirms each batch.
const batchInterval = 10 * time.Millisecond

// drainTime is the time after the last batch in which its messages must arrive.
const drainTime = 2 * time.Second

// Indexes of kinds.
const (
	jobs = iota
	requests
	events
)

// kinds lists the kinds of messages. rate is in messages per second and sender.
var kinds = [...]struct {
	name, subject string
	rate          float64
}{
	jobs:     {"queue group", "jobs", 3000},
	requests: {"requests", "service", 500},
	events:   {"plain subscribers", "events", 200},
}

// sender is a client that publishes all kinds of messages.
type sender struct {
	index      int
	connection *nats.Conn
	// isConfirmed has an entry for each message of each kind that was sent.
	isConfirmed [len(kinds)][]bool
	// streams has the arrivals for each kind. Events have a stream for each receiver. The others
	// use only the first one, and a request arrives with its reply.
	streams [len(kinds)][pairCount]stream
}

// load is a set of clients that send and receive messages at fixed rates.
type load struct {
	connections []*nats.Conn
	senders     [pairCount]sender
	start       time.Time
	isStopped   atomic.Bool
	running     sync.WaitGroup
}

// startLoad connects all clients, and starts the senders.
func startLoad() (*load, error) {
	l := &load{}
	for index := range pairCount {
		if err := errors.Join(l.addReceiver(index), l.addSender(index)); err != nil {
			l.close()
			return nil, err
		}
	}
	// The other members must learn the subscriptions.
	time.Sleep(settleTime)
	l.start = time.Now()
	for index := range l.senders {
		l.running.Go(func() {
			ticker := time.NewTicker(batchInterval)
			defer ticker.Stop()
			for ; !l.isStopped.Load(); <-ticker.C {
				l.senders[index].sendBatch(time.Since(l.start))
			}
		})
	}
	return l, nil
}

// connect opens a connection. index selects its first member, and the order of the others.
func (l *load) connect(index int) (*nats.Conn, error) {
	var urls []string
	for at := range memberCount {
		member := (index + at*(1+index/memberCount)) % memberCount
		urls = append(urls, process.Address(clientPort+member))
	}
	connection, err := nats.Connect(strings.Join(urls, ","), nats.DontRandomize(),
		nats.IgnoreDiscoveredServers(), nats.MaxReconnects(-1))
	if err == nil {
		l.connections = append(l.connections, connection)
	}
	return connection, err
}

// addReceiver connects a client that takes jobs and requests in queue groups, and gets all events.
func (l *load) addReceiver(index int) error {
	connection, err := l.connect(index)
	if err != nil {
		return err
	}
	_, jobsErr := connection.QueueSubscribe(kinds[jobs].subject, "workers", l.recorder(jobs, 0))
	_, requestsErr := connection.QueueSubscribe(kinds[requests].subject, "responders",
		func(request *nats.Msg) { request.Respond(request.Data) })
	_, eventsErr := connection.Subscribe(kinds[events].subject, l.recorder(events, index))
	return errors.Join(jobsErr, requestsErr, eventsErr, connection.Flush())
}

// addSender connects a sender, and subscribes it to its replies.
func (l *load) addSender(index int) error {
	connection, err := l.connect(index)
	if err != nil {
		return err
	}
	s := &l.senders[index]
	s.index, s.connection = index, connection
	_, err = connection.Subscribe(s.inbox(), l.recorder(requests, 0))
	return errors.Join(err, connection.Flush())
}

// recorder returns a handler that records messages in a stream of their sender.
func (l *load) recorder(kind, receiver int) nats.MsgHandler {
	return func(message *nats.Msg) {
		// The status 503 has no payload, so its request counts as lost.
		if len(message.Data) == payloadBytes {
			number := int(binary.BigEndian.Uint32(message.Data[1:]))
			l.senders[message.Data[0]].streams[kind][receiver].record(number, time.Now())
		}
	}
}

// finish stops the senders, and returns the figures of the clients. back is the time at which the
// way back has begun.
func (l *load) finish(back time.Time) result {
	l.isStopped.Store(true)
	end := time.Now()
	l.running.Wait()
	time.Sleep(drainTime)
	figures := result{totals: make([]total, len(kinds))}
	for kind := range kinds {
		figures.totals[kind].firstBack = int(kinds[kind].rate * back.Sub(l.start).Seconds())
		receivers := 1
		if kind == events {
			receivers = pairCount
		}
		for index := range l.senders {
			s := &l.senders[index]
			for receiver := range receivers {
				figures.totals[kind].add(&s.streams[kind][receiver], s.isConfirmed[kind], end)
			}
		}
		figures.rate += float64(figures.totals[kind].expected/receivers) / end.Sub(l.start).Seconds()
	}
	for _, connection := range l.connections {
		figures.reconnects += connection.Stats().Reconnects
	}
	return figures
}

// close stops the senders and closes all connections.
func (l *load) close() {
	l.isStopped.Store(true)
	for _, connection := range l.connections {
		connection.Close()
	}
	l.running.Wait()
}

// inbox returns the subject of the replies for a sender.
func (s *sender) inbox() string {
	return fmt.Sprintf("replies.%d", s.index)
}

// sendBatch publishes the messages that are due at a time after the start. They are confirmed if
// the PONG arrives on the connection that has carried them.
func (s *sender) sendBatch(elapsed time.Duration) {
	reconnects := s.connection.Stats().Reconnects
	payload := [payloadBytes]byte{byte(s.index)}
	var due [len(kinds)]int
	var err error
	for at, kind := range kinds {
		message := nats.Msg{Subject: kind.subject, Data: payload[:]}
		if at == requests {
			message.Reply = s.inbox()
		}
		due[at] = int(kind.rate * elapsed.Seconds())
		for number := len(s.isConfirmed[at]); number < due[at] && err == nil; number++ {
			binary.BigEndian.PutUint32(payload[1:], uint32(number))
			err = s.connection.PublishMsg(&message)
		}
	}
	isConfirmed := err == nil && s.connection.Flush() == nil &&
		s.connection.Stats().Reconnects == reconnects
	for at := range kinds {
		for len(s.isConfirmed[at]) < due[at] {
			s.isConfirmed[at] = append(s.isConfirmed[at], isConfirmed)
		}
	}
}
