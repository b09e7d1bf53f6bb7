package cluster

import (
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// migration is a cluster whose brokers are restarted with other settings while a client publishes.
type migration struct {
	*testing.T
	brokers []*harness.Server
	tls     map[*harness.Server]*tls.Config // of the brokers that require the handshake first
	acked   map[string]string               // values by address
	sent    int
}

func (m *migration) dial(b *harness.Server) *harness.Line {
	l := b.DialRaw()
	if config := m.tls[b]; config != nil {
		if err := l.StartTLS(config); err != nil {
			m.Fatal(err)
		}
	}
	l.Read()
	return l
}

// await repeats a request until its answer has a text n times.
func (m *migration) await(l *harness.Line, request, text string, n int) {
	m.Helper()
	testcluster.Await(m, request, func() error {
		answer := l.Ask(request)
		if strings.HasPrefix(answer, "DATA") {
			answer = l.Read()
		}
		if strings.Count(answer, text) < n {
			return fmt.Errorf("the answer is %s", answer)
		}
		return nil
	})
}

// publish sends a record to a partition, and reports whether it was acknowledged.
func (m *migration) publish(l *harness.Line, partition int) bool {
	m.sent++
	answer := strings.Fields(l.Ask(fmt.Sprintf("SEND t/%d %d", partition, m.sent)))
	if answer[0] == "+OK" {
		m.acked[answer[1]] = fmt.Sprint(m.sent)
	} else if !strings.HasPrefix(answer[1], "STORAGE_") && answer[1] != "TIMEOUT" { // these come with any change of a leader
		m.Errorf("a publish is answered %v", answer)
	}
	return answer[0] == "+OK"
}

// roll restarts each broker with more variables. After each restart, all links and relays must work.
func (m *migration) roll(config *tls.Config, env ...string) {
	for i, b := range m.brokers {
		witness := m.dial(m.brokers[(i+1)%len(m.brokers)])
		m.await(witness, fmt.Sprint("CLUSTER RESTART-CHECK ", i+1), `"safe":true`, 1)
		b.Setenv(env...)
		m.tls[b] = config
		restarted := make(chan error, 1)
		var restart sync.WaitGroup
		restart.Go(func() { b.Term(); restarted <- b.Launch() })
		m.Cleanup(restart.Wait)
		harness.Eventually(m, "the broker restarts", func() bool { m.publish(witness, m.sent%3); return len(restarted) > 0 })
		if err := <-restarted; err != nil {
			m.Fatal(err)
		}
		for _, through := range m.brokers {
			l := m.dial(through)
			m.await(l, "CLUSTER INFO", `"state":"running"`, len(m.brokers))
			m.await(l, "GROUP INFO g", `"g"`, 1)
			for partition := range 3 {
				harness.Eventually(m, "a publish succeeds", func() bool { return m.publish(l, partition) })
			}
			_ = l.Conn().Close() // a stop would wait for it
		}
		_ = witness.Conn().Close()
	}
}

func TestRunningClusterChangesToTLSAndAnotherSecret(t *testing.T) {
	t.Parallel()
	zk, ca, secret := zookeepertest.Start(t), testcert.NewCA(t), filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("the new secret of the cluster"), 0o600); err != nil {
		t.Fatal(err)
	}
	m := &migration{T: t, tls: map[*harness.Server]*tls.Config{}, acked: map[string]string{}}
	for range 3 {
		m.brokers = append(m.brokers, harness.Start(t, "--zookeeper", zk.Address, "--listen", harness.FreeAddress(t)))
	}
	scenario.AwaitConnected(t, m.brokers...)
	first := m.brokers[0]
	scenario.Ask(t, first, "TOPIC CREATE t partitions=3 replicas=3", "+OK")
	member := m.dial(first)
	m.await(member, "JOIN g t", "+OK", 1)
	_ = member.Conn().Close()
	scenario.Ask(t, first, `CONNECT {"relay":true}`, "-ERR NOT_ALLOWED")

	m.roll(nil, append(ca.Env(ca.Server(t)), "TRUNKLINE_TLS_ALLOW_PLAIN=true", "TRUNKLINE_TLS_HANDSHAKE_TIMEOUT=2m",
		"TRUNKLINE_CLUSTER_SECRET_FILE="+secret, "TRUNKLINE_CLUSTER_OLD_SECRET_FILE=metadata")...)
	m.roll(ca.Config(), "TRUNKLINE_TLS_ALLOW_PLAIN=false", "TRUNKLINE_TLS_HANDSHAKE_FIRST=true", "TRUNKLINE_CLUSTER_OLD_SECRET_FILE=")

	t.Logf("%d of %d publishes were acknowledged", len(m.acked), m.sent)
	l := m.dial(first)
	testcluster.Await(t, "all acknowledged records are read", func() error {
		for partition := range 3 {
			l.Send(fmt.Sprintf("GET t/%d@0 %d\n", partition, m.sent))
			for head := strings.Fields(l.Read()); head[0] == "MSG"; head = strings.Fields(l.Read()) {
				if m.acked[head[1]] == l.Read() {
					delete(m.acked, head[1])
				}
			}
		}
		if len(m.acked) > 0 {
			return fmt.Errorf("missing: %v", m.acked)
		}
		return nil
	})

	// Without INFO, the probe of a starting broker must still recognise the running one.
	if got, err := peer.Identify(first.DialRaw().Conn()); got.Broker != 1 {
		t.Errorf("the probe finds %+v, %v", got, err)
	}
}
