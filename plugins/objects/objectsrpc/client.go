// Package objectsrpc carries the contract of object stores to another process. Client is an objects.Store, and Register
// serves one. Errors keep their identity, and answers are checked before use. The callers set the deadlines.
//
// Calls use gRPC. Each body has its own connection to a Unix socket, so it is read straight into the caller's buffer, and
// a stalled one holds only the kernel's buffer and one of the plugin.
package objectsrpc

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/objects/internal/body"
	objectspb "github.com/trunkline-mq/trunkline/protocol/pluginpb/objects/v1"
)

const versionBytesMax = 1 << 10

// Client calls a plugin. It is safe for concurrent use.
type Client struct {
	rpc       objectspb.ObjectsClient
	transfers *transfers
}

// NewClient returns a client over cc, which stays the caller's. It listens in socketDir, which must be private.
func NewClient(cc grpc.ClientConnInterface, socketDir string) (*Client, error) {
	ts, err := listen(filepath.Join(socketDir, "plugin-bodies"))
	if err != nil {
		return nil, err
	}
	return &Client{rpc: objectspb.NewObjectsClient(cc), transfers: ts}, nil
}

// Close removes the socket. Bodies that are on their way go on.
func (c *Client) Close() error { return c.transfers.close() }

// Put implements objects.Store.
func (c *Client) Put(ctx context.Context, upload objects.Upload) (objects.Version, error) {
	if err := upload.Check(); err != nil {
		return "", err
	}
	sending, stop := context.WithCancel(ctx)
	t := c.transfers.begin(sending)
	content := body.NewReader(sending, upload.Body, upload.Size)
	var sender sync.WaitGroup
	sender.Go(func() {
		defer stop()
		if c.transfers.await(sending, t) == nil {
			_ = t.conn.SetWriteBuffer(sendBufferBytes) // only for speed
			_, _ = content.WriteTo(t.conn)             // the plugin's answer says why it has stopped reading
		}
	})
	answer, err := c.rpc.Put(ctx, &objectspb.PutRequest{
		Key: upload.Key, Transfer: t.message, Size: upload.Size, Md5: upload.MD5[:],
		IfAbsent: upload.If.Absent, IfVersion: string(upload.If.Version),
	})
	stop()
	sender.Wait()
	switch {
	case content.Err() != nil:
		return "", fmt.Errorf("read the content for %s: %w", upload.Key, content.Err())
	case err != nil:
		return "", fromStatus(ctx, "put", err)
	case !isVersion(answer.GetVersion()):
		return "", fmt.Errorf("%w: put: no version, or a long one", ErrBadAnswer)
	}
	return objects.Version(answer.GetVersion()), nil
}

func isVersion(text string) bool { return text != "" && len(text) <= versionBytesMax }

// Get implements objects.Store.
func (c *Client) Get(ctx context.Context, key string, from, length int64) (_ io.ReadCloser, _ objects.Info, err error) {
	if err := objects.CheckGet(key, from, length); err != nil {
		return nil, objects.Info{}, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		if err != nil {
			cancel()
		}
	}()
	t := c.transfers.begin(ctx)
	stream, err := c.rpc.Get(ctx, &objectspb.GetRequest{Key: key, Transfer: t.message, Offset: from, Length: length})
	if err != nil {
		return nil, objects.Info{}, fromStatus(ctx, "get", err)
	}
	answer, err := stream.Recv()
	if err != nil {
		return nil, objects.Info{}, fromStatus(ctx, "get", err)
	}
	info, ok := fromInfo(answer)
	if !ok || info.Key != key || !isVersion(answer.GetVersion()) {
		return nil, objects.Info{}, fmt.Errorf("%w: get %s: the key, size, version or time is wrong", ErrBadAnswer, key)
	}
	if err := c.transfers.await(ctx, t); err != nil {
		return nil, objects.Info{}, err
	}
	explain := sync.OnceValue(func() error {
		_, err := stream.Recv()
		if (err == nil || errors.Is(err, io.EOF)) && ctx.Err() == nil {
			return fmt.Errorf("%w: get %s: the body ends early", ErrBadAnswer, key)
		}
		return fromStatus(ctx, "get", err)
	})
	return &download{body.NewReader(ctx, t.conn, info.BodySize(from, length)), explain, cancel}, info, nil
}

// download is the body of a Get. A broken one returns neither io.EOF nor io.ErrUnexpectedEOF, so that callers cannot take
// it for a short object.
type download struct {
	content io.Reader
	explain func() error // why the body is incomplete
	cancel  context.CancelFunc
}

func (d *download) Read(p []byte) (int, error) {
	n, err := d.content.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		return n, d.explain()
	}
	return n, err
}

func (d *download) Close() error {
	d.cancel()
	return nil
}

// fromInfo refuses a missing time, with which every object would seem old enough for deletion.
func fromInfo(m *objectspb.Info) (_ objects.Info, ok bool) {
	nanos := m.GetModifiedUnixNanos()
	info := objects.Info{Key: m.GetKey(), Size: m.GetSize(), Version: objects.Version(m.GetVersion()), Modified: time.Unix(0, nanos)}
	return info, info.Size >= 0 && nanos > 0
}

// List implements objects.Store.
func (c *Client) List(ctx context.Context, prefix, after string, limit int) ([]objects.Info, error) {
	if err := objects.CheckList(prefix, limit); err != nil {
		return nil, err
	}
	answer, err := c.rpc.List(ctx, &objectspb.ListRequest{Prefix: prefix, After: after, Limit: int32(limit)})
	if err != nil {
		return nil, fromStatus(ctx, "list", err)
	}
	var page []objects.Info
	for _, m := range answer.GetObjects() {
		info, ok := fromInfo(m)
		if !ok || objects.CheckKey(info.Key) != nil {
			return nil, fmt.Errorf("%w: list: the key, size or time of %.200q is wrong", ErrBadAnswer, info.Key)
		}
		if info.Key <= after || !strings.HasPrefix(info.Key, prefix) || len(page) == limit {
			return nil, fmt.Errorf("%w: list: %.200q is out of order, or was not requested", ErrBadAnswer, info.Key)
		}
		page = append(page, info)
		after = info.Key
	}
	return page, nil
}

// Delete implements objects.Store.
func (c *Client) Delete(ctx context.Context, key string) error {
	if err := objects.CheckKey(key); err != nil {
		return err
	}
	if _, err := c.rpc.Delete(ctx, &objectspb.DeleteRequest{Key: key}); err != nil {
		return fromStatus(ctx, "delete", err)
	}
	return nil
}
