package bench

import (
	"bufio"
	"bytes"
	"context"
	"embed"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
)

// library is a client library for Kafka that is not written in Go.
type library string

const (
	java       library = "Java"
	librdkafka library = "librdkafka"
)

// driverValueBytes is the size of the values that a driver sends.
const driverValueBytes = 1 << 10

//go:embed testdata/Driver.java testdata/driver.c
var driverSources embed.FS

// driver is a process that runs the clients of a library with their default settings. It serves many loads, so that a
// JVM warms up only once. It reads these commands:
//
//	transact NANOSECONDS RECORDS                          only Java: the next producers commit after either limit
//	set NAME VALUE                                        the next producers have this setting
//	open ADDRESS TOPIC PARTITIONS PRODUCERS BYTES KEYED   each new producer sends one record to every partition
//	send NANOSECONDS RECORDS RATE                         each producer sends until either limit; rate 0 is full speed
//	assign ADDRESS TOPIC PARTITIONS                       a new consumer reads the partitions from offset 0
//	receive RECORDS                                       the consumer waits for this number of records
//	close                                                 ends the producers and the consumer
//	share GROUP ADDRESS TOPIC CONSUMERS                   only Java: creates share consumers, which accept implicitly
//	work GROUP NANOSECONDS RECORDS                        they poll; the answer comes when they have reached either limit
//	pause GROUP                                           they stop and commit; counts those that have ever had a record
//	failures GROUP                                        counts their failed acknowledgement requests since the last call
//	leave GROUP                                           ends the share consumers
//
// When all records of a command are acknowledged or received, the driver writes a line with their number. At a fixed
// rate, the latency of each follows, in µs. Any error ends the process.
type driver struct {
	cmd      *exec.Cmd
	commands io.Writer
	answers  *bufio.Reader
	log      bytes.Buffer // complete after stop
	warm     bool         // see warmUpDriver
}

// drivers keeps one driver of each library until the end of a benchmark.
type drivers map[library]*driver

func newDrivers(tb testing.TB) drivers {
	all := drivers{}
	tb.Cleanup(func() {
		for _, d := range all {
			d.stop()
		}
	})
	return all
}

// get returns a running driver. If tb fails, the driver is replaced, because its producers may still be open.
func (all drivers) get(tb testing.TB, l library) *driver {
	d := all[l]
	if d == nil {
		d = startDriver(tb, l)
		all[l] = d
	}
	tb.Cleanup(func() {
		if tb.Failed() && all[l] == d {
			d.stop()
			delete(all, l)
		}
	})
	return d
}

// command returns the command that runs the library's driver.
func (l library) command(tb testing.TB) *exec.Cmd {
	dir := tb.TempDir()
	must(tb, os.CopyFS(dir, driverSources))
	if l == java {
		testenv.Program(tb, "javac") // java needs the compiler to run a source file
		return kafkad.Find(tb).Tuned().Command(context.Background(), filepath.Join(dir, "testdata/Driver.java"))
	}
	if _, err := os.Stat("/usr/include/librdkafka"); err != nil {
		harness.Missing(tb, "librdkafka-dev is not installed: %v", err)
	}
	program := filepath.Join(dir, "driver")
	_, err := runTool(testenv.Program(tb, "gcc"), "-O2", "-o", program, filepath.Join(dir, "testdata/driver.c"), "-lrdkafka")
	must(tb, err)
	return exec.Command(program)
}

func startDriver(tb testing.TB, l library) *driver {
	d := &driver{cmd: l.command(tb)}
	d.cmd.Stderr = &d.log
	stdout, err := d.cmd.StdoutPipe()
	must(tb, err)
	d.answers = bufio.NewReader(stdout)
	d.commands, err = d.cmd.StdinPipe()
	must(tb, err)
	must(tb, d.cmd.Start())
	return d
}

func (d *driver) stop() {
	_ = d.cmd.Process.Kill() // it may have ended
	_ = d.cmd.Wait()
}

// execute sends a command and waits for its answer.
func (d *driver) execute(tb testing.TB, command ...any) reading {
	watchdog := time.AfterFunc(10**roundTime+runPatience, func() { _ = d.cmd.Process.Kill() })
	defer watchdog.Stop()
	before, _ := cpuSeconds(d.cmd.Process.Pid) // if the process has ended, the answer is missing
	_, _ = fmt.Fprintln(d.commands, command...)
	line, err := d.answers.ReadString('\n')
	if err != nil {
		d.stop()
		tb.Fatalf("the driver ended during %v: %v\n%s", command, d.cmd.ProcessState, d.log.Bytes()[max(d.log.Len()-4000, 0):])
	}
	after, err := cpuSeconds(d.cmd.Process.Pid)
	must(tb, err)
	words := strings.Fields(line)
	r := reading{valueBytes: driverValueBytes, driverSeconds: after - before}
	r.records, err = strconv.Atoi(words[0])
	must(tb, err)
	for _, word := range words[1:] {
		micros, err := strconv.ParseFloat(word, 64)
		must(tb, err)
		r.latencies = append(r.latencies, micros/1e3)
	}
	return r
}

// producerSet describes the producers of a driver.
type producerSet struct {
	address, topic    string
	partitions, count int
	keyed             bool // the key of a record is its number
	commits           commitRule
	batchBytes        int // Java's batch.size; 0: the default
}

// commitRule says when a producer commits. With the zero value, it has no transactions.
type commitRule struct {
	after   time.Duration
	records int
}

// The rules of Streams with exactly_once_v2, and of a program that moves money between two accounts.
var (
	timedCommits = commitRule{100 * time.Millisecond, math.MaxInt}
	smallCommits = commitRule{time.Hour, 2}
)

func (d *driver) open(tb testing.TB, p producerSet) {
	if p.commits != (commitRule{}) {
		d.execute(tb, "transact", p.commits.after.Nanoseconds(), p.commits.records)
	}
	if p.batchBytes > 0 {
		d.execute(tb, "set", "batch.size", p.batchBytes)
	}
	d.execute(tb, "open", p.address, p.topic, p.partitions, p.count, driverValueBytes, p.keyed)
}

// sendFor sends at full speed for some time.
func (d *driver) sendFor(tb testing.TB, length time.Duration) reading {
	return d.execute(tb, "send", length.Nanoseconds(), math.MaxInt, 0)
}

// send makes each producer send a number of records, at a rate per second. Rate 0 is full speed.
func (d *driver) send(tb testing.TB, records, rate int) reading {
	return d.execute(tb, "send", math.MaxInt, records, rate)
}

func (d *driver) close(tb testing.TB) { d.execute(tb, "close") }
