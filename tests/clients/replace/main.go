// Command replace measures what clients lose while the members of a cluster are replaced.
//
//	replace GO_SERVER SERVER [ARGUMENT...]
//
// Three members of GO_SERVER are replaced one by one through lame duck mode by SERVER with the
// arguments, and then back. A run before that restarts GO_SERVER alone in the same way. The program
// prints the results of both runs side by side. It uses fixed ports, so scripts/replace-members
// starts it in a network of its own.
package main

import (
	"fmt"
	"os"
	"time"
)

// settleTime is the time for which the load runs on the complete cluster before and after each
// replacement.
const settleTime = time.Second

// rateMin is the number of confirmed messages per second below which a run is not valid.
const rateMin = 20000

// result has the figures of one run.
type result struct {
	// rate is the number of confirmed messages per second, without replies.
	rate float64
	// reconnects is the number of times that a client has moved to another member.
	reconnects uint64
	// totals has an entry for each of the kinds.
	totals []total
	// errors counts the [ERR] lines of the Go members by their text.
	errors map[string]int
}

func main() {
	if len(os.Args) < 3 {
		fmt.Fprintln(os.Stderr, "usage: replace GO_SERVER SERVER [ARGUMENT...]")
		os.Exit(64)
	}
	goServer := program{path: os.Args[1], isGo: true}
	var results [2]result
	for at, other := range []program{goServer, {path: os.Args[2], arguments: os.Args[3:]}} {
		var err error
		if results[at], err = measure(goServer, other); err != nil {
			fmt.Fprintln(os.Stderr, "replace:", err)
			os.Exit(1)
		}
	}
	printResults(results[0], results[1])
}

// measure replaces all members of a cluster of goServer by other and back, under load.
func measure(goServer, other program) (result, error) {
	cluster, err := startCluster(goServer)
	if err != nil {
		return result{}, err
	}
	defer cluster.remove()
	load, err := startLoad()
	if err != nil {
		return result{}, err
	}
	defer load.close()
	time.Sleep(settleTime)
	if err := replaceAll(cluster, other); err != nil {
		return result{}, err
	}
	back := time.Now()
	if err := replaceAll(cluster, goServer); err != nil {
		return result{}, err
	}
	figures := load.finish(back)
	if figures.rate < rateMin {
		return result{}, fmt.Errorf("only %.0f messages per second were confirmed", figures.rate)
	}
	figures.errors, err = cluster.goErrors()
	return figures, err
}

// replaceAll replaces one member after the other by a program.
func replaceAll(cluster *cluster, next program) error {
	for member := range memberCount {
		fmt.Fprintf(os.Stderr, "member %d becomes %s\n", member, next.path)
		if err := cluster.replace(member, next); err != nil {
			return err
		}
		time.Sleep(settleTime)
	}
	return nil
}
