package main

import (
	"time"

	"github.com/prometheus/procfs"
)

// cpuTime returns the user and system time that a process and its children have used, whether they live or have ended.
func cpuTime(pid int) (sum time.Duration) {
	all, _ := procfs.AllProcs()
	for _, p := range all {
		if s, err := p.Stat(); err == nil && (s.PID == pid || s.PPID == pid) { // after an error the process has ended
			sum += time.Duration(int(s.UTime+s.STime)+s.CUTime+s.CSTime) * 10 * time.Millisecond // see proc(5)
		}
	}
	return sum
}

// memoryUsage is the resident memory of a process in MiB: now, at its peak, and without shared memory and files.
type memoryUsage struct{ resident, peak, private float64 }

// readMemory returns zeros if the process has ended.
func readMemory(pid int) memoryUsage {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return memoryUsage{}
	}
	s, _ := p.NewStatus()
	return memoryUsage{float64(s.VmRSS) / (1 << 20), float64(s.VmHWM) / (1 << 20), float64(s.RssAnon) / (1 << 20)}
}

// cpuTimes are the CPU times that the servers have used.
type cpuTimes struct{ postgres, rabbitmq time.Duration }

func (b *bench) cpuUsage() cpuTimes {
	return cpuTimes{cpuTime(b.stack.Postgres.PID()), cpuTime(b.stack.RabbitMQ.PID())}
}

func (u cpuTimes) since(before cpuTimes) cpuTimes {
	return cpuTimes{u.postgres - before.postgres, u.rabbitmq - before.rabbitmq}
}

// percentOfACore returns the load of a process that has used the CPU time d during length.
func percentOfACore(d, length time.Duration) float64 { return 100 * float64(d) / float64(length) }

// perEvent returns d / n in microseconds.
func perEvent(d time.Duration, n int) float64 { return float64(d.Microseconds()) / float64(n) }
