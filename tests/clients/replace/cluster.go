package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"gnatsd/clients/process"
)

// memberCount is the number of servers in the cluster.
const memberCount = 3

// Ports of the first member. Each further member has the next higher ones.
const (
	clientPort  = 4222
	routePort   = 6222
	monitorPort = 8222
)

// lameDuckDuration is the shortest lame_duck_duration that nats-server accepts. A member with few
// clients ends earlier.
const lameDuckDuration = 30 * time.Second

// configuration is the format of the file of a member. It is the same for all programs.
const configuration = `server_name: member-%d
listen: %q
http: %q
lame_duck_duration: %q
lame_duck_grace_period: "1s"
cluster { name: replace, listen: %q, routes: [%s] }
`

// errorLine matches an error in a log. Its group is the text without the address of the connection.
var errorLine = regexp.MustCompile(`\[ERR\] (?:\S+ - \wid:\d+ - )?(.*)`)

// varying matches the parts of an error that differ between runs: server ids, addresses and numbers.
var varying = regexp.MustCompile(`\b[A-Z0-9]{22,}\b|\d+([.:]\d+)*`)

// program is a server program with its additional arguments.
type program struct {
	path      string
	arguments []string
	// isGo tells whether the errors in the log of the program are reported.
	isGo bool
}

// cluster is a set of servers in which each has routes to all others.
type cluster struct {
	folder  string
	members [memberCount]*process.Server
	// starts is the number of processes so far. Each one has its own log.
	starts int
	goLogs []string
}

// startCluster starts all members, and waits until the mesh is complete.
func startCluster(first program) (*cluster, error) {
	folder, err := os.MkdirTemp("", "replace")
	if err != nil {
		return nil, err
	}
	c := &cluster{folder: folder}
	for member := 0; member < memberCount && err == nil; member++ {
		err = c.start(member, first)
	}
	if err == nil {
		err = waitForMesh()
	}
	if err != nil {
		c.remove()
		return nil, err
	}
	return c, nil
}

// start runs a program as one member.
func (c *cluster) start(member int, next program) error {
	var routes []string
	for other := range memberCount {
		if other != member {
			routes = append(routes, fmt.Sprintf(`"nats://%s"`, process.Address(routePort+other)))
		}
	}
	text := fmt.Sprintf(configuration, member, process.Address(clientPort+member),
		process.Address(monitorPort+member), lameDuckDuration, process.Address(routePort+member),
		strings.Join(routes, ", "))
	c.starts++
	name := filepath.Join(c.folder, fmt.Sprint(c.starts))
	if err := os.WriteFile(name+".conf", []byte(text), 0o600); err != nil {
		return err
	}
	arguments := slices.Concat(next.arguments, []string{"-c", name + ".conf"})
	server, err := process.Start(next.path, arguments, name+".log", clientPort+member)
	if err != nil {
		return err
	}
	c.members[member] = server
	if next.isGo {
		c.goLogs = append(c.goLogs, name+".log")
	}
	return nil
}

// replace ends a member through lame duck mode, starts a program in its place, and waits until the
// mesh is complete.
func (c *cluster) replace(member int, next program) error {
	if err := c.members[member].Signal(syscall.SIGUSR2); err != nil {
		return err
	}
	code, err := c.members[member].Wait(lameDuckDuration + process.Timeout)
	if err != nil {
		return err
	}
	if code != 0 {
		return fmt.Errorf("member %d has ended with exit code %d", member, code)
	}
	if err := c.start(member, next); err != nil {
		return err
	}
	return waitForMesh()
}

// goErrors counts the errors that the Go members have logged so far, by their text.
func (c *cluster) goErrors() (map[string]int, error) {
	counts := map[string]int{}
	for _, path := range c.goLogs {
		log, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		for _, match := range errorLine.FindAllStringSubmatch(string(log), -1) {
			counts[varying.ReplaceAllString(match[1], "N")]++
		}
	}
	return counts, nil
}

// remove kills all members and deletes their files.
func (c *cluster) remove() {
	for _, server := range c.members {
		if server != nil {
			server.Kill()
			server.Wait(process.Timeout)
		}
	}
	os.RemoveAll(c.folder)
}

// waitForMesh waits until each member has routes to all others.
func waitForMesh() error {
	end := time.Now().Add(process.Timeout)
	for member := range memberCount {
		for peerCount(member) != memberCount-1 {
			if time.Now().After(end) {
				return fmt.Errorf("member %d lacks routes after %v", member, process.Timeout)
			}
			time.Sleep(20 * time.Millisecond)
		}
	}
	return nil
}

// peerCount returns the number of servers to which a member has routes, or 0 if it does not answer.
func peerCount(member int) int {
	client := http.Client{Timeout: process.Timeout}
	response, err := client.Get("http://" + process.Address(monitorPort+member) + "/routez")
	if err != nil {
		return 0
	}
	defer response.Body.Close()
	var page struct {
		Routes []struct {
			RemoteID string `json:"remote_id"`
		}
	}
	if json.NewDecoder(response.Body).Decode(&page) != nil {
		return 0
	}
	peers := map[string]bool{}
	for _, route := range page.Routes {
		peers[route.RemoteID] = true
	}
	return len(peers)
}
