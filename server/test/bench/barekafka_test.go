package bench

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sys/unix"
)

const (
	bareJournalBytes    = 128 << 20
	bareRequestBytesMax = 2 << 20 // twice Java's max.request.size
)

// bareConfig describes a bare server, which shows the rate that a machine allows if each acknowledged batch is synced.
// It answers just enough of Kafka's protocol for the producers of one topic, and has no offsets, readers or recovery.
type bareConfig struct {
	Dir                      string
	Mode                     syncMode
	Partitions, JournalBytes int
}

func (c bareConfig) segmentPath(partition int) string {
	return filepath.Join(c.Dir, strconv.Itoa(partition))
}

// start runs the server in a process of its own, until tb ends.
func (c bareConfig) start(tb testing.TB) (address string, pid int) {
	text, err := json.Marshal(c)
	must(tb, err)
	return startPeerAs(tb, peerBareKafka+":"+string(text))
}

// supportedModes leaves out syncDirect if the file system of the temporary directory refuses it.
func supportedModes(tb testing.TB) []syncMode {
	file, err := os.OpenFile(filepath.Join(tb.TempDir(), "probe"), os.O_WRONLY|os.O_CREATE|unix.O_DIRECT, 0o600)
	if errors.Is(err, unix.EINVAL) {
		tb.Log("the file system refuses O_DIRECT, so the bare server runs without that mode")
		return []syncMode{syncFiles, syncJournal}
	}
	must(tb, err)
	must(tb, file.Close())
	return syncModes
}

func (m syncMode) contenderName() string { return "bare " + string(m) }

// bareContenders starts a bare server for each mode. All modes run in every round, because single rounds differ by more
// than the modes do.
func (l defaultLoad) bareContenders(tb testing.TB, d *driver, length time.Duration) (all []contender) {
	for _, mode := range supportedModes(tb) {
		c := bareConfig{tb.TempDir(), mode, l.partitions, bareJournalBytes}
		address, pid := c.start(tb)
		all = append(all, contender{processes{pid}, mode.contenderName(), func(_ int, timed func(func() reading)) {
			d.open(tb, l.producerSet(address, "t"))
			timed(func() reading { return d.sendFor(tb, length) })
			d.close(tb)
			for partition := range c.Partitions { // otherwise, the modes would double the disk space of a row
				must(tb, os.Truncate(c.segmentPath(partition), 0))
			}
		}})
	}
	return all
}

// serveBareKafka returns when standard input ends, or at the first error. The exit of the process ends its goroutines.
func serveBareKafka(config string) error {
	var c bareConfig
	if err := json.Unmarshal([]byte(config), &c); err != nil {
		return err
	}
	store, err := openBareStore(c)
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	fmt.Println(listener.Addr())
	ended := make(chan error)
	go func() {
		_, err := io.Copy(io.Discard, os.Stdin)
		ended <- err
	}()
	go func() { ended <- acceptBareConns(listener, store, ended) }()
	return <-ended
}

func acceptBareConns(listener net.Listener, store *bareStore, failures chan<- error) error {
	for {
		socket, err := listener.Accept()
		if err != nil {
			return err
		}
		go func() {
			conn := bareConn{socket: socket, store: store}
			err := conn.serve()
			_ = socket.Close()
			disconnected := errors.Is(err, io.EOF) || errors.Is(err, unix.ECONNRESET) || errors.Is(err, unix.EPIPE)
			if !disconnected {
				failures <- fmt.Errorf("bare server: %w", err)
			}
		}()
	}
}

type bareConn struct {
	socket    net.Conn
	store     *bareStore
	responses []byte // unsent until lastBatch is durable
	lastBatch int
}

// serve handles all requests that have arrived, makes them durable, and answers them, on one goroutine.
func (c *bareConn) serve() error {
	in := bufio.NewReaderSize(c.socket, 2*bareRequestBytesMax)
	for {
		head, err := in.Peek(4)
		if err != nil {
			return err
		}
		size := int(binary.BigEndian.Uint32(head))
		if size > bareRequestBytesMax {
			return fmt.Errorf("a request of %d bytes is too large", size)
		}
		frame, err := in.Peek(4 + size)
		if err != nil {
			return err
		}
		if err := c.handle(frame[4:]); err != nil {
			return err
		}
		_, _ = in.Discard(len(frame)) // these bytes are buffered
		if in.Buffered() > 0 {
			continue
		}
		if err := c.store.awaitDurable(c.lastBatch); err != nil {
			return err
		}
		if _, err := c.socket.Write(c.responses); err != nil {
			return err
		}
		c.responses = c.responses[:0]
	}
}

// bareVersions has the highest version of each request that the bare server answers.
var bareVersions = map[kmsg.Key]int16{kmsg.Produce: 9, kmsg.Metadata: 9, kmsg.ApiVersions: 4, kmsg.InitProducerID: 4}

// handle executes a request, and queues its response.
func (c *bareConn) handle(frame []byte) error {
	header := kbin.Reader{Src: frame}
	key := kmsg.Key(header.Int16())
	if _, ok := bareVersions[key]; !ok {
		return fmt.Errorf("request %d is not supported", key)
	}
	request := key.Request()
	request.SetVersion(header.Int16())
	correlation := header.Int32()
	header.NullableString() // the client's id
	if request.IsFlexible() {
		kmsg.SkipTags(&header)
	}
	if err := errors.Join(header.Complete(), request.ReadFrom(header.Src)); err != nil {
		return fmt.Errorf("decode %s: %w", key.Name(), err)
	}
	response, err := c.respond(request)
	if err != nil {
		return err
	}
	start := len(c.responses)
	out := kbin.AppendInt32(c.responses, 0) // room for the size
	out = kbin.AppendInt32(out, correlation)
	if request.IsFlexible() && key != kmsg.ApiVersions {
		out = append(out, 0) // no tagged fields
	}
	c.responses = response.AppendTo(out)
	binary.BigEndian.PutUint32(c.responses[start:], uint32(len(c.responses)-start-4))
	return nil
}

func (c *bareConn) respond(request kmsg.Request) (response kmsg.Response, err error) {
	response = request.ResponseKind()
	switch r := response.(type) {
	case *kmsg.ApiVersionsResponse:
		for key, version := range bareVersions {
			r.ApiKeys = append(r.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: key.Int16(), MaxVersion: version})
		}
	case *kmsg.InitProducerIDResponse:
		r.ProducerID = 1 // producers can share it, because sequence numbers are not checked
	case *kmsg.MetadataResponse:
		c.handleMetadata(request.(*kmsg.MetadataRequest), r)
	case *kmsg.ProduceResponse:
		err = c.handleProduce(request.(*kmsg.ProduceRequest), r)
	}
	return response, err
}

func (c *bareConn) handleMetadata(request *kmsg.MetadataRequest, response *kmsg.MetadataResponse) {
	address := c.socket.LocalAddr().(*net.TCPAddr)
	response.Brokers = []kmsg.MetadataResponseBroker{{Host: address.IP.String(), Port: int32(address.Port)}}
	replicas := []int32{0}
	for _, t := range request.Topics {
		topic := kmsg.MetadataResponseTopic{Topic: t.Topic}
		for p := range int32(len(c.store.segments)) {
			topic.Partitions = append(topic.Partitions, kmsg.MetadataResponseTopicPartition{Partition: p, Replicas: replicas, ISR: replicas})
		}
		response.Topics = append(response.Topics, topic)
	}
}

func (c *bareConn) handleProduce(request *kmsg.ProduceRequest, response *kmsg.ProduceResponse) (err error) {
	for _, t := range request.Topics {
		topic := kmsg.ProduceResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			if p.Partition < 0 || int(p.Partition) >= len(c.store.segments) {
				return fmt.Errorf("partition %d does not exist", p.Partition)
			}
			if !hasValidChecksum(p.Records) {
				return fmt.Errorf("a batch for partition %d has a wrong checksum", p.Partition)
			}
			c.lastBatch, err = c.store.write(p.Partition, p.Records)
			if err != nil {
				return err
			}
			stored := kmsg.NewProduceResponseTopicPartition()
			stored.Partition = p.Partition
			topic.Partitions = append(topic.Partitions, stored)
		}
		response.Topics = append(response.Topics, topic)
	}
	return nil
}

func hasValidChecksum(batch []byte) bool {
	const checksumAt, coveredFrom = 17, 21
	return len(batch) > coveredFrom && crc32.Checksum(batch[coveredFrom:], castagnoli) == binary.BigEndian.Uint32(batch[checksumAt:])
}

func TestBareServerStoresAcknowledgedRecords(t *testing.T) {
	const producers, records = 4, 6 // enough commits to reuse a half of the journal
	value := []byte("a value to look for")
	for _, mode := range supportedModes(t) {
		t.Run(string(mode), func(t *testing.T) {
			c := bareConfig{t.TempDir(), mode, 2, 4 * bareBlockBytes}
			address, _ := c.start(t)
			ctx, _ := limited(t, 0)
			var all sync.WaitGroup
			for range producers {
				client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.RecordPartitioner(kgo.ManualPartitioner()),
					kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()))
				must(t, err)
				t.Cleanup(client.Close)
				all.Go(func() {
					for n := range int32(records) {
						if err := client.ProduceSync(ctx, &kgo.Record{Topic: "t", Partition: n % 2, Value: value}).FirstErr(); err != nil {
							t.Error(err)
						}
					}
				})
			}
			all.Wait()
			for partition := range c.Partitions {
				segment, err := os.ReadFile(c.segmentPath(partition))
				if n := bytes.Count(segment, value); n != producers*records/2 {
					t.Errorf("partition %d has %d records: %v", partition, n, err)
				}
			}
			journal, err := os.ReadFile(filepath.Join(c.Dir, "journal"))
			if mode != syncFiles && (len(journal) != c.JournalBytes || !bytes.Contains(journal[c.JournalBytes/2:], value)) {
				t.Errorf("the journal has %d bytes and %d records: %v", len(journal), bytes.Count(journal, value), err)
			}
		})
	}
}

func TestBareStoreCommitsAllPendingBatchesAtOnce(t *testing.T) {
	s, err := openBareStore(bareConfig{t.TempDir(), syncJournal, 1, 4 * bareBlockBytes})
	must(t, err)
	write := func() int {
		number, err := s.write(0, []byte("batch"))
		must(t, err)
		return number
	}
	first := write()
	second := write()
	must(t, s.awaitDurable(first))
	must(t, s.journal.file.Close()) // any further commit fails
	must(t, s.awaitDurable(second))
	if s.awaitDurable(write()) == nil {
		t.Error("a batch counts as durable after its commit failed")
	}
}
