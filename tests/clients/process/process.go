// Package process starts and stops servers for the programs of this module.
package process

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"
)

// Timeout is the maximum time for the start, the reload and the stop of a server.
const Timeout = 20 * time.Second

// pollInterval is the pause between two checks whether a server has reached a state.
const pollInterval = 5 * time.Millisecond

// Server is a server process with a log file.
type Server struct {
	command *exec.Cmd
	log     string
	exited  chan struct{}
}

// Start runs a program that logs to the file log, and waits until it accepts connections on port.
// The error contains the end of the log if the program ends before that.
func Start(program string, arguments []string, log string, port int) (*Server, error) {
	command := exec.Command(program, append(arguments, "-l", log)...)
	output := &bytes.Buffer{}
	command.Stdout, command.Stderr = output, output
	if err := command.Start(); err != nil {
		return nil, err
	}
	server := &Server{command: command, log: log, exited: make(chan struct{})}
	go func() {
		command.Wait()
		close(server.exited)
	}()
	err := server.wait(func() bool {
		connection, err := net.Dial("tcp", Address(port))
		if err == nil {
			connection.Close()
		}
		return err == nil
	})
	if err != nil {
		server.Kill()
		<-server.exited
		return nil, fmt.Errorf("%w: %s%s", err, output, server.logFrom(0))
	}
	return server, nil
}

// Address returns the address of a port on this machine.
func Address(port int) string {
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
}

// IsRunning reports whether the process has not ended yet.
func (s *Server) IsRunning() bool {
	select {
	case <-s.exited:
		return false
	default:
		return true
	}
}

// Signal sends a signal to the process.
func (s *Server) Signal(signal syscall.Signal) error {
	return s.command.Process.Signal(signal)
}

// Kill ends the process without giving it time to react.
func (s *Server) Kill() {
	s.command.Process.Kill()
}

// Wait waits for the end of the process and returns its exit code.
func (s *Server) Wait(limit time.Duration) (int, error) {
	select {
	case <-s.exited:
		return s.command.ProcessState.ExitCode(), nil
	case <-time.After(limit):
		return 0, fmt.Errorf("the server still runs after %v", limit)
	}
}

// Stop ends the process in order. It kills a process that does not end in time.
func (s *Server) Stop() error {
	if !s.IsRunning() {
		return nil
	}
	if err := s.Signal(syscall.SIGINT); err != nil {
		return err
	}
	code, err := s.Wait(Timeout)
	if err != nil {
		s.Kill()
		return err
	}
	if code != 0 {
		return fmt.Errorf("the server has ended with exit code %d", code)
	}
	return nil
}

// Reload makes the server read its configuration file again. It returns an error if the server
// refuses the new configuration.
func (s *Server) Reload() error {
	start := len(s.logFrom(0))
	if err := s.Signal(syscall.SIGHUP); err != nil {
		return err
	}
	var log []byte
	err := s.wait(func() bool {
		log = s.logFrom(start)
		return bytes.Contains(log, []byte("Reloaded server configuration")) ||
			bytes.Contains(log, []byte("Failed to reload"))
	})
	if err == nil && bytes.Contains(log, []byte("Failed to reload")) {
		err = errors.New("the reload has failed")
	}
	if err != nil {
		return fmt.Errorf("%w: %s", err, log)
	}
	return nil
}

// wait waits until isReached returns true. It returns an error if the process ends or if that takes
// too long.
func (s *Server) wait(isReached func() bool) error {
	for end := time.Now().Add(Timeout); time.Now().Before(end); time.Sleep(pollInterval) {
		if isReached() {
			return nil
		}
		if !s.IsRunning() {
			return errors.New("the server has ended")
		}
	}
	return fmt.Errorf("the server is not ready after %v", Timeout)
}

// logFrom returns the log without its first bytes. It is empty if there is no log.
func (s *Server) logFrom(start int) []byte {
	log, _ := os.ReadFile(s.log)
	return log[min(start, len(log)):]
}
