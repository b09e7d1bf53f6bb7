package membucket

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"errors"
	"io"

	"github.com/trunkline-mq/trunkline/plugins/objects"
)

// Op is the kind of a call.
type Op string

// The kinds of calls.
const (
	Put    Op = "put"
	Get    Op = "get"
	List   Op = "list"
	Delete Op = "delete"
)

// Call describes a call to a Hook.
type Call struct {
	Op     Op
	Key    string // for List, the prefix
	Broker int    // 0: the caller uses the Bucket itself
}

// Hook takes the place of a call, and returns its error. apply carries the call out. The hook may call it at once,
// never, or later from any goroutine, also after ctx has ended.
type Hook func(ctx context.Context, call Call, apply func() error) error

// Link is the network between a client and the bucket.
type Link interface {
	Send(ctx context.Context, request []byte) error
	Receive(ctx context.Context) error
}

// Connect returns the client of a broker. Each request passes link as "OP KEY". link may be nil.
func (b *Bucket) Connect(broker int, link Link) objects.Store { return &client{b, broker, link} }

type client struct {
	bucket *Bucket
	broker int
	link   Link
}

// call runs effectLocked as the link and the hook allow.
func call[T any](ctx context.Context, c *client, request Call, effectLocked func() (T, error)) (none T, err error) {
	request.Broker = c.broker
	if c.link != nil {
		err = c.link.Send(ctx, []byte(string(request.Op)+" "+request.Key))
	}
	if err := cmp.Or(err, ctx.Err()); err != nil {
		return none, err
	}
	b := c.bucket
	var result T // guarded by b.mu
	apply := func() (err error) {
		b.mu.Lock()
		defer b.mu.Unlock()
		result, err = effectLocked()
		return err
	}
	if hook := b.admit(request.Op); hook != nil {
		err = hook(ctx, request, apply)
	} else {
		err = apply()
	}
	if c.link != nil {
		err = cmp.Or(c.link.Receive(ctx), err)
	}
	if err != nil {
		return none, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return result, nil
}

// admit counts a request, and returns the hook for it.
func (b *Bucket) admit(op Op) Hook {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch op {
	case Put:
		b.counts.Puts++
	case Get:
		b.counts.Gets++
	case List:
		b.counts.Lists++
	case Delete:
		b.counts.Deletes++
	}
	return b.hook
}

func (c *client) Put(ctx context.Context, upload objects.Upload) (objects.Version, error) {
	if err := upload.Check(); err != nil {
		return "", err
	}
	data := make([]byte, upload.Size)
	if _, err := io.ReadFull(upload.Body, data); err != nil {
		return "", err
	}
	if md5.Sum(data) != upload.MD5 {
		return "", errors.New("the body has another MD5 sum")
	}
	version := versionOf(upload.MD5)
	_, err := call(ctx, c, Call{Op: Put, Key: upload.Key}, func() (any, error) {
		if !upload.If.Holds(c.bucket.objects[upload.Key].Version) {
			return nil, objects.ErrConflict
		}
		c.bucket.counts.PutBytes += upload.Size
		c.bucket.writeLocked(upload.Key, data, version)
		return nil, nil
	})
	if err != nil {
		return "", err
	}
	return version, nil
}

func (c *client) Get(ctx context.Context, key string, from, length int64) (io.ReadCloser, objects.Info, error) {
	if err := objects.CheckGet(key, from, length); err != nil {
		return nil, objects.Info{}, err
	}
	found, err := call(ctx, c, Call{Op: Get, Key: key}, func() (object, error) {
		found, ok := c.bucket.objects[key]
		if !ok {
			return found, objects.ErrMissing
		}
		c.bucket.counts.GetBytes += found.BodySize(from, length)
		return found, nil
	})
	if err != nil {
		return nil, objects.Info{}, err
	}
	data := found.data[min(from, found.Size):][:found.BodySize(from, length)]
	return io.NopCloser(body{bytes.NewReader(data), ctx.Err}), found.Info, nil
}

// body fails after the end of its request's context, as that of a real store does.
type body struct {
	data  io.Reader
	ended func() error
}

func (b body) Read(p []byte) (int, error) {
	if err := b.ended(); err != nil {
		return 0, err
	}
	return b.data.Read(p)
}

// List leaves the versions empty, as the contract allows.
func (c *client) List(ctx context.Context, prefix, after string, limit int) ([]objects.Info, error) {
	if err := objects.CheckList(prefix, limit); err != nil {
		return nil, err
	}
	return call(ctx, c, Call{Op: List, Key: prefix}, func() (page []objects.Info, _ error) {
		keys := c.bucket.keysLocked(prefix, after)
		for _, key := range keys[:min(limit, len(keys))] {
			info := c.bucket.objects[key].Info
			info.Version = ""
			page = append(page, info)
		}
		return page, nil
	})
}

func (c *client) Delete(ctx context.Context, key string) error {
	if err := objects.CheckKey(key); err != nil {
		return err
	}
	_, err := call(ctx, c, Call{Op: Delete, Key: key}, func() (any, error) {
		delete(c.bucket.objects, key)
		return nil, nil
	})
	return err
}
