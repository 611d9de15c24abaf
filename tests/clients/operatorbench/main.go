// Command operatorbench measures the CPU time of a server for pushes and logins in operator mode.
//
//	operatorbench SERVER [ARGUMENT...]
//
// scripts/operator-bench describes the figures, and starts the program in a network of its own.
package main

import (
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"

	. "gnatsd/clients/must"
	"gnatsd/clients/operator"
)

const (
	// fewAccounts is the size of the small resolver.
	fewAccounts = 100
	// manyAccounts is the size of the large resolver.
	manyAccounts = 10000
	// samples is the number of accounts whose first logins and pushes are measured.
	samples = 50
	// pushes is the number of measured pushes. Each has a new revocation for an account with a client.
	pushes = 4 * samples
	// crowdSize is the number of clients that connect at once.
	crowdSize = 8000
	// parallelLogins is the number of logins in flight while the other accounts are loaded.
	parallelLogins = 64
	// firstPingTime is the time after a login within which nats-server sends its first PING.
	firstPingTime = 2500 * time.Millisecond
	// settleTime is the time that a server gets for work that it does after its answer.
	settleTime = 100 * time.Millisecond
	// idleTime is the time for which the CPU time of the idle server is measured.
	idleTime = 500 * time.Millisecond
)

// options allows slow logins, because the crowd shares the CPUs with the server and must sign 8000 nonces.
const options = "authorization { timeout: 60 }"

// tenant is an account with one user.
type tenant struct {
	account operator.Key
	user    operator.User
}

// costs has the mean CPU time of the server for each operation.
type costs struct{ login, push time.Duration }

// bench has the command of the server and the accounts in its resolver.
type bench struct {
	command []string
	root    operator.Operator
	tenants []tenant
}

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "usage: operatorbench SERVER [ARGUMENT...]")
		os.Exit(64)
	}
	b := &bench{command: os.Args[1:], root: operator.New()}
	defer os.RemoveAll(b.root.Folder)
	b.growTo(fewAccounts)
	b.measureCrowd()
	few, fewLoaded := b.measureAccounts(false), b.measureAccounts(true)
	b.growTo(manyAccounts)
	fmt.Printf("\n%-30s %5d accounts %6d accounts  ratio\n", "CPU time of the server", fewAccounts, manyAccounts)
	many := b.measureAccounts(false)
	printRow("first login, others unloaded", few.login, many.login)
	printRow("push, others unloaded", few.push, many.push)
	many = b.measureAccounts(true)
	printRow("first login, others loaded", fewLoaded.login, many.login)
	printRow("push, others loaded", fewLoaded.push, many.push)
}

func printRow(name string, few, many time.Duration) {
	fmt.Printf("%-30s %11d µs %12d µs %6.2f\n", name, few.Microseconds(), many.Microseconds(), float64(many)/float64(few))
}

// growTo adds accounts to the resolver until it has count of them.
func (b *bench) growTo(count int) {
	for len(b.tenants) < count {
		account := operator.NewKey(nkeys.PrefixByteAccount)
		b.root.Store(jwt.NewAccountClaims(account.Public))
		b.tenants = append(b.tenants, tenant{account, account.NewUser()})
	}
}

// measureAccounts measures first logins and pushes on a new server, one at a time. With loadOthers,
// each account that is not measured has a client.
func (b *bench) measureAccounts(loadOthers bool) costs {
	var users []operator.User
	for _, tenant := range b.tenants {
		users = append(users, tenant.user)
	}
	var updates []string
	for i := range pushes {
		claims := jwt.NewAccountClaims(b.tenants[i%samples].account.Public)
		claims.Revoke(operator.NewKey(nkeys.PrefixByteUser).Public)
		updates = append(updates, b.root.Issue(claims))
	}
	server := b.root.Start(b.command, options)
	defer server.Close()
	clients := &clients{address: server.Address}
	if loadOthers {
		Check(clients.connect(users[samples:], parallelLogins))
		time.Sleep(firstPingTime)
	}
	login, _ := measure(server, func() { Check(clients.connect(users[:samples], 1)) })
	push, _ := measure(server, func() {
		for _, update := range updates {
			server.Push(update)
		}
	})
	Check(clients.checkOpen())
	return costs{login / samples, push / pushes}
}

// measureCrowd prints the cost of different users of one account that connect to a new server at once.
func (b *bench) measureCrowd() {
	users := make([]operator.User, crowdSize)
	for i := range users {
		users[i] = b.tenants[0].account.NewUser()
	}
	server := b.root.Start(b.command, options)
	defer server.Close()
	clients := &clients{address: server.Address}
	cpu, elapsed := measure(server, func() { Check(clients.connect(users, crowdSize)) })
	Check(clients.checkOpen())
	fmt.Printf("crowd: all %d clients are in after %.1f s, with %d ms of the server's CPU time (%d µs each)\n",
		crowdSize, elapsed.Seconds(), cpu.Milliseconds(), (cpu / crowdSize).Microseconds())
}

// measure returns the CPU time of the server during work, less its idle use, and the duration of work.
func measure(server *operator.Server, work func()) (cpu, elapsed time.Duration) {
	sample := func(work func()) (cpu, elapsed time.Duration) {
		before, start := Must(server.CPUTime()), time.Now()
		work()
		time.Sleep(settleTime)
		return Must(server.CPUTime()) - before, time.Since(start)
	}
	// The median ignores a single burst, such as a garbage collection after the start.
	var idleShares []float64
	for range idleTime / settleTime {
		cpu, elapsed := sample(func() {})
		idleShares = append(idleShares, float64(cpu)/float64(elapsed))
	}
	slices.Sort(idleShares)
	cpu, elapsed = sample(work)
	return cpu - time.Duration(idleShares[len(idleShares)/2]*float64(elapsed)), elapsed - settleTime
}
