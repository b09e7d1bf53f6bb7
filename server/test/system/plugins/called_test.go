package plugins

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// calls reads how many keys each call had that the counter was asked.
func calls(t *testing.T, file string) (count, keys int) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	for _, line := range strings.Fields(string(text)) {
		n, err := strconv.Atoi(line)
		if err != nil {
			t.Fatal(err)
		}
		count, keys = count+1, keys+n
	}
	return count, keys
}

// The server must batch the keys both when they are in the address and when they are in a header.
func TestKeysOfAWriteShareAPartitionerCall(t *testing.T) {
	const records = 2000
	file := filepath.Join(t.TempDir(), "calls")
	shelf := newShelf(t)
	shelf.put("partitioner", "counter", built("counter"), fmt.Sprintf("{file: %q}", file))
	s := shelf.serve()
	ask(t, s.Dial(), "TOPIC CREATE t partitions=7 partitioner=counter", "+OK t")
	ways := map[string]func(b *strings.Builder, i int){
		"in the address": func(b *strings.Builder, i int) { fmt.Fprintf(b, "PUB t#k%d 1\r\nv\r\n", i%500) },
		"in a header": func(b *strings.Builder, i int) {
			block := fmt.Sprintf("NATS/1.0\r\nKey: k%d\r\n\r\n", i%500)
			fmt.Fprintf(b, "HPUB t %d %d\r\n%sv\r\n", len(block), len(block)+1, block)
		},
		"by hand": func(b *strings.Builder, i int) { fmt.Fprintf(b, "SEND t#k%d v\n", i%500) },
	}
	partitions := map[int]string{} // of each key, the same each way
	for name, add := range ways {
		t.Run(name, func(t *testing.T) {
			var text strings.Builder
			for i := range records {
				add(&text, i)
			}
			l := s.Dial()
			count, keys := calls(t, file)
			l.Send(text.String())
			for i := range records {
				got := l.Read()
				place := where(got)
				if !strings.HasPrefix(place, "+OK t/") || partitions[i%500] != "" && partitions[i%500] != place {
					t.Fatalf("record %d: %q; its key went to %q", i, got, partitions[i%500])
				}
				partitions[i%500] = place
			}
			nowCount, nowKeys := calls(t, file)
			// Two keys of each call are asked for to see whether the answer is steady.
			if count, keys = nowCount-count, nowKeys-keys; keys < records || count > records/20 {
				t.Errorf("%d calls for %d keys", count, keys)
			}
		})
	}
}

// published is what t holds, each value once.
func published(t *testing.T, s *harness.Server) map[string]bool {
	t.Helper()
	c, err := trunkline.Dial(t.Context(), s.Client)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	r, err := c.NewConsumer(t.Context(), []string{"t@earliest"}, trunkline.UntilLatest())
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	there := map[string]bool{}
	for rec, err := range r.Records(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		if there[string(rec.Value)] {
			t.Errorf("%q is there twice, the second time at %d/%d", rec.Value, rec.Partition, rec.Offset)
		}
		there[string(rec.Value)] = true
	}
	return there
}

// When the partitioner plugin is killed, pending records must wait for its next process instead of failing or being
// retried.
func TestAProducerOutlivesItsTopicsPartitioner(t *testing.T) {
	s := harness.Start(t)
	ask(t, s.Dial(), "TOPIC CREATE t partitions=5 partitioner=jump", "+OK t")
	c, err := trunkline.Dial(t.Context(), s.Client, trunkline.WithHooks(trunkline.Hooks{Retried: func(r trunkline.Retried) {
		t.Errorf("sent again after %v", r.Err)
	}}))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	p, err := c.NewProducer(trunkline.WithBufferBytes(1 << 20))
	if err != nil {
		t.Fatal(err)
	}
	var acked atomic.Int64
	var stop atomic.Bool
	produced := [3]int{}
	var wg sync.WaitGroup
	for n := range produced {
		wg.Go(func() {
			for ; !stop.Load(); produced[n]++ {
				m := &trunkline.Message{Key: fmt.Appendf(nil, "k%d", produced[n]%100), Value: fmt.Appendf(nil, "%d of %d", produced[n], n)}
				err := p.Produce(t.Context(), "t", m, func(_ trunkline.Ack, err error) {
					if err != nil {
						t.Errorf("a record is given up: %v", err)
					}
					acked.Add(1)
				})
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	for range 3 {
		sent, pid := acked.Load(), s.Plugin("partitioner", "jump")
		harness.Eventually(t, "records are acknowledged", func() bool { return acked.Load() > sent+100 })
		s.KillPlugin("partitioner", "jump", syscall.SIGKILL)
		harness.Eventually(t, "it runs again", func() bool {
			now := info(t, s.Dial(), "partitioner/jump")
			return now.State == "ready" && now.PID != pid
		})
	}
	stop.Store(true)
	wg.Wait()
	if err := p.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	sum := int64(0)
	for _, n := range produced {
		sum += int64(n)
	}
	there := published(t, s)
	if acked.Load() != sum || int64(len(there)) != sum {
		t.Errorf("%d produced, %d acknowledged, %d there", sum, acked.Load(), len(there))
	}
}

var acknowledgedLines = regexp.MustCompile(`(?m)^(\d+) of \d+ records acknowledged`)

func TestPublishedLinesOutliveTheirPartitioner(t *testing.T) {
	s := harness.Start(t)
	ask(t, s.Dial(), "TOPIC CREATE t partitions=5 partitioner=jump", "+OK t")
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, harness.Binary("trunkline"), "-s", s.Client, "pub", "t", "--lines", "--key-delimiter", ":")
	var said bytes.Buffer
	cmd.Stderr = &said
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var feeder sync.WaitGroup
	killed, lines := make(chan struct{}), 0
	feeder.Go(func() {
		defer func() { _ = in.Close() }()
		for more := -1; more != 0; lines++ {
			if _, err := io.WriteString(in, fmt.Sprintf("k%d:%d\n", lines%100, lines)); err != nil {
				return
			}
			select {
			case <-killed:
				killed, more = nil, 1000
			default:
				more = max(more-1, -1)
			}
		}
	})
	harness.Eventually(t, "lines are there", func() bool { return len(published(t, s)) > 10 })
	s.KillPlugin("partitioner", "jump", syscall.SIGKILL)
	close(killed)
	err = cmd.Wait()
	feeder.Wait()
	told := acknowledgedLines.FindStringSubmatch(said.String())
	if err != nil || told == nil || told[1] != strconv.Itoa(lines) {
		t.Fatalf("%d lines: %v, it says %s", lines, err, said.String())
	}
	if n := len(published(t, s)); n != lines {
		t.Errorf("%d of %d lines are there", n, lines)
	}
}

// pipeline sends keyed records in one write, and returns their answers.
func pipeline(l *harness.Line, records int) (answers []string) {
	var text strings.Builder
	for i := range records {
		fmt.Fprintf(&text, "SEND t#u%d:cart %d\n", i%20, i)
	}
	l.Send(text.String())
	for range records {
		answers = append(answers, l.Read())
	}
	return answers
}

// wrapped returns a script that runs some commands and then the example prefix.
func wrapped(commands string) string {
	return "#!/bin/sh\n" + commands + "\nexec " + built("prefix") + "\n"
}

func TestPublishesWaitInOrderForAPartitionerThatStartsOrIsLate(t *testing.T) {
	t.Parallel()
	shelf := newShelf(t)
	shelf.putText("partitioner", "prefix", wrapped("sleep 0.3"), "")
	s := shelf.serve()
	ask(t, s.Dial(), "TOPIC CREATE t partitions=8 partitioner=prefix", "+OK t")
	for _, name := range []string{"pause", "kill", "restart"} {
		pid := info(t, s.Dial(), "partitioner/prefix").PID
		switch name {
		case "pause":
			if err := testenv.Signal(pid, syscall.SIGSTOP); err != nil {
				t.Fatal(err)
			}
			time.AfterFunc(400*time.Millisecond, func() { _ = syscall.Kill(pid, syscall.SIGCONT) })
		case "kill":
			if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
				t.Fatal(err)
			}
		default:
			s.Term()
			s.Restart()
		}
		last := map[string]int{}
		for i, got := range pipeline(s.Dial(), 1000) {
			_, at, _ := strings.Cut(strings.TrimSuffix(got, " disk"), "@")
			offset, err := strconv.Atoi(at)
			if before, seen := last[where(got)]; err != nil || seen && offset != before+1 {
				t.Fatalf("%s: record %d: %q after offset %d", name, i, got, before)
			}
			last[where(got)] = offset
		}
	}
}

func TestPublishesFailOnPartitionerStartErrorOrTimeout(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ commands, timeout, says string }{
		"fails":          {"exit 7", "1h", "exit status 7"},
		"never finishes": {"exec sleep 3600", "500ms", "did not answer in time"},
	} {
		t.Run(name, func(t *testing.T) {
			shelf, broken := newShelf(t), filepath.Join(t.TempDir(), "broken")
			shelf.rest = "limits: {publish_timeout: " + c.timeout + "}\n"
			shelf.putText("partitioner", "prefix", wrapped("[ -e "+broken+" ] && "+c.commands), "")
			s := shelf.serve()
			l := s.Dial()
			ask(t, l, "TOPIC CREATE t partitions=8 partitioner=prefix", "+OK t")
			pid := info(t, l, "partitioner/prefix").PID
			if err := errors.Join(os.WriteFile(broken, nil, 0o600), syscall.Kill(pid, syscall.SIGKILL)); err != nil {
				t.Fatal(err)
			}
			harness.Eventually(t, "it has ended", func() bool { return info(t, l, "partitioner/prefix").PID != pid })
			answers := pipeline(l, 600)
			if slices.ContainsFunc(answers, func(got string) bool { return !strings.HasPrefix(got, "-ERR PARTITIONER_UNAVAILABLE ") }) ||
				!strings.Contains(answers[0], c.says) {
				t.Errorf("the answers are %q to %q", answers[0], answers[len(answers)-1])
			}
			if n := len(published(t, s)); n > 0 {
				t.Errorf("%d refused records are there", n)
			}
		})
	}
}

// A broker that has lost the topic's configuration, for example with its disk, has only the one in its file.
func TestKeyPlacementSurvivesRestartWithoutTheAcceptedConfiguration(t *testing.T) {
	t.Parallel()
	shelf := newShelf(t)
	e := shelf.put("partitioner", "prefix", built("prefix"), `{separator: ":"}`)
	s := shelf.serve()
	l := s.Dial()
	ask(t, l, "TOPIC CREATE t partitions=8 partitioner=prefix", "+OK t")
	first := pipeline(l, 20)
	ask(t, l, "TOPIC ALTER t partitioner=prefix", "+OK t") // a new version of the plan, with the same sample
	restart := func(config string) {
		e.config = config
		shelf.save()
		s.Term()
		if err := os.RemoveAll(filepath.Join(s.Data, "partitioners.json")); err != nil {
			t.Fatal(err)
		}
		s.Restart()
		l = s.Dial()
	}
	restart("{separator: /}")
	wantRefusal(t, l.Ask("SEND t#plain x"), "PARTITIONER_UNAVAILABLE", "would move keys", "restore file and configuration", "accept_reorder=true")
	wantDoctor(t, s, "partitioner/prefix places no keys of topic t")
	send(t, l, "SEND t/0 x")
	restart(`{separator: ":"}`)
	if got := send(t, l, "SEND t#u0:cart x"); where(got) != where(first[0]) {
		t.Errorf("%q after %q", got, first[0])
	}
	restart("{separator: /}")
	ask(t, l, "TOPIC ALTER t accept_reorder=true", "+OK t")
	send(t, l, "SEND t#u0:cart x")
	wantDoctor(t, s, "")
}

func wantRefusal(t *testing.T, got, code string, words ...string) {
	t.Helper()
	if !strings.HasPrefix(got, "-ERR "+code+" ") || slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(got, word) }) {
		t.Errorf("got %q, want %s with %q", got, code, words)
	}
}

// wantDoctor waits until a line of doctor that is no success has a text. With "", none may name a plugin.
func wantDoctor(t *testing.T, s *harness.Server, text string) {
	t.Helper()
	var out string
	defer func() {
		if t.Failed() {
			t.Log(out)
		}
	}()
	harness.Eventually(t, fmt.Sprintf("doctor says %q", text), func() bool {
		out, _, _ = cli(t, s, "doctor")
		has := func(text string) bool {
			return slices.ContainsFunc(strings.Split(out, "\n"), func(line string) bool {
				return !strings.HasPrefix(line, "ok") && strings.Contains(line, text)
			})
		}
		if text == "" {
			return !has("partitioner/") && !has("storage/")
		}
		return has(text)
	})
}
