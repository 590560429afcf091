package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// cpuTime returns the user and system time that a process and its ended children have used. If living is set, it adds the times of its
// living children. The times in /proc/PID/stat are in hundredths of a second (see proc(5)).
func cpuTime(pid int, living bool) (time.Duration, error) {
	fields, err := readStat(pid)
	if err != nil {
		return 0, err
	}
	var ticks int64
	for _, i := range []int{11, 12, 13, 14} { // utime, stime, cutime, cstime
		n, err := strconv.ParseInt(fields[i], 10, 64)
		if err != nil {
			return 0, fmt.Errorf("reading /proc/%d/stat: %w", pid, err)
		}
		ticks += n
	}
	sum := time.Duration(ticks) * 10 * time.Millisecond
	if !living {
		return sum, nil
	}
	stats, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		return 0, err
	}
	for _, stat := range stats {
		child, _ := strconv.Atoi(filepath.Base(filepath.Dir(stat)))
		fields, err := readStat(child)
		if err != nil || fields[1] != strconv.Itoa(pid) {
			continue // the process has ended since, or is not a child of pid
		}
		cpuTimes, err := cpuTime(child, false)
		if err == nil {
			sum += cpuTimes
		}
	}
	return sum, nil
}

// readStat returns the fields of /proc/PID/stat after the name of the program, beginning with the state and the parent. The name itself may
// contain spaces and parentheses.
func readStat(pid int) ([]string, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return nil, err
	}
	fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
	if len(fields) < 15 {
		return nil, fmt.Errorf("reading /proc/%d/stat: only %d fields", pid, len(fields))
	}
	return fields, nil
}

// peakMemory returns the peak resident memory of a process in MiB: VmHWM in /proc/PID/status (see proc(5)).
func peakMemory(pid int) (float64, error) { return readMemory(pid, "VmHWM") }

// readMemory returns a field of /proc/PID/status in MiB.
func readMemory(pid int, field string) (float64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	var kib float64
	_, rest, _ := strings.Cut(string(text), field+":")
	if _, err := fmt.Sscan(rest, &kib); err != nil {
		return 0, fmt.Errorf("reading %s of /proc/%d/status: %w", field, pid, err)
	}
	return kib / 1024, nil
}

// cpuTimes are the CPU times that the servers and this program have used.
type cpuTimes struct{ postgres, rabbitmq, bench time.Duration }

func (b *bench) cpuUsage() (u cpuTimes, err error) {
	if u.postgres, err = cpuTime(b.stack.Postgres.PID(), true); err != nil {
		return u, err
	}
	if u.rabbitmq, err = cpuTime(b.stack.RabbitMQ.PID(), true); err != nil {
		return u, err
	}
	u.bench, err = cpuTime(os.Getpid(), false)
	return u, err
}

func (u cpuTimes) since(before cpuTimes) cpuTimes {
	return cpuTimes{u.postgres - before.postgres, u.rabbitmq - before.rabbitmq, u.bench - before.bench}
}

// perEvent returns d / n in microseconds.
func perEvent(d time.Duration, n int) float64 { return float64(d.Microseconds()) / float64(n) }
