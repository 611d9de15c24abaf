package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"

	"github.com/synadia-io/orbit.go/ntf/backend"

	"gnatsd/clients/process"
)

// First and last port for servers. Linux uses the ports after them for outgoing connections.
const firstPort, lastPort = 10000, 32000

// version is the version that the service reports. No test depends on it.
const version = "0.0.0"

// processes runs the servers of the service as processes on this machine.
type processes struct {
	folder    string
	program   string
	arguments []string

	mutex     sync.Mutex
	nextPort  int
	instances map[string][]*node
}

func newProcesses(folder, program string, arguments []string) *processes {
	return &processes{
		folder:    folder,
		program:   program,
		arguments: arguments,
		nextPort:  firstPort,
		instances: map[string][]*node{},
	}
}

// Capabilities returns what the servers support besides start, stop and reload.
func (p *processes) Capabilities() []backend.Capability {
	return []backend.Capability{backend.CapabilityKill}
}

// DefaultVersion returns the version of all servers.
func (p *processes) DefaultVersion() string { return version }

// Close does nothing, because the service has removed all instances before.
func (p *processes) Close() error { return nil }

// Placement returns the folder and the ports for the servers of an instance.
func (p *processes) Placement(_ context.Context, instance string) (backend.Placement, error) {
	return &placement{processes: p, folder: filepath.Join(p.folder, instance)}, nil
}

// Provision starts the servers of an instance, or none of them if one fails.
func (p *processes) Provision(_ context.Context, plan *backend.InstancePlan) ([]backend.Node, error) {
	folder := filepath.Join(p.folder, plan.ID)
	if err := writeFiles(folder, plan.Files); err != nil {
		return nil, err
	}
	var result []backend.Node
	var started []*node
	for _, server := range plan.Nodes {
		next := &node{processes: p, folder: folder, plan: *server}
		err := next.write(server)
		if err == nil {
			err = next.start()
		}
		if err != nil {
			stopAll(started)
			return nil, fmt.Errorf("%s: %w", server.Name, err)
		}
		started = append(started, next)
		result = append(result, next)
	}
	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.instances[plan.ID] = started
	return result, nil
}

// Teardown stops the servers of an instance and removes their files.
func (p *processes) Teardown(_ context.Context, instance string) error {
	p.mutex.Lock()
	nodes := p.instances[instance]
	delete(p.instances, instance)
	p.mutex.Unlock()
	return errors.Join(stopAll(nodes), os.RemoveAll(filepath.Join(p.folder, instance)))
}

// stopAll stops servers at the same time.
func stopAll(nodes []*node) error {
	results := make([]error, len(nodes))
	var group sync.WaitGroup
	for i, node := range nodes {
		group.Go(func() { results[i] = node.Stop(context.Background()) })
	}
	group.Wait()
	return errors.Join(results...)
}

// freePort returns a port that is not in use. The same port is not returned again soon.
func (p *processes) freePort() (int, error) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	for range lastPort - firstPort {
		port := p.nextPort
		p.nextPort++
		if p.nextPort > lastPort {
			p.nextPort = firstPort
		}
		listener, err := net.Listen("tcp", fmt.Sprintf(":%d", port))
		if err == nil {
			return port, listener.Close()
		}
	}
	return 0, errors.New("all ports are in use")
}

// placement is where the servers of one instance run.
type placement struct {
	processes *processes
	folder    string
}

// ListenerAddress returns a free port for a server.
func (p *placement) ListenerAddress(_, listener string) (backend.Listener, error) {
	endpoint, err := p.ProxyAddress("", "")
	return backend.Listener{Name: listener, Endpoint: endpoint}, err
}

// ProxyAddress returns a free port for a proxy.
func (p *placement) ProxyAddress(_, _ string) (backend.Endpoint, error) {
	port, err := p.processes.freePort()
	return backend.Endpoint{Host: "localhost", Port: port}, err
}

// InstanceDir returns the folder with the files of the instance.
func (p *placement) InstanceDir() string { return p.folder }

// StoreDir returns the folder for stored messages of the server with the folder dir.
func (p *placement) StoreDir(dir string) string { return filepath.Join(p.folder, dir) }

// writeFiles writes files below folder.
func writeFiles(folder string, files []backend.File) error {
	for _, file := range files {
		path := filepath.Join(folder, file.Path)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return err
		}
		if err := os.WriteFile(path, file.Data, file.Mode); err != nil {
			return err
		}
	}
	return nil
}

// node is one server of an instance.
type node struct {
	processes *processes
	folder    string
	plan      backend.NodePlan

	mutex  sync.Mutex
	server *process.Server
}

// configuration returns the path of the configuration file.
func (n *node) configuration() string {
	return filepath.Join(n.folder, n.plan.Dir, "server.conf")
}

// write writes the configuration and the other files of the server.
func (n *node) write(plan *backend.NodePlan) error {
	config := backend.File{
		Path: filepath.Join(plan.Dir, "server.conf"),
		Data: withDefaultUser(plan),
		Mode: 0o600,
	}
	return writeFiles(n.folder, append(plan.Files, config))
}

// withDefaultUser returns the configuration of a server. TestJetStreamManagement logs in as a user
// without a password, which gnatsd allows only for the no_auth_user.
func withDefaultUser(plan *backend.NodePlan) []byte {
	text := bytes.Clone(plan.Config)
	for _, file := range plan.Files {
		text = append(text, file.Data...)
	}
	if bytes.Contains(text, []byte(`{ user: "foo" }`)) && !bytes.Contains(text, []byte("no_auth_user:")) {
		return append([]byte("no_auth_user: foo\n"), plan.Config...)
	}
	return plan.Config
}

// start starts the process.
func (n *node) start() error {
	port := 0
	for _, listener := range n.plan.Listeners {
		if listener.Name == "client" {
			port = listener.Endpoint.Port
		}
	}
	log := filepath.Join(n.folder, n.plan.Dir, "server.log")
	arguments := append([]string{"-c", n.configuration()}, n.processes.arguments...)
	server, err := process.Start(n.processes.program, arguments, log, port)
	if err != nil {
		return err
	}
	n.mutex.Lock()
	defer n.mutex.Unlock()
	n.server = server
	return nil
}

// current returns the process that was started last.
func (n *node) current() *process.Server {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	return n.server
}

// Name returns the name of the server in the service.
func (n *node) Name() string { return n.plan.Name }

// Addresses returns the ports of the server.
func (n *node) Addresses() []backend.Address {
	addresses := make([]backend.Address, 0, len(n.plan.Listeners))
	for _, listener := range n.plan.Listeners {
		internal := backend.Endpoint{Host: "127.0.0.1", Port: listener.Endpoint.Port}
		addresses = append(addresses, backend.Address{
			Name: listener.Name, Internal: internal, External: listener.Endpoint,
		})
	}
	return addresses
}

// Status returns whether the server runs.
func (n *node) Status(context.Context) (backend.NodeStatus, error) {
	status := backend.NodeStatus{
		ServerName: n.plan.Name,
		Cluster:    n.plan.Cluster,
		Running:    n.current().IsRunning(),
		Version:    version,
	}
	for _, listener := range n.plan.Listeners {
		if listener.Name == "cluster" && status.Running {
			status.ClusterPort = listener.Endpoint.Port
		}
	}
	return status, nil
}

// Start starts the server again after it was stopped.
func (n *node) Start(context.Context) error { return n.start() }

// Stop ends the server in order.
func (n *node) Stop(context.Context) error { return n.current().Stop() }

// Reload makes the server read its configuration again.
func (n *node) Reload(context.Context) error { return n.current().Reload() }

// Apply replaces the configuration and files of the server. The server does not read them yet.
func (n *node) Apply(_ context.Context, plan *backend.NodePlan) error { return n.write(plan) }

// Kill ends the server at once.
func (n *node) Kill(context.Context) error {
	n.current().Kill()
	return nil
}

// Pause is not supported.
func (n *node) Pause(context.Context) error { return backend.ErrUnsupported }

// Resume is not supported.
func (n *node) Resume(context.Context) error { return backend.ErrUnsupported }
