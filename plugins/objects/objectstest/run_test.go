package objectstest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/iotest"

	"go.uber.org/goleak"
	"google.golang.org/grpc"

	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/plugins/internal/fixture"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/objects/dir"
	"github.com/trunkline-mq/trunkline/plugins/objects/objectsrpc"
	"github.com/trunkline-mq/trunkline/plugins/objects/s3"
	"github.com/trunkline-mq/trunkline/plugins/sdk"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == "plugin" {
		sdk.Serve(sdk.Plugin{Kind: sdk.KindObjects, Name: "tested", Version: "1", Objects: openStore(os.Args[2])})
	}
	goleak.VerifyTestMain(m)
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// openStore opens a directory, or the URL of a mock.
func openStore(place string) objects.Store {
	if strings.HasPrefix(place, "http") {
		return must(s3.New(s3.Options{Endpoint: place, Bucket: "logs", Prefix: "p", AccessKey: "a", SecretKey: "s"}))
	}
	return must(dir.New(place))
}

func throughPipe(t testing.TB, store objects.Store) objects.Store {
	server := grpc.NewServer(grpc.WaitForHandlers(true))
	objectsrpc.Register(server, store)
	c := must(objectsrpc.NewClient(fixture.Pipe(t, server), fixture.RunDir(t)))
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func startProcess(t testing.TB, place string) (objects.Store, *host.Instance) {
	first := make(chan *host.Instance, 1)
	fixture.Supervise(t, host.New(host.Spec{
		Kind: sdk.KindObjects, Name: "tested", RunDir: fixture.RunDir(t), Command: []string{"/proc/self/exe", "plugin", place},
		OnUp: func(_ context.Context, inst *host.Instance) error {
			first <- inst
			return nil
		},
	}, host.Options{Logger: slog.New(slog.DiscardHandler), BreakerCrashes: 1}))
	inst := <-first
	c := must(objectsrpc.NewClient(inst.Conn(), inst.SocketDir()))
	t.Cleanup(func() { _ = c.Close() })
	return c, inst
}

var ways = map[string]func(t testing.TB, place string) objects.Store{
	"directly": func(_ testing.TB, place string) objects.Store { return openStore(place) },
	"pipe":     func(t testing.TB, place string) objects.Store { return throughPipe(t, openStore(place)) },
	"process": func(t testing.TB, place string) objects.Store {
		store, _ := startProcess(t, place)
		return store
	},
}

var places = map[string]func(testing.TB) string{dir.Name: testing.TB.TempDir, s3.Name: startMock}

func TestConformance(t *testing.T) {
	for name, newPlace := range places {
		for way, open := range ways {
			t.Run(name+"/"+way, func(t *testing.T) {
				place := newPlace(t)
				Run(t, func(TB) objects.Store { return open(t, place) })
			})
		}
	}
}

// defective breaks one rule of the contract.
type defective struct {
	objects.Store
	defect string
}

func (d defective) Put(ctx context.Context, u objects.Upload) (objects.Version, error) {
	switch d.defect {
	case "ignores absent":
		u.If.Absent = false
	case "ignores versions":
		u.If.Version = ""
	case "refuses conditions":
		if u.If != always {
			return "", objects.ErrConflict
		}
	case "denies":
		return "", fmt.Errorf("%w: wrong key", objects.ErrDenied)
	case "no version":
		return "", nil
	}
	return d.Store.Put(ctx, u)
}

func (d defective) Get(ctx context.Context, key string, from, length int64) (io.ReadCloser, objects.Info, error) {
	body, info, err := d.Store.Get(ctx, key, from, length)
	switch d.defect {
	case "short body":
		info.Size++
	case "no version":
		info.Version = ""
	}
	return body, info, err
}

func (d defective) List(ctx context.Context, prefix, after string, limit int) ([]objects.Info, error) {
	return d.Store.List(ctx, "", "", objects.ListMax)
}

func TestProbeNamesTheDefectAndLeavesNothing(t *testing.T) {
	for defect, want := range map[string]error{
		"ignores absent": objects.ErrUnconditional, "ignores versions": objects.ErrUnconditional,
		"refuses conditions": objects.ErrUnconditional, "denies": objects.ErrDenied, "no version": objectsrpc.ErrBadAnswer,
	} {
		store := openStore(t.TempDir())
		err := objects.Probe(t.Context(), throughPipe(t, defective{store, defect}), "probes/1")
		if left := must(store.List(t.Context(), "", "", 1)); !errors.Is(err, want) || len(left) > 0 {
			t.Errorf("%s: %v, %v", defect, err, left)
		}
	}
}

func TestClientRefusesWrongAnswers(t *testing.T) {
	ctx, store := t.Context(), openStore(t.TempDir())
	for _, key := range []string{"a", "b"} {
		must(store.Put(ctx, objects.NewUpload(key, random(8), always)))
	}
	c := throughPipe(t, defective{store, "no version"})
	var errs [4]error
	_, _, errs[0] = c.Get(ctx, "a", 0, 1)
	_, errs[1] = c.List(ctx, "a", "", 9)
	_, errs[2] = c.List(ctx, "", "a", 9)
	_, errs[3] = c.List(ctx, "", "", 1)
	for i, err := range errs {
		if !errors.Is(err, objectsrpc.ErrBadAnswer) {
			t.Errorf("call %d: %v", i, err)
		}
	}
	short := trial{store: throughPipe(t, defective{store, "short body"}), key: "a"}
	if _, _, err := short.read(ctx, 0, objects.ToEnd); !errors.Is(err, objectsrpc.ErrPlugin) {
		t.Errorf("a short body: %v", err)
	}
}

func TestPutReturnsTheErrorOfItsBody(t *testing.T) {
	upload := objects.Upload{Key: "a", Size: 1, Body: iotest.ErrReader(os.ErrClosed)}
	if _, err := throughPipe(t, openStore(t.TempDir())).Put(t.Context(), upload); !errors.Is(err, os.ErrClosed) {
		t.Error(err)
	}
}

func TestBodyFailsWithItsContextOrProcess(t *testing.T) {
	store, inst := startProcess(t, t.TempDir())
	must(store.Put(t.Context(), objects.NewUpload("a", make([]byte, 2*largeBytes), always)))
	for _, want := range []error{context.Canceled, objectsrpc.ErrUnavailable} {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		body, _, err := store.Get(ctx, "a", 0, objects.ToEnd)
		if err != nil {
			t.Fatal(err)
		}
		if errors.Is(want, context.Canceled) {
			cancel()
		} else {
			inst.Kill(errors.New("the test kills it"))
			<-inst.Done()
		}
		if _, err := io.Copy(io.Discard, body); !errors.Is(err, want) {
			t.Errorf("%v, want %v", err, want)
		}
	}
}
