// Command operatorcheck tests operator mode with nats.go and with JWTs from Go's library.
//
//	operatorcheck SERVER [ARGUMENT...]
//
// It panics at the first failure. scripts/interop runs it.
package main

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	. "gnatsd/clients/must"
	"gnatsd/clients/operator"
	"gnatsd/clients/process"
)

// fixture is a server with two accounts. The shop imports a private service from the bank.
type fixture struct {
	root       operator.Operator
	server     *operator.Server
	bank, shop *jwt.AccountClaims
	// scopedKey is a signing key of the shop. Its users may publish only to `bank.NAME`.
	scopedKey operator.Key
}

// tier has the limits of the bank for streams with one replica.
var tier = jwt.JetStreamLimits{MemoryStorage: 1 << 20, DiskStorage: 2 << 20, Streams: 1, Consumer: 3}

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "usage: operatorcheck SERVER [ARGUMENT...]")
		os.Exit(64)
	}
	f := &fixture{root: operator.New(), scopedKey: operator.NewKey(nkeys.PrefixByteAccount)}
	defer os.RemoveAll(f.root.Folder)
	f.server = f.root.Start(os.Args[1:], fmt.Sprintf("jetstream { store_dir: %q }", f.root.Folder))
	defer f.server.Close()
	bankKey := operator.NewKey(nkeys.PrefixByteAccount)
	f.pushAccounts(bankKey)
	service := Must(f.server.Connect(bankKey.NewUser()))
	Must(service.Subscribe("pay.*", func(request *nats.Msg) { request.Respond([]byte(request.Subject)) }))
	Check(service.Flush())

	checkTier(service)
	f.checkScope()
	f.checkRevokedUser()
	f.checkRevokedActivation()
	fmt.Println("interop: nats.go", strings.Join(os.Args[2:], " "), "operator mode ok")
}

// pushAccounts creates both accounts.
func (f *fixture) pushAccounts(bankKey operator.Key) {
	f.bank = jwt.NewAccountClaims(bankKey.Public)
	f.bank.Limits.JetStreamTieredLimits["R1"] = tier
	f.bank.Exports.Add(&jwt.Export{Type: jwt.Service, Subject: "pay.*", TokenReq: true})
	f.server.Push(f.root.Issue(f.bank))

	f.shop = jwt.NewAccountClaims(operator.NewKey(nkeys.PrefixByteAccount).Public)
	activation := jwt.NewActivationClaims(f.shop.Subject)
	activation.ImportType, activation.ImportSubject = jwt.Service, "pay.*"
	f.shop.Imports.Add(&jwt.Import{
		Type: jwt.Service, Account: bankKey.Public, Subject: "pay.*", LocalSubject: "bank.*",
		Token: bankKey.Issue(activation),
	})
	scope := jwt.NewUserScope()
	scope.Key = f.scopedKey.Public
	scope.Template.Pub.Allow.Add("bank.{{name()}}")
	f.shop.SigningKeys.AddScopedSigner(scope)
	f.server.Push(f.root.Issue(f.shop))
}

// login connects a new scoped user of the shop, and checks that the import works for it.
func (f *fixture) login(name string) (operator.User, *nats.Conn) {
	user := operator.User{Key: operator.NewKey(nkeys.PrefixByteUser)}
	user.JWT = Must(jwt.IssueUserJWT(f.scopedKey, f.shop.Subject, user.Public, name, time.Hour))
	client := Must(f.server.Connect(user, nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})))
	reply := Must(client.Request("bank."+name, nil, process.Timeout))
	expect(string(reply.Data), "pay."+name)
	return user, client
}

// checkTier checks that the server reports the limits of the tier, and enforces that of streams.
func checkTier(client *nats.Conn) {
	streams := Must(client.JetStream(nats.MaxWait(process.Timeout)))
	Must(streams.AddStream(&nats.StreamConfig{Name: "first"}))
	Must(streams.Publish("first", nil))
	limits := Must(streams.AccountInfo()).Tiers["R1"].Limits
	expect(jwt.JetStreamLimits{
		MemoryStorage: limits.MaxMemory, DiskStorage: limits.MaxStore,
		Streams: int64(limits.MaxStreams), Consumer: int64(limits.MaxConsumers),
	}, tier)
	const tooManyStreams = 10027
	_, err := streams.AddStream(&nats.StreamConfig{Name: "second"})
	expectError(err, &nats.APIError{ErrorCode: tooManyStreams})
}

// checkScope checks that a scoped user cannot publish under another name.
func (f *fixture) checkScope() {
	_, client := f.login("alice")
	Check(client.Publish("bank.bob", nil))
	Check(client.Flush())
	expectError(client.LastError(), nats.ErrPermissionViolation)
}

// checkRevokedUser checks that a revocation closes and refuses its user, and no other.
func (f *fixture) checkRevokedUser() {
	user, client := f.login("bob")
	_, other := f.login("carol")
	reasons := make(chan error, 1)
	client.SetErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { reasons <- err })
	closed := client.StatusChanged(nats.CLOSED)
	f.shop.Revoke(user.Public)
	f.server.Push(f.root.Issue(f.shop))
	expectError(receive(reasons), nats.ErrAuthRevoked)
	receive(closed)
	_, err := f.server.Connect(user)
	expectError(err, nats.ErrAuthorization)
	Must(other.Request("bank.carol", nil, process.Timeout))
}

// checkRevokedActivation checks that the exporter can turn the import off for a connected client.
func (f *fixture) checkRevokedActivation() {
	_, client := f.login("dave")
	f.bank.Exports[0].Revoke(f.shop.Subject)
	f.server.Push(f.root.Issue(f.bank))
	_, err := client.Request("bank.dave", nil, process.Timeout)
	expectError(err, nats.ErrNoResponders)
}

func receive[T any](events chan T) T {
	select {
	case event := <-events:
		return event
	case <-time.After(process.Timeout):
		panic("the client has not reported the event in time")
	}
}

func expect[T comparable](got, want T) {
	if got != want {
		panic(fmt.Sprintf("got %+v, expected %+v", got, want))
	}
}

func expectError(got, want error) {
	if !errors.Is(got, want) {
		panic(fmt.Sprintf("got the error %v, expected %#v", got, want))
	}
}
