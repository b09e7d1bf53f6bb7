package clustercmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/platform"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
)

const (
	stopPatience = time.Minute // after which a program that was asked to end is killed
	lastLines    = 10          // kept for the message about a program that has ended
	lineBytesMax = 64 << 10    // a longer line is cut into several
)

// program is a child process, which is started again after its end.
type program struct {
	broker int    // 0: the metadata store
	store  string // the name of that store
	argv   []string
	env    []string // in addition to that of this process
	log    string   // file for the output of the newest process
}

func (p *program) String() string {
	if p.broker == 0 {
		return p.store
	}
	return fmt.Sprintf("broker %d", p.broker)
}

type eventKind int

const (
	said    eventKind = iota // text is a warning, an error or an unexpected line
	ready                    // a broker serves clients
	ended                    // text is the reason
	removed                  // a broker has ended for good
)

// event is something that a program has done.
type event struct {
	of   *program
	kind eventKind
	pid  int
	text string
	last string // the last lines before the end
}

// keep runs a program until ctx ends. After each end it waits for pause and starts the program again.
func (p *program) keep(ctx context.Context, pause time.Duration, events chan<- event) {
	runtime.LockOSThread() // the child ends with this thread, and the thread with this goroutine
	send := func(e event) {
		e.of = p
		select {
		case events <- e:
		case <-ctx.Done(): // the command ends and reads no more events
		}
	}
	for ctx.Err() == nil {
		end := p.run(ctx, send)
		if strings.Contains(end.last, "was removed from the cluster") {
			send(event{kind: removed})
			return
		}
		send(end)
		_ = backoff.Sleep(ctx, pause) // the loop checks ctx
	}
}

// run runs the program once and returns its end.
func (p *program) run(ctx context.Context, send func(event)) event {
	file, err := os.Create(p.log)
	if err != nil {
		return event{kind: ended, text: err.Error()}
	}
	defer file.Close()
	cmd := exec.CommandContext(ctx, p.argv[0], p.argv[1:]...)
	cmd.Env = append(os.Environ(), p.env...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = stopPatience
	out, open := &output{file: file}, warnings{}
	out.line = func(line string) {
		switch readLine, shown := classify(line); {
		case readLine:
			send(event{kind: ready, pid: cmd.Process.Pid})
		case (open.ends(line) || shown) && p.broker > 0:
			send(event{kind: said, text: line})
		}
	}
	cmd.Stdout, cmd.Stderr = out, out
	err = platform.RunChild(cmd)
	reason := "exit status 0"
	if err != nil {
		reason = err.Error()
	}
	return event{kind: ended, text: reason, last: strings.Join(out.last, "\n")}
}

var logLine = regexp.MustCompile(`^\d\d:\d\d:\d\d\.\d+ (DEBUG|INFO)\b`)

// classify reports whether a line of a broker means that it serves clients, and whether people should see it.
func classify(line string) (isReady, shown bool) {
	isReady = strings.HasPrefix(line, "ready client=")
	return isReady, !isReady && line != "" && !logLine.MatchString(line) && !strings.Contains(line, " WARN  "+peerEnded)
}

// peerEnded is a warning that repeats "no connection to a broker" for the other direction.
const peerEnded = "connection of a broker has ended"

// repeatWindow is the time in which lines with the same message count as one event.
const repeatWindow = 10 * time.Second

var logMessage = regexp.MustCompile(`^\d\d:\d\d:\d\d\.\d+ \w+ +((.*?)(  .*)?)$`)

// repeats holds when each event was last shown. Every broker reports the end of another one, for each connection to it.
type repeats map[string]time.Time

// isNew reports whether a line is the first one about its event.
func (r repeats) isNew(line string, now time.Time) bool {
	m := logMessage.FindStringSubmatch(line)
	if m == nil {
		return true
	}
	event := m[1]
	if about := aboutBroker.FindString(line); about != "" {
		event = m[2] + " " + about
	}
	maps.DeleteFunc(r, func(_ string, shown time.Time) bool { return now.Sub(shown) > repeatWindow })
	if _, shown := r[event]; shown {
		return false
	}
	r[event] = now
	return true
}

// endings maps the beginning of a warning to the message that says that its cause is over. People see that message only
// after the warning.
var endings = map[string]string{
	"ZooKeeper is unavailable":  "connected to ZooKeeper",
	"etcd is unavailable":       "connected to etcd",
	"broker has left":           "broker has joined",
	"no connection to a broker": "connected to broker",
}

var aboutBroker = regexp.MustCompile(`\bbroker=\d+`)

// warnings holds the warnings of a process whose cause is not over, by the message that will end them and the broker.
type warnings map[string]bool

// ends reports whether a line ends an earlier warning. It also notes a new warning.
func (w warnings) ends(line string) bool {
	about := aboutBroker.FindString(line)
	for warning, end := range endings {
		key := end + " " + about
		switch {
		case strings.Contains(line, " WARN  "+warning):
			w[key] = true
		case strings.Contains(line, " INFO  "+end) && w[key]:
			delete(w, key)
			return true
		}
	}
	return false
}

// output receives what a program prints. It stores all of it in a file and passes on each line.
type output struct {
	file io.Writer
	line func(string)
	part []byte // an incomplete line
	last []string
}

func (o *output) Write(b []byte) (int, error) {
	_, _ = o.file.Write(b) // without the file, the program still runs
	o.part = append(o.part, b...)
	for {
		end := bytes.IndexByte(o.part, '\n')
		if end < 0 && len(o.part) < lineBytesMax {
			return len(b), nil
		}
		next := end + 1
		if end < 0 {
			end, next = len(o.part), len(o.part)
		}
		line := strings.TrimRight(string(o.part[:end]), "\r")
		o.part = o.part[next:]
		if o.last = append(o.last, line); len(o.last) > lastLines {
			o.last = o.last[1:]
		}
		o.line(line)
	}
}

// sweep is a shell script. It deletes a directory when its standard input ends, and so also when this process was
// killed. The brokers may still be writing at that moment, so it looks again.
const sweep = `trap '' INT TERM HUP; read -r _; i=0; while rm -rf -- "$0"; sleep 0.1; [ -e "$0" ] && [ $i -lt 50 ]; do i=$((i+1)); done`

// sweeper deletes a directory at the end of this process, however it ends.
type sweeper struct {
	in  io.Closer
	cmd *exec.Cmd
}

func newSweeper(dir string) (*sweeper, error) {
	cmd := exec.Command("sh", "-c", sweep, dir)
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	return &sweeper{in, cmd}, cmd.Start()
}

// end deletes the directory.
func (s *sweeper) end() error { return errors.Join(s.in.Close(), s.cmd.Wait()) }
