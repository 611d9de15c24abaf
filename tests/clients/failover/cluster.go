package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	. "gnatsd/clients/must"
	"gnatsd/clients/process"
)

const memberCount = 3

// cluster is a set of servers with JetStream. The name of each is its index.
type cluster struct {
	command                 []string
	folder                  string
	clientPorts, routePorts []int
	members                 [memberCount]*process.Server
}

// newCluster chooses a folder and free ports. The ports are below those that the kernel gives away,
// so they stay free while a member is down.
func newCluster(command []string) *cluster {
	var ports []int
	for port := 10000 + os.Getpid()%500*10; len(ports) < 2*memberCount; port++ {
		if listener, err := net.Listen("tcp", process.Address(port)); err == nil {
			listener.Close()
			ports = append(ports, port)
		}
	}
	return &cluster{command: command, folder: Must(os.MkdirTemp("", "failover")),
		clientPorts: ports[:memberCount], routePorts: ports[memberCount:]}
}

func urls(ports []int) string {
	var all []string
	for _, port := range ports {
		all = append(all, "nats://"+process.Address(port))
	}
	return strings.Join(all, ",")
}

func (c *cluster) start(member int) {
	name, port := strconv.Itoa(member), c.clientPorts[member]
	store := filepath.Join(c.folder, name)
	arguments := slices.Concat(c.command[1:], []string{"-a", "127.0.0.1", "-p", strconv.Itoa(port),
		"-js", "-sd", store, "-n", name, "--cluster_name", "C",
		"--cluster", urls(c.routePorts[member : member+1]), "--routes", urls(c.routePorts)})
	c.members[member] = Must(process.Start(c.command[0], arguments, store+".log", port))
}

func (c *cluster) kill(member int) {
	if server := c.members[member]; server != nil {
		server.Kill()
		server.Wait(process.Timeout)
	}
}

// remove kills all members and deletes their files.
func (c *cluster) remove() {
	for member := range memberCount {
		c.kill(member)
	}
	os.RemoveAll(c.folder)
}

// leader waits until all replicas of a stream are current, and returns the member that leads it.
func leader(js jetstream.JetStream, name string) (member int) {
	until("current replicas of "+name, func(ctx context.Context) bool {
		stream, err := js.Stream(ctx, name)
		if err != nil {
			return false
		}
		group := stream.CachedInfo().Cluster
		member, err = strconv.Atoi(group.Leader)
		return err == nil && !slices.ContainsFunc(group.Replicas, func(it *jetstream.PeerInfo) bool { return !it.Current })
	})
	return member
}

// lead makes a member the leader of a stream.
func lead(js jetstream.JetStream, name string, member int) {
	until("a stepdown of "+name, func(ctx context.Context) bool {
		body := fmt.Appendf(nil, `{"placement":{"preferred":"%d"}}`, member)
		js.Conn().RequestWithContext(ctx, "$JS.API.STREAM.LEADER.STEPDOWN."+name, body)
		return leader(js, name) == member
	})
}
