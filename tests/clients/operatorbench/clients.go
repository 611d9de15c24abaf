package main

import (
	"bufio"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	. "gnatsd/clients/must"
	"gnatsd/clients/operator"
)

// loginTimeout is the time limit for a connection attempt, and for the login after it.
const loginTimeout = time.Minute

// clients is a group of connections that log in and then only answer PINGs, until the server ends.
// They take less CPU time and memory than those of nats.go.
type clients struct {
	address string
	// closed counts the connections that have ended after their login.
	closed atomic.Int64
}

// connect logs each user in with one attempt. At most parallel logins are in flight.
func (c *clients) connect(users []operator.User, parallel int) error {
	var group sync.WaitGroup
	failures := make(chan error, len(users))
	for first := range parallel {
		group.Go(func() {
			for i := first; i < len(users); i += parallel {
				if err := c.login(users[i]); err != nil {
					failures <- err
				}
			}
		})
	}
	group.Wait()
	if count := len(failures); count > 0 {
		return fmt.Errorf("%d of %d logins have failed, the first with: %w", count, len(users), <-failures)
	}
	return nil
}

// checkOpen returns an error if the server has closed a connection.
func (c *clients) checkOpen() error {
	if count := c.closed.Load(); count > 0 {
		return fmt.Errorf("the server has closed %d clients", count)
	}
	return nil
}

func (c *clients) login(user operator.User) error {
	connection, err := net.DialTimeout("tcp", c.address, loginTimeout)
	if err != nil {
		return err
	}
	connection.SetDeadline(time.Now().Add(loginTimeout))
	reader := bufio.NewReader(connection)
	if err := handshake(connection, reader, user); err != nil {
		connection.Close()
		return err
	}
	connection.SetDeadline(time.Time{})
	go func() {
		// No further PONG arrives, so this call ends with the connection.
		readUntil("PONG", connection, reader)
		c.closed.Add(1)
		connection.Close()
	}()
	return nil
}

func handshake(connection net.Conn, reader *bufio.Reader, user operator.User) error {
	text, err := readUntil("INFO", connection, reader)
	if err != nil {
		return err
	}
	var info struct{ Nonce string }
	if err := json.Unmarshal([]byte(text), &info); err != nil {
		return err
	}
	signature := base64.RawURLEncoding.EncodeToString(Must(user.Sign([]byte(info.Nonce))))
	fmt.Fprintf(connection, `CONNECT {"verbose":false,"protocol":1,"jwt":%q,"sig":%q}`+"\r\nPING\r\n", user.JWT, signature)
	_, err = readUntil("PONG", connection, reader)
	return err
}

// readUntil answers PINGs until a line starts with operation. It returns the rest of that line.
func readUntil(operation string, connection net.Conn, reader *bufio.Reader) (string, error) {
	for {
		line, err := reader.ReadString('\n')
		switch {
		case err != nil:
			return "", err
		case strings.HasPrefix(line, operation):
			return line[len(operation):], nil
		case strings.HasPrefix(line, "-ERR"):
			return "", fmt.Errorf("the server has sent %q", line)
		case strings.HasPrefix(line, "PING"):
			fmt.Fprint(connection, "PONG\r\n")
		}
	}
}
