package combined

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

const natsAddress = "127.77.1.1:4222" // in the simulated network

// natsServer is the other side of the bridges. For a topic T, it has the streams IN_T and OUT_T.
type natsServer struct {
	server    *server.Server
	listener  net.Listener
	tasks     sync.WaitGroup
	isCut     atomic.Bool // what bridges send is lost
	isBridged bool        // the brokers have their bridges

	mu    sync.Mutex
	links []net.Conn // guarded by mu
}

func (w *world) startNATS() {
	s, err := server.NewServer(&server.Options{
		DontListen: true, NoLog: true, NoSigs: true,
		JetStream: true, StoreDir: w.t.TempDir(), JetStreamMaxMemory: 1 << 30, JetStreamMaxStore: 1 << 20,
	})
	if err != nil {
		w.t.Fatal(err)
	}
	s.Start()
	w.nats = &natsServer{server: s}
	w.nats.listen(w.cluster)
	for _, t := range w.topics {
		w.createAtNATS(t, "IN_"+t.firstName, t.prefix+">")
		w.createAtNATS(t, "OUT_"+t.firstName, "out."+t.firstName+".*")
	}
}

func (w *world) createAtNATS(t *topic, stream, subjects string) {
	config := object{"name": stream, "subjects": []string{subjects}, "storage": "memory", "duplicate_window": time.Hour}
	w.insist(t, "create a stream at NATS", func(c *call) error { return c.atNATS().api("STREAM.CREATE."+stream, config, nil) })
}

// listen moves the server's port into the network of a cluster.
func (n *natsServer) listen(c *testcluster.Cluster) {
	if n.listener != nil {
		_ = n.listener.Close()
	}
	listener := sim.Listen(c, natsAddress)
	n.listener = listener
	n.tasks.Go(func() { n.accept(listener) })
}

func (n *natsServer) accept(listener net.Listener) {
	for {
		near, err := listener.Accept()
		if err != nil {
			return
		}
		far, err := n.server.InProcessConn()
		if err != nil {
			_ = near.Close()
			return
		}
		n.mu.Lock()
		n.links = append(n.links, near)
		n.mu.Unlock()
		n.tasks.Go(func() {
			_, _ = io.Copy(near, far)
			_ = near.Close()
			_ = far.Close()
		})
		n.tasks.Go(func() {
			_, _ = io.Copy(lossyWriter{far, &n.isCut}, near)
			_ = far.Close()
		})
	}
}

type lossyWriter struct {
	io.Writer
	isCut *atomic.Bool
}

func (w lossyWriter) Write(data []byte) (int, error) {
	if w.isCut.Load() {
		return len(data), nil
	}
	return w.Writer.Write(data)
}

// cut drops what the bridges send, such as acknowledgements. Its end breaks their connections.
func (n *natsServer) cut() (end func()) {
	n.isCut.Store(true)
	return func() {
		n.closeLinks()
		n.isCut.Store(false)
	}
}

func (n *natsServer) closeLinks() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, link := range n.links {
		_ = link.Close()
	}
	n.links = nil
}

func (n *natsServer) close() {
	_ = n.listener.Close()
	n.closeLinks()
	n.server.Shutdown()
	n.server.WaitForShutdown()
	n.tasks.Wait()
}

// atNATS connects to the NATS server. No fault concerns this connection.
func (c *call) atNATS() *textConn {
	conn, err := c.nats.server.InProcessConn()
	if err != nil {
		return &textConn{err: err}
	}
	c.conns = append(c.conns, conn)
	return greetAsLibrary(conn, "")
}

func (w *world) startBridges() {
	w.bridges = "bridges:\n" + w.bridgeConfig("first", withImport, withExport) + w.bridgeConfig("second", 0, withSecondExport)
	w.configure()
	w.nats.isBridged = true
}

// bridgeConfig returns a bridge for the topics with certain parts, or "" if there are none.
func (w *world) bridgeConfig(name string, imported, exported parts) string {
	var imports, exports []string
	for _, t := range w.topics {
		if t.has(imported) {
			imports = append(imports, fmt.Sprintf("{stream: IN_%s, to: %s}", t.firstName, t.name))
		}
		if t.has(exported) {
			exports = append(exports, fmt.Sprintf("{topic: %s, subject: out.%s.%s, jetstream: true}", t.name, t.firstName, name))
		}
	}
	if len(imports)+len(exports) == 0 {
		return ""
	}
	return fmt.Sprintf("  - {name: %s, nats: \"nats://%s\", import: [%s], export: [%s]}\n",
		name, natsAddress, strings.Join(imports, ", "), strings.Join(exports, ", "))
}

// stopBridges stops all bridges, and discards what they have exported from some topics.
func (w *world) stopBridges(topics ...*topic) {
	w.bridges = ""
	w.configure()
	w.nats.isBridged = false
	pause(time.Second)
	for _, t := range topics {
		clear(t.exported)
		w.insist(t, "purge a stream at NATS", func(c *call) error { return c.atNATS().api("STREAM.PURGE.OUT_"+t.firstName, nil, nil) })
	}
}

func publishAtNATS(c *call, drafts []*draft) (int64, error) {
	d := drafts[0]
	return c.atNATS().publish(c.topic.prefix+c.key, textHeaders(d), d.Value)
}

// checkImport returns an error unless the bridge has acknowledged all messages.
func checkImport(c *call) error {
	var list struct {
		Consumers []struct {
			Waiting  int `json:"num_pending"`
			InFlight int `json:"num_ack_pending"`
			Pulls    int `json:"num_waiting"`
		}
	}
	if err := c.atNATS().api("CONSUMER.LIST.IN_"+c.topic.firstName, nil, &list); err != nil {
		return err
	}
	for _, consumer := range list.Consumers {
		if consumer.Waiting+consumer.InFlight == 0 && consumer.Pulls > 0 {
			return nil
		}
	}
	return fmt.Errorf("NATS has the consumers %+v", list.Consumers)
}

// readExports lets a finding name the bridges that have exported its record.
func readExports(c *call) error {
	for _, a := range readers {
		if !c.topic.has(a.parts & withBridges) {
			continue
		}
		if err := a.run(c); err != nil && !errors.Is(err, errNothingToDo) {
			return err
		}
	}
	return nil
}

// exporting returns the reader of what a bridge has exported.
func exporting(name, bridge string, p parts) *action {
	check := func(c *call) (missing []int, _ error) {
		records, err := c.atNATS().messages("OUT_"+c.topic.firstName, "out.*."+bridge, c.topic.exported[bridge])
		c.topic.exported[bridge] = records
		if err != nil {
			return nil, err
		}
		for i := range records {
			records[i].Subject = "" // that of the export
		}
		if len(records) == 0 {
			err = errNothingToDo
		}
		for _, log := range c.topic.logs {
			missing = append(missing, log.ReadExport(c.topic.recordsOf(log, records), name)...)
		}
		return missing, err
	}
	run := func(c *call) error {
		_, err := check(c)
		return err
	}
	return &action{name: name, run: run, finish: check, fits: allowsGroups, parts: p, companion: "export", rare: p == withSecondExport}
}
