package process

import (
	"time"

	"golang.org/x/sys/unix"
)

// CPUTime returns the CPU time of the process as the scheduler counts it, in nanoseconds and not in
// ticks. Unlike /proc/PID/task/*/schedstat, it includes threads that have ended.
func (s *Server) CPUTime() (time.Duration, error) {
	// This is the id that clock_getcpuclockid(3) returns on Linux.
	clock := int32(^s.command.Process.Pid<<3 | 2)
	var value unix.Timespec
	err := unix.ClockGettime(clock, &value)
	return time.Duration(value.Nano()), err
}
