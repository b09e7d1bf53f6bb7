package bench

import (
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// BenchmarkGrowth compares the usual size with ten times that: nothing may grow faster than the number of things.
func BenchmarkGrowth(b *testing.B) {
	describe()
	for _, n := range []int{1_000, 10_000} {
		b.Run(fmt.Sprintf("topics=%d", n), func(b *testing.B) {
			for b.Loop() {
				growTopics(b, n)
			}
		})
	}
	for _, n := range []int{1_000_000, 10_000_000} {
		b.Run(fmt.Sprintf("records=%d", n), func(b *testing.B) {
			for b.Loop() {
				growRecords(b, n)
			}
		})
	}
	for _, n := range []int{100, 1_000} {
		b.Run(fmt.Sprintf("readers=%d", n), func(b *testing.B) {
			for b.Loop() {
				growReaders(b, n)
			}
		})
	}
}

// timed is how long a request takes, in milliseconds.
func timed(b *testing.B, l *harness.Line, request, want string) float64 {
	b.Helper()
	start := time.Now()
	answer := l.Ask(request)
	if answer == "" || !strings.HasPrefix(answer, want) {
		b.Fatalf("%s: %s", request, answer)
	}
	return float64(time.Since(start).Microseconds()) / 1000
}

// growTopics creates n topics with a record each, and restarts the server in both ways.
func growTopics(b *testing.B, n int) {
	s := harness.Start(b)
	l := s.Dial()
	var creates []float64
	for i := range n {
		ms := timed(b, l, fmt.Sprintf("TOPIC CREATE t%d", i), "+OK")
		if i >= n-n/10 {
			creates = append(creates, ms)
		}
	}
	for i := range n {
		timed(b, l, fmt.Sprintf("SEND t%d hello", i), "+OK")
	}
	b.ReportMetric(median(creates), "ms-create")
	b.ReportMetric(used(b, s.Data), "MiB-disk")
	for _, end := range []struct {
		name string
		do   func()
	}{{"stop", func() { s.Term() }}, {"kill", s.Kill}} {
		end.do()
		start := time.Now()
		s.Restart()
		b.ReportMetric(float64(time.Since(start).Milliseconds()), "ms-ready-after-"+end.name)
		l = s.Dial()
		b.ReportMetric(timed(b, l, fmt.Sprintf("GET t%d", n/2), "MSG"), "ms-first-GET-after-"+end.name)
		harness.Eventually(b, "all partitions are open", func() bool {
			l := s.Dial()
			return strings.HasPrefix(l.Ask("TOPIC LIST"), "DATA ") && !strings.Contains(l.Read(), `"state":"down"`)
		})
		b.ReportMetric(float64(time.Since(start).Milliseconds()), "ms-all-open-after-"+end.name)
	}
	rss, _, err := memory(s.PID())
	if err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(rss, "MiB-resident")
	s.Kill()
}

// used is what a directory takes of its disk.
func used(b *testing.B, dir string) float64 {
	b.Helper()
	out, err := exec.Command("du", "-sk", dir).Output()
	if err != nil {
		b.Fatal(err)
	}
	kib, err := strconv.ParseFloat(strings.Fields(string(out))[0], 64)
	if err != nil {
		b.Fatal(err)
	}
	return kib / 1024
}

// growRecords writes n records of 100 bytes and looks one up by its time.
func growRecords(b *testing.B, n int) {
	s := harness.Start(b)
	l := s.Dial()
	timed(b, l, "TOPIC CREATE t", "+OK")
	bench := func(args ...string) {
		args = append([]string{"-s", s.Client, "bench", "produce", "t", "--size", "100", "--count"}, args...)
		if out, err := exec.Command(harness.Binary("trunkline"), args...).CombinedOutput(); err != nil {
			b.Fatalf("%v: %s", err, out)
		}
	}
	bench(strconv.Itoa(n / 2))
	middle := time.Now().UnixMilli()
	bench(strconv.Itoa(n / 2))
	var looks []float64
	for range 11 {
		looks = append(looks, timed(b, l, fmt.Sprintf("OFFSETS t@%dms", middle), "DATA "))
		l.Read()
	}
	b.ReportMetric(median(looks), "ms-look-up-by-time")
	s.Kill()
	start := time.Now()
	s.Restart()
	l = s.Dial()
	l.Ask("GET t@-1")
	b.ReportMetric(float64(time.Since(start).Milliseconds()), "ms-first-GET-after-kill")
	s.Kill()
}

// growReaders has n subscribers that take nothing of a topic of 64 MiB.
func growReaders(b *testing.B, n int) {
	s := harness.Start(b)
	l := s.Dial()
	timed(b, l, "TOPIC CREATE t", "+OK")
	if out, err := exec.Command(harness.Binary("trunkline"), "-s", s.Client, "bench",
		"produce", "t", "--size", "1000", "--count", "65536").CombinedOutput(); err != nil {
		b.Fatalf("%v: %s", err, out)
	}
	before, _, err := memory(s.PID())
	if err != nil {
		b.Fatal(err)
	}
	for range n {
		s.Dial().Send("SUB t@earliest 1\n")
	}
	<-time.After(idleTime)
	after, _, err := memory(s.PID())
	if err != nil {
		b.Fatal(err)
	}
	b.ReportMetric((after-before)/float64(n), "MiB-a-stalled-reader")
	b.ReportMetric(timed(b, l, "SEND t still here", "+OK"), "ms-SEND-beside-them")
	s.Kill()
}
