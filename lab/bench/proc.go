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

// cpuMeter adds up CPU time in nanoseconds, whereas cpuTime counts ticks of 10 ms. Linux forgets the time of a thread that ends, so such a
// thread counts up to the last call of read that saw it.
type cpuMeter struct {
	used    time.Duration         // since the first call of read
	threads map[int]time.Duration // CPU time of each thread at its last reading; nil before the first
}

// read adds the time that the threads of these processes have used since the last call.
func (m *cpuMeter) read(pids []int) {
	isFirst := m.threads == nil
	if isFirst {
		m.threads = map[int]time.Duration{}
	}
	for _, pid := range pids {
		threads, _ := procfs.AllThreads(pid) // after an error the process has ended
		for _, thread := range threads {
			stat, err := thread.Schedstat()
			if err != nil {
				continue // the thread has ended
			}
			total := time.Duration(stat.RunningNanoseconds)
			if !isFirst {
				m.used += total - m.threads[thread.PID]
			}
			m.threads[thread.PID] = total
		}
	}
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
