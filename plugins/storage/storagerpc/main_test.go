package storagerpc

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fake is a store that says what a test puts into it, and lends any file.
type fake struct {
	mu     sync.Mutex
	dir    string
	err    error
	opened storage.Opened
	lease  storage.Lease
	extent storage.Extent
	desc   storage.Description
	lends  bool
	noted  storage.Note
	asked  storage.OpenRequest
	hang   chan struct{}         // if set, calls wait for it even after their context ends
	steps  chan storage.Progress // if set, Open reports its values as progress until it is closed

	kept kept
}

// kept is what the fake answers as a Keeper, and what it was asked.
type kept struct {
	expire    storage.ExpireRequest
	trim      storage.TrimRequest
	truncate  storage.TruncateRequest
	topic     string
	start     record.Offset
	trimmed   storage.Trimmed
	truncated storage.Opened
	adoption  storage.Adoption
}

func (f *fake) Expire(_ context.Context, r storage.ExpireRequest) (record.Offset, error) {
	f.kept.expire = r
	return f.kept.start, f.enter()
}

func (f *fake) Trim(_ context.Context, r storage.TrimRequest) (storage.Trimmed, error) {
	f.kept.trim = r
	return f.kept.trimmed, f.enter()
}

func (f *fake) Truncate(_ context.Context, r storage.TruncateRequest) (storage.Opened, error) {
	f.kept.truncate = r
	o := f.kept.truncated
	o.Lease.File = f.file()
	return o, f.enter()
}

func (f *fake) Adoptable(_ context.Context, topic string) (storage.Adoption, error) {
	f.kept.topic = topic
	return f.kept.adoption, f.enter()
}

func (f *fake) Room(context.Context) error { return f.enter() }

func (f *fake) enter() error {
	f.mu.Lock()
	hang, err := f.hang, f.err
	f.mu.Unlock()
	if hang != nil {
		<-hang
	}
	return err
}

func (f *fake) file() storage.File {
	if !f.lends {
		return nil
	}
	file, err := os.CreateTemp(f.dir, "lent")
	if err != nil {
		panic(err)
	}
	return file
}

func (f *fake) Describe(context.Context) (storage.Description, error) {
	d := f.desc
	d.Canary = f.file()
	return d, f.enter()
}

func (f *fake) Open(ctx context.Context, r storage.OpenRequest) (storage.Opened, error) {
	if err := f.enter(); err != nil {
		return storage.Opened{}, err
	}
	if f.steps != nil {
		for p := range f.steps {
			storage.ReportProgress(ctx, p)
		}
	}
	f.asked = r
	o := f.opened
	o.Lease.File = f.file()
	return o, nil
}

func (f *fake) Roll(context.Context, storage.RollRequest) (storage.Lease, error) {
	l := f.lease
	l.File = f.file()
	return l, f.enter()
}

func (f *fake) Locate(context.Context, storage.LocateRequest) (storage.Extent, error) {
	e := f.extent
	e.File = f.file()
	return e, f.enter()
}

func (f *fake) Note(_ context.Context, n storage.Note) error {
	f.noted = n
	return f.enter()
}

func (f *fake) Close(context.Context, storage.CloseRequest) error { return f.enter() }

func (f *fake) Delete(context.Context, storage.Partition) error { return f.enter() }

// connect puts a client before impl. The plugin's end of the socket comes along, for what a plugin must not do.
func connect(t *testing.T, impl storage.Plugin) (*client, *Socket) {
	t.Helper()
	core, child, err := SocketPair()
	if err != nil {
		t.Fatal(err)
	}
	fd, err := unix.Dup(int(child.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	plugin, err := SocketFromFd(fd)
	if err := errors.Join(err, child.Close()); err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "tl")
	if err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("unix", filepath.Join(dir, "s"))
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	Register(server, impl, plugin)
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) })
	conn, err := grpc.NewClient("unix:"+listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		server.Stop()
		serving.Wait()
		if err := errors.Join(conn.Close(), plugin.Close(), core.Close(), core.Close(), os.RemoveAll(dir)); err != nil {
			t.Error(err)
		}
	})
	c, ok := NewClient(conn, core).(*client)
	if !ok {
		t.Fatal("NewClient returned something else")
	}
	return c, plugin
}

func part() storage.Partition {
	return storage.Partition{Topic: "orders", TopicID: strings.Repeat("0f", 16), ID: 2}
}

func recoverRequest() storage.OpenRequest {
	return storage.OpenRequest{Partition: part(), Instance: "a", Epoch: 4, SegmentBytes: 9, Ceiling: -1}
}

func openDescriptors(t *testing.T) int {
	t.Helper()
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Fatal(err)
	}
	return len(entries)
}
