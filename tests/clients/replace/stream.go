package main

import (
	"sync"
	"time"
)

// stream records the arrivals of the numbered messages of one kind from one sender. A queue group
// has one stream for all its members.
type stream struct {
	mutex sync.Mutex
	// arrivals counts how often each message has arrived.
	arrivals []uint8
	last     time.Time
	// gap is the longest time between two arrivals.
	gap time.Duration
}

// total sums up the streams of one kind.
type total struct {
	// expected is the number of arrivals that the confirmed messages should cause.
	expected int
	// lost is the number of expected arrivals that are missing, on the way there and on the way back.
	lost [2]int
	// firstBack is the number of the first message of each sender on the way back.
	firstBack int
	// repeated is the number of messages that have arrived more than once.
	repeated int
	// gap is the longest gap of a stream.
	gap time.Duration
}

// record notes the arrival of a message.
func (s *stream) record(number int, now time.Time) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if missing := number + 1 - len(s.arrivals); missing > 0 {
		s.arrivals = append(s.arrivals, make([]uint8, missing)...)
	}
	s.arrivals[number] = min(s.arrivals[number]+1, 2)
	if !s.last.IsZero() {
		s.gap = max(s.gap, now.Sub(s.last))
	}
	if now.After(s.last) {
		s.last = now
	}
}

// add adds a stream to the total. isConfirmed has an entry for each message that was sent, and end
// is the time at which the senders stopped. A stream that has ended earlier has a gap until then.
func (t *total) add(s *stream, isConfirmed []bool, end time.Time) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	t.gap = max(t.gap, s.gap, end.Sub(s.last))
	for number, confirmed := range isConfirmed {
		var arrivals uint8
		if number < len(s.arrivals) {
			arrivals = s.arrivals[number]
		}
		if arrivals > 1 {
			t.repeated++
		}
		if confirmed {
			t.expected++
			if arrivals == 0 && number < t.firstBack {
				t.lost[0]++
			} else if arrivals == 0 {
				t.lost[1]++
			}
		}
	}
}
