package operator

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	. "gnatsd/clients/must"
	"gnatsd/clients/process"
)

// Operator is an operator with a system account and the directory of a resolver `full`.
type Operator struct {
	Key
	// Folder contains all files of the servers. The caller removes it.
	Folder string
	system Key
}

// New returns an operator that has only its system account.
func New() Operator {
	folder := Must(os.MkdirTemp("", "operator"))
	o := Operator{NewKey(nkeys.PrefixByteOperator), folder, NewKey(nkeys.PrefixByteAccount)}
	Check(os.Mkdir(filepath.Join(folder, "jwt"), 0o700))
	o.Store(jwt.NewAccountClaims(o.system.Public))
	return o
}

// Store writes an account into the directory of the resolver, for servers that start later.
func (o Operator) Store(account *jwt.AccountClaims) {
	Check(os.WriteFile(filepath.Join(o.Folder, "jwt", account.Subject+".jwt"), []byte(o.Issue(account)), 0o600))
}

// Server is a server in operator mode.
type Server struct {
	*process.Server
	Address string
	// system is a client of the system account.
	system *nats.Conn
}

// Start runs a server binary with its arguments on a free port. It adds options to the configuration.
func (o Operator) Start(command []string, options string) *Server {
	listener := Must(net.Listen("tcp", process.Address(0)))
	port := listener.Addr().(*net.TCPAddr).Port
	Check(listener.Close())
	server := &Server{Address: process.Address(port)}
	config := fmt.Sprintf("listen: %q\noperator: %q\nsystem_account: %s\nresolver { type: full, dir: %q }\n%s\n",
		server.Address, o.Issue(jwt.NewOperatorClaims(o.Public)), o.system.Public, filepath.Join(o.Folder, "jwt"), options)
	path := filepath.Join(o.Folder, "server.conf")
	Check(os.WriteFile(path, []byte(config), 0o600))
	arguments := slices.Concat(command[1:], []string{"-c", path})
	server.Server = Must(process.Start(command[0], arguments, filepath.Join(o.Folder, "server.log"), port))
	var err error
	if server.system, err = server.Connect(o.system.NewUser()); err != nil {
		server.Close()
		panic(err)
	}
	return server
}

// Close kills the server and waits for its end.
func (s *Server) Close() {
	s.system.Close()
	s.Kill()
	Must(s.Wait(process.Timeout))
}

// Connect logs in with nats.go. The client does not reconnect.
func (s *Server) Connect(user User, options ...nats.Option) (*nats.Conn, error) {
	credentials := nats.UserJWTAndSeed(user.JWT, string(Must(user.Seed())))
	return nats.Connect(s.Address, append(options, credentials, nats.NoReconnect(), nats.Timeout(process.Timeout))...)
}

// Push sends an account JWT as `nsc push` does, and waits until the server has accepted it.
func (s *Server) Push(token string) {
	reply := Must(s.system.Request("$SYS.REQ.CLAIMS.UPDATE", []byte(token), process.Timeout))
	var answer struct{ Data struct{ Code int } }
	Check(json.Unmarshal(reply.Data, &answer))
	if answer.Data.Code != 200 {
		panic(fmt.Sprintf("the server has refused a push: %s", reply.Data))
	}
}
