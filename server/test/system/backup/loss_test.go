package backup

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// After a crash has truncated a log, new records reuse offsets that the groups have already committed. The groups must
// still have these records to read after a backup and a restore.
func TestGroupsDoNotSkipRecordsThatReplaceLostOnes(t *testing.T) {
	t.Parallel()
	source, to, dir := harness.Start(t), connect(t, harness.Start(t).Client), t.TempDir()
	from, groups := connect(t, source.Client), []string{"g", "t:q"}
	from.run("set -e; trunkline topic create t --set sync=never; trunkline pub t kept; trunkline pub t lost --count 9; trunkline group create g; "+
		"trunkline group create t:q --set share=records --set ack=explicit; trunkline group seek g t@latest; trunkline group seek t:q t@latest", 0)
	source.Kill()
	segment := filepath.Join(source.Data, "logs", "t-0", "00000000000000000000.log")
	text, err := os.ReadFile(segment)
	must(t, err)
	must(t, os.Truncate(segment, int64(record.Batch(text).Size())))
	source.Restart()
	connect(t, source.Client).run("trunkline pub t new --count 20 && trunkline backup "+dir, 0)
	to.run("trunkline restore "+dir, 0)
	for _, name := range groups {
		lag, err := to.GroupLag(patient(t), name)
		if must(t, err); lag.Lag != 20 {
			t.Errorf("%s has %+v, want all 20 new records", name, lag.Partitions)
		}
	}
}

// beforeFirst returns the address of a proxy. When a client first sends a verb, it calls do and ends all connections.
func beforeFirst(t *testing.T, server, verb string, do func()) string {
	return intercept(t, server, verb, func() bool { do(); return true })
}

// intercept is like beforeFirst, but the connections end only if do returns true.
func intercept(t *testing.T, server, verb string, do func() bool) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	var once sync.Once
	var copies sync.WaitGroup
	var open sync.Map
	cut := func() { open.Range(func(c, _ any) bool { _ = c.(net.Conn).Close(); return true }) }
	t.Cleanup(func() { _ = l.Close(); cut(); copies.Wait() })
	copies.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			upstream, err := net.Dial("tcp", server)
			if err != nil {
				continue
			}
			open.Store(client, nil)
			copies.Go(func() { _, _ = io.Copy(client, upstream); _ = client.Close() })
			copies.Go(func() {
				defer upstream.Close()
				for buf := make([]byte, 4<<10); ; {
					n, err := client.Read(buf)
					if strings.Contains(string(buf[:n]), verb) {
						once.Do(func() {
							if do() {
								cut()
								err = net.ErrClosed
							}
						})
					}
					if err != nil {
						return
					}
					_, _ = upstream.Write(buf[:n])
				}
			})
		}
	})
	return l.Addr().String()
}

func TestFirstRunReportsConcurrentDeletions(t *testing.T) {
	for name, verb := range map[string]string{"between two attempts": "METADATA", "while it reads": "FETCH"} {
		t.Run(name, func(t *testing.T) {
			from, to, dir := pair(t)
			from.run("trunkline pub a x --count 100 && trunkline topic trim a/0@10 --yes", 0)
			proxy := beforeFirst(t, from.url, verb, func() {
				if _, err := from.TrimTopic(patient(t), "a/0@40"); err != nil {
					t.Error(err)
				}
				if verb == "METADATA" { // a deleted topic ends the attempt
					_ = from.DeleteTopic(patient(t), "gone")
				}
			})
			from.run("trunkline pub gone x", 0)
			if sum := from.summary("trunkline backup " + dir + " -s " + proxy); fmt.Sprint(sum.Missed) != "[{10 40}]" {
				t.Errorf("got %+v", sum)
			}
			to.run("trunkline restore "+dir, 0)
			to.equals(from, "a")
		})
	}
}

func TestRestoreReportsALowerMinInSync(t *testing.T) {
	from, to, dir := pair(t)
	from.run("trunkline pub a x && trunkline backup "+dir, 0)
	to.run("trunkline restore "+dir+" --set min.insync=2", 0, "topic a has replicas=1 and min.insync=1 here")
}
