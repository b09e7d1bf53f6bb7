package plugintest

import (
	"context"
	"crypto/rand"
	"errors"
	"io"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/objects/objectsrpc"
	"github.com/trunkline-mq/trunkline/plugins/objects/objectstest"
)

func (b *bench) objectsCases() (all []testCase) {
	for _, c := range objectstest.Cases() {
		all = append(all, testCase{name: c.Name, test: func(t *tester) {
			dir, unique := t.TempDir(), b.unique()
			c.Run(t, func(objectstest.TB) objects.Store { return b.startAs(t, dir, unique).objects(t) })
		}})
	}
	return append(all, testCase{name: "killed in the middle of an upload it keeps the old object", test: b.testKilledUpload})
}

func (p *process) objects(t *tester) objects.Store {
	c, err := objectsrpc.NewClient(p.inst.Conn(), p.inst.SocketDir())
	if err != nil {
		t.Fatalf("%v", err)
	}
	t.Cleanup(func() { _ = c.Close() }) // its directory is removed next
	return c
}

// killer is a part of a body that kills a process.
type killer struct{ process *process }

func (k killer) Read([]byte) (int, error) {
	k.process.kill()
	return 0, io.EOF
}

func (b *bench) testKilledUpload(t *tester) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
	defer cancel()
	dir, unique := t.TempDir(), b.unique()
	key := objects.ProbePrefix + "test-" + rand.Text()
	first := b.startAs(t, dir, unique)
	store := first.objects(t)
	version, err := store.Put(ctx, objects.NewUpload(key, []byte("old"), objects.Condition{}))
	if err != nil {
		t.Fatalf("%v", err)
	}
	unchanged := objects.Condition{Version: version}
	upload := objects.NewUpload(key, make([]byte, 4<<20), unchanged)
	upload.Body = io.MultiReader(io.LimitReader(upload.Body, 3<<20), killer{first}, upload.Body)
	if _, err := store.Put(ctx, upload); err == nil {
		t.Errorf("Put must not succeed before it has the whole body")
	}
	store = b.startAs(t, dir, unique).objects(t)
	_, err = store.Put(ctx, objects.NewUpload(key, []byte("new"), unchanged))
	if err := errors.Join(err, store.Delete(ctx, key)); err != nil {
		t.Errorf("the next process must find the old version, and be able to replace it; got %v", err)
	}
}
